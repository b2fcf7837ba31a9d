//! Device-supplied text is printed safely: no terminal escapes, bidi overrides or invisible characters.

use rookery_harness::fixture::{Fixture, Role};
use rookery_harness::node::Node;
use rookery_harness::packet::Connect;
use rookery_harness::runtime;

use crate::operators::{call, run};
use crate::{binary, text};

/// A way to write ESC [, a direction mark, a tag and a byte-order mark.
const CLIENT_ID: &str = "pump\u{9b}2J\u{202e}\u{e0041}\u{feff}1";

fn has_nothing_hidden(what: &[&str], printed: &str) {
    let is_hidden = |char: &char| {
        (char.is_control() && *char != '\n') || ['\u{202e}', '\u{e0041}', '\u{feff}'].contains(char)
    };
    assert_eq!(printed.chars().find(is_hidden), None, "{what:?}: {printed:?}");
}

#[test]
fn a_client_identifier_is_shown_with_escapes_that_read_back() {
    let node = Node::start(binary());
    let (_client, device) = runtime::run(async {
        let fixture = Fixture::create(&node).await;
        let client = fixture.connect_with(Role::D1, &Connect::new(CLIENT_ID)).await;
        (client, fixture.id(Role::D1).to_owned())
    });
    let list = run(&node, &["session", "list", "--format", "json"]);
    let sessions: serde_json::Value = serde_json::from_str(&list).expect("it is JSON");
    assert_eq!(sessions[0]["client_id"], CLIENT_ID);
    let session = sessions[0]["id"].as_str().expect("a text").to_owned();
    let commands: [&[&str]; 7] = [
        &["session", "list"],
        &["session", "list", "--format", "yaml"],
        &["session", "list", "--format", "json"],
        &["session", "show", &session],
        &["device", "logs", &device],
        &["device", "logs", &device, "--format", "yaml"],
        &["space", "routes", "$me/device/events/\u{202e}2J", "--as", &device],
    ];
    for command in commands {
        let printed = run(&node, command);
        assert!(!printed.is_empty(), "{command:?}");
        has_nothing_hidden(command, &printed);
    }
    let table = run(&node, &["session", "list"]);
    assert!(table.contains(r"| pump\u{9b}2J\u{202e}\u{e0041}\u{feff}1 |"), "{table}");
    let refused: [&[&str]; 2] = [
        &["session", "show", "\u{9b}2J\u{202e}"],
        &["space", "routes", "$me/device/events/\u{9b}2J", "--as", &device],
    ];
    for command in refused {
        has_nothing_hidden(command, &text(&call(&node, command).stderr));
    }
}
