//! Tests of argument parsing and help. `tests/cli` runs the commands against a node.

use super::*;

#[test]
fn the_command_tree_is_consistent() {
    command().debug_assert();
}

#[test]
fn the_words_of_yc_iot_are_understood() {
    let lines = [
        "registry create r --labels a=b,c=d --certificate-file a.pem --certificate-file b.pem --no-logging --async",
        "registries list --limit 5 --format json",
        "registry describe r1 r2",
        "--stale registry get r",
        "device list --registry-name r --stale",
        "registry show --id are1",
        "registry update r --new-name s --min-log-level warn",
        "registry add-labels r --labels a=b",
        "registry remove-labels --id are1 --labels a",
        "registry list-device-topic-aliases r",
        "registry certificate add --registry-name r --certificate-file a.pem",
        "registry certificate delete --registry-id are1 --fingerprint AA:BB",
        "registry password add --registry-id are1 --generate-password",
        "registry yds-export add --registry-id are1 --database d --stream s --stream-service-account-id a",
        "registry yds-export delete --registry-id are1 --ds-export-id x",
        "--endpoint localhost:1 device create --name d --registry-id are1 --topic-aliases a=$devices/{id}/events",
        "devices list --registry-name r --format json-rest",
        "device add-topic-aliases d --topic-aliases a=b",
        "device password delete --device-name d --password-id p",
        "broker create b --read-password",
        "brokers delete b1 b2",
        "operation get are1",
        "token create ci --role editor",
        "mqtt publish --cert c --key k -t t -q at-least-once -m hello",
        "mqtt publish -u are1 -P secret -t t -l",
        "mqtt subscribe -u are1 -t a/# -t b --details",
        "serve --data-dir d --mqtts 0.0.0.0:8883 --join a:1,b:2",
        "demo --once",
        "registry list -o json",
        "device create d --registry r",
        "cluster remove n4 --yes",
        "node leave -y",
        "completion zsh",
        "twin set d {} --part firmware --replace --if-version 0",
        "twin set d -f config.json",
        "twin resend d --part a --part b",
        "twin resend --registry-name r --where true --dry-run",
        "command send d -m reboot --subtopic a/b --expires 24h --key k --reply --wait 30s",
        "device find --count-by online",
        "registry create r --mailbox 24h --session-expiry 1h",
        "registry authority add factory --registry-name r --certificate-file ca.pem --admit any",
        "certificate list --ends-within 30d --registry-name r",
    ];
    for line in lines {
        let words = std::iter::once("rookery").chain(line.split(' '));
        if let Err(error) = Cli::try_parse_from(words) {
            panic!("{line}: {error}");
        }
    }
}

#[test]
fn common_flags_are_explained_once_and_work_everywhere() {
    let help = |words: &[&str]| {
        let line = ["rookery"].iter().chain(words).chain(&["--help"]);
        command().try_get_matches_from(line).unwrap_err().to_string()
    };
    assert!(help(&[]).contains("--endpoint <HOST:PORT>"));
    for words in [&["registry"][..], &["registry", "list"], &["device", "certificate", "add"], &["status"]] {
        let help = help(words);
        assert!(!help.contains("--endpoint <") && help.contains("see rookery --help"), "{help}");
    }
    for line in ["--format json --retry 2 registry list", "registry --format json list --retry 2"] {
        let matches = command().get_matches_from(["rookery"].into_iter().chain(line.split(' ')));
        let client = Cli::from_arg_matches(&matches).unwrap().client;
        assert_eq!((client.format, client.retry), (arguments::Format::Json, 2), "{line}");
    }
}

#[test]
fn shells_complete_commands_and_common_flags() {
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        let script = completion::script(shell);
        for word in ["list-device-topic-aliases", "transfer-leader", "endpoint"] {
            assert!(script.contains(word), "{shell}: {word}");
        }
    }
}

#[test]
fn contradictions_and_gaps_are_wrong_usage() {
    let lines = [
        "registry get",
        "registry get r --id are1",
        "registry create r --password a --generate-password",
        "device create d",
        "device certificate list",
        "registry list --limit 0",
        "mqtt publish -t t",
        "mqtt publish -t t -m a -q 3",
        "mqtt subscribe --cert c -t t",
        "token create",
        "serve --tls-cert a",
        "twin set d",
        "twin resend",
        "twin resend d --registry-name r --where true",
        "command send d",
        "command send d -m a --expires 31d",
        "device find --where=",
        "broker update b --mailbox 1h",
        "registry create r --mailbox 1h --async",
        "token create --role viewer --expires 0",
    ];
    for line in lines {
        let words = std::iter::once("rookery").chain(line.split(' '));
        assert!(Cli::try_parse_from(words).is_err(), "{line}");
    }
}
