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

/// Creates a registry or device whose ID is its name, so that its topics are readable. Returns the ID.
async fn create(
    client: &mut Client,
    service: &str,
    name: &str,
    mut request: Json,
) -> Result<String, DemoError> {
    client.set_resource_id(name)?;
    request["name"] = name.into();
    Ok(text_of(&client.change(service, "Create", request, false).await?, "id"))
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

        let request = json!({"folder_id": FOLDER, "password": &*registry_password});
        let registry = create(&mut client, REGISTRIES, "greenhouse", request).await?;
        let request = json!({"registry_id": registry, "certificates": [{"certificate_data": pem}]});
        let thermometer = create(&mut client, DEVICES, "thermometer", request).await?;
        let request = json!({"registry_id": registry, "password": &*valve_password});
        let valve = create(&mut client, DEVICES, "valve", request).await?;
        let sprinkler_password = generate::password().to_string();
        let request = json!({"registry_id": registry, "password": sprinkler_password});
        let sprinkler = create(&mut client, DEVICES, "sprinkler", request).await?;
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
        let request = json!({"registry_id": self.registry, "labels": labels, "password": password});
        Ok((create(client, DEVICES, name, request).await?, password))
    }

    /// Prints the registry and its devices.
    pub fn introduce(&self) -> Result<(), DemoError> {
        for (kind, id, remark) in [
            ("registry", &self.registry, "the backend, which authenticates with a password"),
            ("device", &self.thermometer, "authenticates with a certificate"),
            ("device", &self.valve, "authenticates with a password"),
            ("device", &self.sprinkler, "sleeps most of the time"),
        ] {
            say(&format!("  {kind:<8}  {id:<11}  {remark}"))?;
        }
        Ok(())
    }
}
