//! The commands that the user can paste into another terminal while the demo stays up.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rookery_cli::next;

use super::DemoError;
use super::fleet::DemoFleet;
use super::rollout::FirmwareRollout;
use super::site::{DemoSite, FOLDER, NodeAddresses};

/// The gRPC service that reports the members.
pub const CLUSTER_SERVICE: &str = "rookery.admin.v1.ClusterService";
/// How long a node that the user has killed stays down.
pub const RESTART_DELAY: Duration = Duration::from_secs(15);

/// How another terminal of the user reaches the demo's program and files.
struct Terminal {
    rookery: String,
    /// The directory with the certificates.
    files: PathBuf,
    /// The commands to run first.
    preparation: String,
}

impl Terminal {
    /// `needed` are the files of the data directory that the commands read.
    fn new(data_dir: &Path, needed: &[&str]) -> Self {
        if !crate::config::is_container() {
            let rookery = shell_word(&std::env::current_exe().unwrap_or_else(|_| "rookery".into()));
            return Self { rookery, files: data_dir.to_owned(), preparation: String::new() };
        }
        // By default, a container's host name is its ID.
        let container = crate::pki::names::host_name().unwrap_or_else(|| "CONTAINER".to_owned());
        let copy =
            |name| format!("  docker cp {container}:{} rookery-demo/{name}\n", data_dir.join(name).display());
        let copies: String = needed.iter().map(copy).collect();
        Self {
            rookery: format!("docker exec {container} rookery"),
            files: "rookery-demo".into(),
            preparation: format!(
                "\n  # copy the certificates out of the container\n  mkdir -p rookery-demo/pki\n{copies}"
            ),
        }
    }
}

fn shell_word(path: &Path) -> String {
    next::quoted(&path.display().to_string())
}

/// The console's URL and the admin token.
pub fn console(site: &DemoSite) -> Result<(String, String), DemoError> {
    let token =
        fs::read_to_string(site.data_dir.join("admin.token")).map_err(DemoError::system("admin token"))?;
    let address = next::console(&[("api", site.nodes[0].api)]).expect("the list has the API listener");
    Ok((address, token.trim().to_owned()))
}

/// The hints for a cluster, which must fit on one screen with the failover's result. `victim` describes the node that
/// the user is invited to kill.
pub fn for_cluster(site: &DemoSite, victim: &str, victim_pid: u32) -> Result<String, DemoError> {
    let Terminal { rookery, files, preparation } =
        Terminal::new(&site.data_dir, &["pki/ca.pem", "admin.token"]);
    let (data_dir, files, api) = (shell_word(&site.data_dir), shell_word(&files), site.nodes[0].api);
    // Outside a container, the pid would belong to an unrelated process.
    let kill = if crate::config::is_container() {
        String::new()
    } else {
        let delay_s = RESTART_DELAY.as_secs();
        format!(
            "Kill {victim}; its clients move, and it returns after {delay_s} s:\n  kill -9 {victim_pid}\n"
        )
    };
    let (console, token) = console(site)?;
    Ok(format!(
        "\nThe cluster stays up until Ctrl-C. Inspect it from another terminal:\n{preparation}  \
         {rookery} cluster status --data-dir {data_dir} --endpoint {api}\n  \
         TOKEN=$(cat {files}/admin.token) grpcurl -cacert {files}/pki/ca.pem -expand-headers \
         -H 'authorization: Bearer ${{TOKEN}}' {api} {CLUSTER_SERVICE}/GetStatus\n\
         {kill}\
         Open the console (your browser will warn about the certificate):\n  {console}\n  token: {token}"
    ))
}

/// The hints for a single node.
pub fn for_single_node(site: &DemoSite, fleet: &DemoFleet, update: &FirmwareRollout) -> String {
    let (data_dir, NodeAddresses { mqtts, api }) = (&site.data_dir, site.nodes[0]);
    let DemoFleet { registry, registry_password, thermometer, valve, valve_password, .. } = fleet;
    let Terminal { rookery, files, preparation } =
        Terminal::new(data_dir, &["pki/ca.pem", "thermometer.pem", "thermometer.key"]);
    let file = |path: &Path| shell_word(&files.join(path.strip_prefix(data_dir).unwrap_or(path)));
    let server = format!("-h {} -p {} --cafile {}", mqtts.ip(), mqtts.port(), file(Path::new("pki/ca.pem")));
    let (certificate, key) = (file(&fleet.thermometer_certificate), file(&fleet.thermometer_key));
    let (data_dir, rollout, rollout_file) = (shell_word(data_dir), &update.name, shell_word(&update.file));
    let node = format!("--data-dir {data_dir} --endpoint {api} --folder-id {FOLDER}");
    format!(
        "\nThe node stays up until Ctrl-C. Try in other terminals:\n{preparation}\
         \n  # the backend subscribes to the telemetry of all devices\n  \
         mosquitto_sub {server} -u {registry} -P '{registry_password}' -q 1 -v -t '$devices/+/events/#'\n\
         \n  # the thermometer sends telemetry; a value above 35 raises an alarm\n  \
         mosquitto_pub {server} --cert {certificate} --key {key} -q 1 -t '$devices/{thermometer}/events/temperature' -m 23.5\n\
         \n  # the valve waits for commands\n  \
         mosquitto_sub {server} -u {valve} -P '{valve_password}' -q 1 -v -t '$me/device/commands/#'\n\
         \n  # the backend sends the valve a command\n  \
         mosquitto_pub {server} -u {registry} -P '{registry_password}' -q 1 -t '$devices/{valve}/commands/open' -m 40\n\
         \n  # call a sensor, and print its reply\n  \
         {rookery} command call soil-1 -m selftest {node}\n\
         \n  # queue a command until the sprinkler wakes, and print the reply\n  \
         {rookery} command send sprinkler -m water --reply --wait 60s {node}\n\
         \n  # make the sprinkler wake every 5 s; its twin is in sync once it has applied the config\n  \
         {rookery} twin set sprinkler '{{\"interval\": 5}}' {node}\n  \
         {rookery} twin get sprinkler {node}\n\
         \n  # see what the sprinkler last sent and was sent, even while it sleeps\n  \
         {rookery} device messages sprinkler {node}\n\
         \n  # update the lamps in three waves, and follow the progress here or in the console\n  \
         {rookery} rollout start -f {rollout_file} {node}\n  \
         {rookery} rollout get {rollout} --registry-name greenhouse --wait 2m {node}\n\
         \n  # with these variables, rookery needs none of these flags, as in the operator's commands above\n  \
         export ROOKERY_DATA_DIR={data_dir} ROOKERY_ENDPOINT={api} ROOKERY_FOLDER_ID={FOLDER}\n\
         \n  # the management API\n  \
         {rookery} device find --where 'state.temperature > 22' {node}\n  \
         {rookery} device find --where silent {node}\n  \
         {rookery} alarm list {node}\n  \
         {rookery} device list {node}\n"
    )
}
