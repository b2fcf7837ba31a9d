//! Parses the HTTP upgrade request of a WebSocket, and builds the response.

use tungstenite::handshake::derive_accept_key;
use tungstenite::handshake::machine::TryParse as _;
use tungstenite::handshake::server::{Request, create_response, write_response};
use tungstenite::http::{HeaderMap, HeaderValue, header};

use super::WebSockets;
use crate::actors::shard::buffer::AnonymousEligibility;
use crate::domain::connection_event::{self, Cause};

/// The longest request. A browser adds all cookies of the domain, and a page cannot prevent that.
pub const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// How much of an unlisted origin is kept for `rookery refused`.
const ORIGIN_BYTES_MAX: usize = 100;

/// A key that the library accepts: 16 bytes in Base64.
const WELL_FORMED_KEY: &str = "AAAAAAAAAAAAAAAAAAAAAA==";

/// The names of MQTT as a sub-protocol: the registered one (MQTT-6.0.0-3), and the only one that old clients know.
const PROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];

/// The response to an upgrade request.
#[derive(Debug)]
pub struct HttpAnswer {
    /// The length of the request, in bytes.
    pub length: usize,
    /// The response.
    pub bytes: Vec<u8>,
    /// The opened WebSocket, or the reason why the request is rejected.
    pub outcome: Result<Opened, Cause>,
}

/// A WebSocket that was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opened {
    /// Whether the request came from a web page whose origin may not authenticate with a client certificate alone.
    pub has_untrusted_origin: bool,
    pub anonymous: AnonymousEligibility,
}

/// An HTTP error response.
struct HttpRefusal {
    status: &'static str,
    /// Sent in the response body, and also logged.
    cause: Cause,
}

const NO_HTTP: HttpRefusal = HttpRefusal {
    status: "400 Bad Request",
    cause: Cause {
        problem: "its HTTP request cannot be read",
        remedy: "this port speaks MQTT, and MQTT over WebSocket",
        code: connection_event::Refusal::BadWebSocket.code(),
    },
};

const TOO_LONG: HttpRefusal = HttpRefusal {
    status: "431 Request Header Fields Too Large",
    cause: Cause {
        problem: "its HTTP request has more than 64 KiB",
        remedy: "send fewer or shorter headers, such as cookies",
        code: connection_event::Refusal::BadWebSocket.code(),
    },
};

const NO_WEBSOCKET: HttpRefusal = HttpRefusal {
    status: "426 Upgrade Required",
    cause: Cause {
        problem: "its HTTP request opens no WebSocket",
        remedy: "this port speaks MQTT, and MQTT over WebSocket (version 13)",
        code: connection_event::Refusal::BadWebSocket.code(),
    },
};

const NO_KEY: HttpRefusal = HttpRefusal {
    status: "400 Bad Request",
    cause: Cause {
        problem: "its WebSocket request has no key",
        remedy: "add the header Sec-WebSocket-Key, and have proxies pass it on",
        code: connection_event::Refusal::BadWebSocket.code(),
    },
};

const NO_PROTOCOL: HttpRefusal = HttpRefusal {
    status: "400 Bad Request",
    cause: Cause {
        problem: "its WebSocket request does not offer the sub-protocol mqtt",
        remedy: "add the header Sec-WebSocket-Protocol: mqtt, in a browser by new WebSocket(address, \"mqtt\")",
        code: connection_event::Refusal::BadWebSocket.code(),
    },
};

/// Answers the request received so far; `None` if more of it is needed.
pub fn answer(received: &[u8], websockets: &WebSockets) -> Option<HttpAnswer> {
    let refuse = |refusal: &HttpRefusal| {
        let bytes = refusal.response();
        Some(HttpAnswer { length: received.len(), bytes, outcome: Err(refusal.cause) })
    };
    match Request::try_parse(received) {
        Ok(None) if received.len() >= REQUEST_BYTES_MAX => refuse(&TOO_LONG),
        Ok(None) => None,
        Ok(Some((length, _))) if length > REQUEST_BYTES_MAX => refuse(&TOO_LONG),
        Ok(Some((length, mut request))) => match open(&mut request) {
            Ok(bytes) => {
                let has_untrusted_origin = has_untrusted_origin(request.headers(), &websockets.origins);
                let anonymous = anonymous_eligibility(request.headers(), &websockets.anonymous_origins);
                Some(HttpAnswer { length, bytes, outcome: Ok(Opened { has_untrusted_origin, anonymous }) })
            }
            Err(refusal) => refuse(refusal),
        },
        Err(_) => refuse(&NO_HTTP),
    }
}

