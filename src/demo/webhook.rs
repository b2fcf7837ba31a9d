//! A local HTTP server, and the webhook output that sends temperature readings to it.

use std::convert::Infallible;
use std::net::Ipv4Addr;

use http_body_util::{BodyExt as _, Limited};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rookery_background::task;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::fleet::DemoFleet;
use super::site::DemoSite;
use super::story::WAIT_MAX;
use super::{DemoError, say};

pub const OUTPUTS: &str = "rookery.outputs.v1.OutputService";
const TOPICS: &str = "$devices/+/events/temperature";
const BODY_BYTES_MAX: usize = 1024 * 1024;

/// The HTTP server, which runs until the demo exits.
pub struct Webhook {
    url: String,
    bodies: mpsc::Receiver<String>,
}

impl Webhook {
    /// Starts the service and creates its output.
    pub async fn start(site: &DemoSite, fleet: &DemoFleet) -> Result<Self, DemoError> {
        let listener =
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(DemoError::system("web service"))?;
        let url = format!("http://{}/", listener.local_addr().map_err(DemoError::system("web service"))?);
        let (sender, bodies) = mpsc::channel(1);
        tokio::spawn(task::optional("demo web service", serve(listener, sender)));
        let output = json!({
            "space_id": fleet.registry, "name": "temperatures", "topics": [TOPICS],
            "fields": {"device": "device.name", "reading": "json"}, "http": {"url": url},
        });
        site.api()?.call(OUTPUTS, "Put", output).await?;
        Ok(Self { url, bodies })
    }

    /// Waits for the first request and prints it.
    pub async fn demonstrate(mut self) -> Result<(), DemoError> {
        say("\nOutput: thermometer -> webhook")?;
        say(&format!("  output       forwards       {TOPICS}"))?;
        let body = timeout(WAIT_MAX, self.bodies.recv()).await.ok().flatten();
        let body = body.ok_or(DemoError::NotDelivered("the output's request", WAIT_MAX.as_secs()))?;
        say(&format!("  webhook      received       POST {}  {body}", self.url))
    }
}

async fn serve(listener: TcpListener, bodies: mpsc::Sender<String>) {
    while let Ok((stream, _)) = listener.accept().await {
        let bodies = bodies.clone();
        let service = service_fn(move |request: Request<_>| {
            let bodies = bodies.clone();
            async move {
                if let Ok(body) = Limited::new(request.into_body(), BODY_BYTES_MAX).collect().await {
                    // Only the first request is printed, so later ones may be dropped.
                    let _ = bodies.try_send(String::from_utf8_lossy(&body.to_bytes()).into_owned());
                }
                Ok::<_, Infallible>(Response::new(String::new()))
            }
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}
