//! The demo's fleet: a registry with a password, a device with a certificate, two devices with passwords.

use std::fs;
use std::path::{Path, PathBuf};

use prost_reflect::DynamicMessage;
use rookery_cli::client::Client;
use rookery_engine::verify::generate;
use serde_json::{Value as Json, json};

use super::site::{DemoSite, FOLDER};
use super::{DemoError, say};

const REGISTRIES: &str = "yandex.cloud.iot.devices.v1.RegistryService";
const DEVICES: &str = "yandex.cloud.iot.devices.v1.DeviceService";

/// IDs and credentials of the demo.
pub struct DemoFleet {
    /// The registry ID, which is the backend's username.
    pub registry: String,
    pub registry_password: String,
    /// ID of the device that authenticates with a certificate.
    pub thermometer: String,
    pub thermometer_certificate: PathBuf,
    pub thermometer_key: PathBuf,
    /// ID of the device that authenticates with a password.
    pub valve: String,
    pub valve_password: String,
    /// ID of the device that sleeps between connections.
    pub sprinkler: String,
    pub sprinkler_password: String,
}

/// A string field of a response; empty if it is missing.
pub fn text_of(message: &DynamicMessage, field: &str) -> String {
    let text = message.get_field_by_name(field);
    text.as_deref().and_then(prost_reflect::Value::as_str).unwrap_or_default().to_owned()
}

fn id_of(message: &DynamicMessage) -> String {
    text_of(message, "id")
}

/// Generates a self-signed certificate. Returns the certificate path, the key path and the certificate's PEM.
pub fn self_signed(directory: &Path, name: &str) -> Result<(PathBuf, PathBuf, String), DemoError> {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()])?;
    let (certificate, key) = (directory.join(format!("{name}.pem")), directory.join(format!("{name}.key")));
    fs::write(&certificate, made.cert.pem()).map_err(DemoError::system("demo files"))?;
    fs::write(&key, made.signing_key.serialize_pem()).map_err(DemoError::system("demo files"))?;
    Ok((certificate, key, made.cert.pem()))
}

impl DemoFleet {
    /// Creates everything through the API.
    pub async fn create(site: &DemoSite) -> Result<Self, DemoError> {
        let mut client = site.api()?;
        client.sends_generated_passwords = true;
        let (registry_password, valve_password) = (generate::password(), generate::password());
        let (thermometer_certificate, thermometer_key, pem) = self_signed(&site.data_dir, "thermometer")?;

        let request = json!({"folder_id": FOLDER, "name": "greenhouse", "password": &*registry_password});
        let registry = id_of(&client.change(REGISTRIES, "Create", request, false).await?);
        let request = json!({
            "registry_id": registry, "name": "thermometer",
            "certificates": [{"certificate_data": pem}],
        });
        let thermometer = id_of(&client.change(DEVICES, "Create", request, false).await?);
        let request = json!({"registry_id": registry, "name": "valve", "password": &*valve_password});
        let valve = id_of(&client.change(DEVICES, "Create", request, false).await?);
        let sprinkler_password = generate::password().to_string();
        let request = json!({"registry_id": registry, "name": "sprinkler", "password": sprinkler_password});
        let sprinkler = id_of(&client.change(DEVICES, "Create", request, false).await?);
        Ok(Self {
            registry,
            registry_password: registry_password.to_string(),
            thermometer,
            thermometer_certificate,
            thermometer_key,
            valve,
            valve_password: valve_password.to_string(),
            sprinkler,
            sprinkler_password,
        })
    }

    /// Registers another device; returns its ID and its generated password.
    pub async fn add_device(
        &self,
        client: &mut Client,
        name: &str,
        labels: Json,
    ) -> Result<(String, String), DemoError> {
        let password = generate::password().to_string();
        client.sends_generated_passwords = true;
        let device =
            json!({"registry_id": self.registry, "name": name, "labels": labels, "password": password});
        Ok((id_of(&client.change(DEVICES, "Create", device, false).await?), password))
    }

    /// Prints the registry and its devices.
    pub fn introduce(&self) -> Result<(), DemoError> {
        say(&format!("  registry greenhouse  {}  (authenticates with a password)", self.registry))?;
        say(&format!("  device thermometer   {}  (authenticates with a certificate)", self.thermometer))?;
        say(&format!("  device valve         {}  (authenticates with a password)", self.valve))?;
        say(&format!("  device sprinkler     {}  (sleeps most of the time)", self.sprinkler))
    }
}
