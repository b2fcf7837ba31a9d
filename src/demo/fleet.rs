//! The demo's fleet: a registry with a password, a device with a certificate, two devices with passwords.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use prost_reflect::DynamicMessage;
use rookery_cli::arguments::ClientArguments;
use rookery_cli::client::Client;
use rookery_engine::verify::generate;
use serde_json::{Value as Json, json};

use super::{DemoError, say};

pub const FOLDER: &str = "demo";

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

/// How another terminal of the user reaches the demo's program and files.
struct Terminal {
    rookery: String,
    /// The directory with the certificates.
    files: PathBuf,
    /// The commands to run first.
    preparation: String,
}

impl Terminal {
    fn new(data_dir: &Path) -> Self {
        if !crate::config::is_container() {
            let rookery = std::env::current_exe().unwrap_or_else(|_| "rookery".into()).display().to_string();
            return Self { rookery, files: data_dir.to_owned(), preparation: String::new() };
        }
        // By default, a container's host name is its ID.
        let container = crate::pki::names::host_name().unwrap_or_else(|| "CONTAINER".to_owned());
        let copy =
            |name| format!("  docker cp {container}:{} rookery-demo/{name}\n", data_dir.join(name).display());
        let copies = ["pki/ca.pem", "thermometer.pem", "thermometer.key"].map(copy).concat();
        Self {
            rookery: format!("docker exec {container} rookery"),
            files: "rookery-demo".into(),
            preparation: format!(
                "\n  # copy the certificates out of the container\n  mkdir -p rookery-demo/pki\n{copies}"
            ),
        }
    }
}

impl DemoFleet {
    /// Creates everything through the API.
    pub async fn create(client: &ClientArguments, data_dir: &Path) -> Result<Self, DemoError> {
        let mut client = Client::new(client)?;
        client.sends_generated_passwords = true;
        let (registry_password, valve_password) = (generate::password(), generate::password());
        let (thermometer_certificate, thermometer_key, pem) = self_signed(data_dir, "thermometer")?;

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

    /// Registers another device; returns its ID.
    pub async fn add_device(&self, client: &mut Client, mut device: Json) -> Result<String, DemoError> {
        device["registry_id"] = Json::from(self.registry.as_str());
        Ok(id_of(&client.change(DEVICES, "Create", device, false).await?))
    }

    /// Prints the registry and its devices.
    pub fn introduce(&self) -> Result<(), DemoError> {
        say(&format!("  registry greenhouse  {}  (authenticates with a password)", self.registry))?;
        say(&format!("  device thermometer   {}  (authenticates with a certificate)", self.thermometer))?;
        say(&format!("  device valve         {}  (authenticates with a password)", self.valve))?;
        say(&format!("  device sprinkler     {}  (sleeps most of the time)", self.sprinkler))
    }

    /// Example commands for the user to run in another terminal.
    pub fn commands_to_paste(
        &self,
        data_dir: &Path,
        mqtts: SocketAddr,
        api: SocketAddr,
        (rollout, rollout_file): (&str, &Path),
    ) -> String {
        let Self { registry, registry_password, thermometer, valve, valve_password, .. } = self;
        let Terminal { rookery, files, preparation } = Terminal::new(data_dir);
        let file =
            |path: &Path| files.join(path.strip_prefix(data_dir).unwrap_or(path)).display().to_string();
        let server =
            format!("-h {} -p {} --cafile {}", mqtts.ip(), mqtts.port(), file(Path::new("pki/ca.pem")));
        let (certificate, key) = (file(&self.thermometer_certificate), file(&self.thermometer_key));
        let (data_dir, rollout_file) = (data_dir.display(), rollout_file.display());
        let node = format!("--data-dir {data_dir} --endpoint {api} --folder-id {FOLDER}");
        format!(
            "\nThe node stays up until Ctrl-C. Try in other terminals:\n{preparation}\
             \n  # the backend subscribes to the telemetry of all devices\n  \
             mosquitto_sub {server} -u {registry} -P '{registry_password}' -q 1 -v -t '$devices/+/events/#'\n\
             \n  # the thermometer sends telemetry\n  \
             mosquitto_pub {server} --cert {certificate} --key {key} -q 1 -t '$devices/{thermometer}/events/temperature' -m 23.5\n\
             \n  # the valve waits for commands\n  \
             mosquitto_sub {server} -u {valve} -P '{valve_password}' -q 1 -v -t '$me/device/commands/#'\n\
             \n  # the backend sends the valve a command\n  \
             mosquitto_pub {server} -u {registry} -P '{registry_password}' -q 1 -t '$devices/{valve}/commands/open' -m 40\n\
             \n  # queue a command until the sprinkler wakes, and print the reply\n  \
             {rookery} command send sprinkler -m water --reply --wait 60s {node}\n\
             \n  # make the sprinkler wake every 5 s; its twin is in sync once it has applied the config\n  \
             {rookery} twin set sprinkler '{{\"interval\": 5}}' {node}\n  \
             {rookery} twin get sprinkler {node}\n\
             \n  # update the lamps in three waves, and follow the progress here or in the console\n  \
             {rookery} rollout start -f {rollout_file} {node}\n  \
             {rookery} rollout get {rollout} --registry-name greenhouse --wait 2m {node}\n\
             \n  # with these variables, rookery needs none of these flags, as in the operator's commands above\n  \
             export ROOKERY_DATA_DIR={data_dir} ROOKERY_ENDPOINT={api} ROOKERY_FOLDER_ID={FOLDER}\n\
             \n  # the management API\n  \
             {rookery} device find --where 'state.temperature > 22' {node}\n  \
             {rookery} device find --where silent {node}\n  \
             {rookery} device list {node}\n"
        )
    }
}
