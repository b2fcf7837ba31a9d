//! Suggests follow-up commands that can be pasted unchanged. They are shown only on a terminal.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

pub use rookery_engine::domain::plain_text::shell_word as quoted;
use rookery_engine::input::host::hosts;

use super::arguments::ClientArguments;
use super::output::remark;
use super::output::value::Value;
use super::resource::{BROKER, DEVICE, ResourceKind};
use super::secret::RequestPassword;

/// The default addresses of the listeners.
const USUAL_API: &str = "127.0.0.1:8443";
const USUAL_MQTTS: &str = "127.0.0.1:8883";

/// The suggestion after the first start of a node that generated its own certificate and token.
pub fn after_first_start(
    data_dir: &Path,
    listeners: &[(&'static str, SocketAddr)],
    is_alone: bool,
) -> String {
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let mut settings = format!("ROOKERY_DATA_DIR={}", quoted(&data_dir.display().to_string()));
    for (name, variable, usual) in
        [("api", "ROOKERY_ENDPOINT", USUAL_API), ("mqtts", "ROOKERY_MQTT_ADDRESS", USUAL_MQTTS)]
    {
        let listener = listeners.iter().find(|(listener, _)| *listener == name);
        if let Some(address) =
            listener.map(|(_, address)| reachable(*address).to_string()).filter(|it| it != usual)
        {
            settings += &format!(" {variable}={address}");
        }
    }
    let next = match is_alone {
        true => "rookery registry create plant-7 --id plant-7 --generate-password",
        false => "rookery status",
    };
    format!("next, in another terminal:\n  export {settings}\n  {next}")
}

/// The console's URL for a browser on the same machine.
pub fn console(listeners: &[(&'static str, SocketAddr)]) -> Option<String> {
    let (_, address) = listeners.iter().find(|(name, _)| *name == "api")?;
    // Use `localhost`, which the generated server certificate includes.
    let is_here = address.ip().is_unspecified() || address.ip().is_loopback();
    let host = if is_here { format!("localhost:{}", address.port()) } else { address.to_string() };
    Some(format!("https://{host}/"))
}

/// Replaces an unspecified listen address with 127.0.0.1.
pub fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address
}

/// Prints how to connect as a new registry, device or broker, and how to add a registry's first device.
pub fn after_create(
    arguments: &ClientArguments,
    kind: &ResourceKind,
    created: &Value,
    password: Option<&RequestPassword>,
) {
    let (id, name) = (created.text("id"), created.text("name"));
    let rookery = format!("rookery{}", settings(arguments));
    // Include the password only if it was generated. Otherwise the suggested command prompts for it.
    let login = password.map(|password| match password.generated {
        true => format!("-u {id} -P {}", quoted(&password.text)),
        false => format!("-u {id}"),
    });
    let server = mqtt_server(arguments);
    let mqtt =
        |verb, rest| login.as_ref().map(|login| format!("  {rookery} mqtt {verb}{server} {login} -t {rest}"));
    let mut lines = vec!["next:".to_owned()];
    if kind.word == DEVICE.word {
        lines.extend(mqtt("publish", "'$me/device/events' -m 21.5"));
    } else if kind.word == BROKER.word {
        lines.extend(mqtt("subscribe", "'#'"));
        lines.extend(mqtt("publish", "first/topic -m 21.5"));
    } else {
        let registry =
            if name.is_empty() { format!("--registry-id {id}") } else { format!("--registry-name {name}") };
        lines.push(format!("  {rookery} device create pump-1 {registry} --generate-password"));
        lines.extend(mqtt("subscribe", "'$devices/+/events/#'"));
    }
    if lines.len() > 1 {
        remark(&lines.join("\n"));
    }
}

/// The connection flags that a suggested command must repeat because they are not in the environment.
fn settings(arguments: &ClientArguments) -> String {
    if let Some(context) = &arguments.active_context {
        let flag = context.is_from_flag.then(|| format!(" --context {}", context.name));
        let folder = arguments.folder_id.as_ref().map(|id| format!(" --folder-id {}", quoted(id)));
        return flag.into_iter().chain(folder).collect();
    }
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let given = [
        ("--endpoint", "ROOKERY_ENDPOINT", arguments.endpoint.clone()),
        ("--token-file", "ROOKERY_TOKEN_FILE", path(&arguments.token_file)),
        ("--ca-file", "ROOKERY_CA_FILE", path(&arguments.ca_file)),
        ("--tls-name", "ROOKERY_TLS_NAME", arguments.tls_name.clone()),
        ("--data-dir", "ROOKERY_DATA_DIR", path(&arguments.data_dir)),
        ("--folder-id", "ROOKERY_FOLDER_ID", arguments.folder_id.clone()),
    ];
    let is_known = |variable, value: &String| std::env::var(variable).is_ok_and(|known| known == *value);
    let missing = given.into_iter().filter_map(|(flag, variable, value)| {
        let value = value.filter(|value| !is_known(variable, value))?;
        Some(format!(" {flag} {}", quoted(&value)))
    });
    missing.collect()
}

/// A `--server` flag if the API endpoint is remote; otherwise empty.
fn mqtt_server(arguments: &ClientArguments) -> String {
    let endpoint = arguments.endpoint.as_deref().unwrap_or(USUAL_API);
    let host = hosts(endpoint).next().unwrap_or_default();
    let is_here = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    let is_known = arguments.active_context.is_some() || std::env::var_os("ROOKERY_MQTT_ADDRESS").is_some();
    match host.parse::<IpAddr>() {
        _ if is_here || is_known || host.is_empty() => String::new(),
        Ok(IpAddr::V6(address)) => format!(" --server '[{address}]:8883'"),
        _ => format!(" --server {host}:8883"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_for_the_shell() {
        assert_eq!(quoted("/srv/data"), "/srv/data");
        assert_eq!(quoted("my data"), "'my data'");
        assert_eq!(quoted("it's $1"), r"'it'\''s $1'");
    }

    #[test]
    fn the_console_is_where_a_browser_can_verify_it() {
        let at = |address: &str| console(&[("api", address.parse().unwrap())]);
        assert_eq!(at("127.0.0.1:8443").as_deref(), Some("https://localhost:8443/"));
        assert_eq!(at("[::]:443").as_deref(), Some("https://localhost:443/"));
        assert_eq!(at("[2001:db8::1]:8443").as_deref(), Some("https://[2001:db8::1]:8443/"));
        assert_eq!(console(&[("mqtts", "127.0.0.1:8883".parse().unwrap())]), None);
    }

    #[test]
    fn the_first_start_hint_includes_non_default_addresses() {
        let address = |text: &str| text.parse().unwrap();
        let usual = [("mqtts", address("0.0.0.0:8883")), ("api", address("127.0.0.1:8443"))];
        let next = after_first_start(Path::new("/srv/data"), &usual, true);
        assert!(next.contains("\n  export ROOKERY_DATA_DIR=/srv/data\n  rookery registry create"), "{next}");
        let other = [("mqtts", address("0.0.0.0:18883")), ("api", address("10.0.0.1:8443"))];
        let next = after_first_start(Path::new("/srv/data"), &other, false);
        assert!(
            next.contains(" ROOKERY_ENDPOINT=10.0.0.1:8443 ROOKERY_MQTT_ADDRESS=127.0.0.1:18883\n"),
            "{next}"
        );
    }
}