/// Builds the 101 response. Any path is accepted: the port serves nothing else, and each library has its own default.
fn open(request: &mut Request) -> Result<Vec<u8>, &'static HttpRefusal> {
    // Accept any key, because it is only hashed and echoed. tungstenite requires 16 bytes, but Paho for Android sends
    // 15.
    let key =
        request.headers_mut().insert(header::SEC_WEBSOCKET_KEY, HeaderValue::from_static(WELL_FORMED_KEY));
    let mut response = create_response(request).map_err(|_| &NO_WEBSOCKET)?;
    let key = key.filter(|key| !key.is_empty()).ok_or(&NO_KEY)?;
    let accept = HeaderValue::try_from(derive_accept_key(key.as_bytes())).map_err(|_| &NO_HTTP)?;
    response.headers_mut().insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    let offers = request.headers().get_all(header::SEC_WEBSOCKET_PROTOCOL);
    let offered: Vec<&str> = offers
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|names| names.split(','))
        .map(str::trim)
        .collect();
    let protocol = PROTOCOLS.into_iter().find(|name| offered.contains(name)).ok_or(&NO_PROTOCOL)?;
    response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocol));
    let mut bytes = Vec::new();
    write_response(&mut bytes, &response).map_err(|_| &NO_HTTP)?;
    Ok(bytes)
}

/// Whether the request has an untrusted `Origin`, which browsers set and pages cannot forge. An origin that equals
/// `Host` is trusted: this port serves no pages, and non-browser clients (Paho) send such an origin.
fn has_untrusted_origin(headers: &HeaderMap, origins: &[String]) -> bool {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    headers.get_all(header::ORIGIN).iter().any(|origin| {
        let origin = origin.to_str().unwrap_or_default();
        let is_own = origin.split_once("://").is_some_and(|(_, of_page)| {
            host.is_some_and(|host| !host.is_empty() && host.eq_ignore_ascii_case(of_page))
        });
        !is_own && !is_listed(origin, origins)
    })
}

/// Any web page can open a WebSocket to a private network, so only listed origins may be anonymous. An origin that
/// equals `Host` is no exception: without TLS, every site can arrange that by DNS rebinding.
fn anonymous_eligibility(headers: &HeaderMap, origins: &[String]) -> AnonymousEligibility {
    let mut sent = headers.get_all(header::ORIGIN).iter();
    let unlisted = sent.find(|origin| !is_listed(origin.to_str().unwrap_or_default(), origins));
    // The client chooses these bytes, and operators read them in a remedy, where backticks mark commands.
    let shown = unlisted.map(|origin| {
        let kept = &origin.as_bytes()[..origin.len().min(ORIGIN_BYTES_MAX)];
        kept.escape_ascii().to_string().replace('`', r"\x60").into()
    });
    match (shown, origins.is_empty()) {
        (None, false) => AnonymousEligibility::Eligible,
        (None, true) => AnonymousEligibility::Ineligible,
        (Some(origin), false) => AnonymousEligibility::UnlistedOrigin(origin),
        (Some(origin), true) => AnonymousEligibility::NoListedOrigins(origin),
    }
}

fn is_listed(origin: &str, origins: &[String]) -> bool {
    origins.iter().any(|listed| listed == "*" || listed.eq_ignore_ascii_case(origin))
}

impl HttpRefusal {
    fn response(&self) -> Vec<u8> {
        let Self { status, cause: Cause { problem, remedy, .. } } = self;
        let body = format!("client refused: {problem}; {remedy}\n");
        let length = body.len();
        format!(
            "HTTP/1.1 {status}\r\nConnection: close, Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
             Content-Type: text/plain; charset=utf-8\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .into_bytes()
    }
}
