//! Interactive output. The program runs under `script`, which provides a pseudo-terminal.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Output, Stdio};

use rookery_harness::janitor;
use rookery_harness::node::Node;

use crate::operators::{json, run};
use crate::{binary, field, text};

/// A line of shell that runs on a terminal of this width, with its keyboard. Both streams end up in the output.
fn open_terminal(node: Option<&Node>, columns: u32, line: &str) -> (Child, ChildStdin) {
    let mut command = Command::new("script");
    command.args(["-qec", &format!("stty cols {columns} rows 24; {line}"), "/dev/null"]);
    command.env_clear().env("PATH", path()).env("SHELL", "/bin/sh");
    if let Some(node) = node {
        command
            .env("ROOKERY_ENDPOINT", node.address("api").to_string())
            .env("ROOKERY_DATA_DIR", node.data_directory())
            .env("ROOKERY_MQTT_ADDRESS", node.address("mqtts").to_string());
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("script, which Debian always has, can be started");
    janitor::guard(child.id());
    let keyboard = child.stdin.take().expect("it was asked for");
    (child, keyboard)
}

/// Where the program is found by its name.
fn path() -> String {
    let directory = Path::new(binary()).parent().expect("the program is in a directory").display();
    format!("{directory}:{}", std::env::var("PATH").expect("the tests have one"))
}

/// Runs a line of shell at a terminal, at which somebody types `typed`.
fn at_terminal(node: Option<&Node>, columns: u32, line: &str, typed: &str) -> Output {
    let (child, mut keyboard) = open_terminal(node, columns, line);
    keyboard.write_all(typed.as_bytes()).expect("it reads what is typed");
    drop(keyboard);
    child.wait_with_output().expect("it ends")
}

fn shown(output: &Output) -> String {
    text(&output.stdout).replace('\r', "")
}

/// Import, export and backup printed nothing while they worked through a large fleet.
#[test]
fn long_commands_show_their_progress_on_a_terminal_only() {
    let node = Node::start(binary());
    let directory = janitor::new_directory("progress-");
    let rows: Vec<String> = (0..600).map(|number| format!("meter-{number}")).collect();
    std::fs::write(directory.join("d.csv"), format!("name\n{}\n", rows.join("\n"))).expect("it is writable");
    // Random, because backups are compressed.
    let mut payload = vec![0_u8; 250_000];
    rand::fill(&mut payload[..]);
    std::fs::write(directory.join("payload"), payload).expect("it is writable");
    let broker = json(&node, &["broker", "create", "files"]);
    for topic in ["a", "b", "c", "d", "e"] {
        let (id, file) = (crate::id(&broker), directory.join("payload").display().to_string());
        run(&node, &["message", "publish", &id, "-t", topic, "--file", &file, "--retain"]);
    }
    let seen = |command: &str| {
        let output =
            at_terminal(Some(&node), 80, &format!("cd {}; rookery {command}", directory.display()), "");
        assert!(output.status.success(), "{command}: {}", shown(&output));
        shown(&output)
    };
    let cases = [
        ("import csv d.csv --out fleet", "writing 600 devices"),
        ("apply -f fleet/fleet.yaml", "500 of 601 done"),
        ("export --out all.yaml", "500 objects exported"),
        ("backup create all.backup", "1 MiB received"),
    ];
    for (command, progress) in cases {
        let seen = seen(command);
        assert!(seen.contains(&format!("{progress}\x1b[K")), "{command}: {seen:?}");
    }
    assert!(!seen("backup create second.backup | cat").contains("MiB"));
}

#[test]
fn tables_are_as_wide_as_the_terminal_and_whole_for_programs() {
    let node = Node::start(binary());
    let name = "a-registry-whose-name-is-as-long-as-names-may-be";
    run(&node, &["registry", "create", name]);
    let commands = [
        "cluster status",
        "registry list",
        "session list",
        "token list",
        "cluster members",
        "doctor",
        "status",
    ];
    for columns in [80, 60] {
        for command in commands {
            let seen = shown(&at_terminal(Some(&node), columns, &format!("rookery {command}"), ""));
            let fits = seen.lines().all(|line| line.chars().count() <= columns as usize);
            assert!(fits && !seen.is_empty(), "{command} at {columns}:\n{seen}");
        }
    }
    let status = shown(&at_terminal(Some(&node), 80, "rookery cluster status", ""));
    assert!(status.contains("STATE") && !status.contains("STATE HASH"), "{status}");
    let wide = shown(&at_terminal(Some(&node), 80, "COLUMNS=300 rookery cluster status", ""));
    assert!(wide.contains("STATE HASH"), "{wide}");
    let to_program = shown(&at_terminal(Some(&node), 80, "rookery cluster status | cat", ""));
    assert!(to_program.contains("STATE HASH") && to_program.contains("REASON"), "{to_program}");
    let tokens = shown(&at_terminal(Some(&node), 80, "rookery token list", ""));
    assert!(tokens.contains("CREATED AT (UTC)"), "{tokens}");
    assert!(!run(&node, &["token", "list"]).contains("UTC"));
}

/// The last line of the output that begins with this command.
fn next_command(seen: &str, beginning: &str) -> String {
    let found = seen.lines().map(str::trim).rfind(|line| line.starts_with(beginning));
    found.unwrap_or_else(|| panic!("{beginning} comes next: {seen}")).to_owned()
}

#[test]
fn the_commands_that_come_next_work_as_they_are_printed() {
    let node = Node::start(binary());
    let type_in = |line: &str| {
        let output = at_terminal(Some(&node), 200, line, "");
        assert!(output.status.success(), "{line}: {}", shown(&output));
        shown(&output)
    };
    let seen = type_in("rookery registry create plant-7 --generate-password");
    let subscribe = next_command(&seen, "rookery mqtt subscribe");
    let seen = type_in(&next_command(&seen, "rookery device create"));
    let publish = next_command(&seen, "rookery mqtt publish");
    // Published again until the subscriber, which runs beside it, has a message.
    let both = format!("{subscribe} --count 1 & while kill -0 $! 2>&-; do {publish} -q 1; done; wait $!");
    let seen = type_in(&both);
    assert!(seen.contains("/events 21.5"), "with its topic, as there may be several: {seen}");
    let to_program = crate::operators::call(&node, &["registry", "create", "plant-8", "--generate-password"]);
    assert!(to_program.stderr.is_empty(), "a script is told nothing: {}", text(&to_program.stderr));
}

#[test]
fn the_first_start_says_how_to_go_on() {
    let directory = janitor::new_directory("first-").display().to_string();
    let serve =
        "exec rookery serve --data-dir data --mqtts 127.0.0.1:0 --api 127.0.0.1:0 --ops off --peer off";
    let (mut node, mut keyboard) = open_terminal(None, 300, &format!("cd {directory}; {serve}"));
    let screen = BufReader::new(node.stdout.take().expect("it was asked for"));
    let mut lines = screen.lines().map(|line| line.expect("it is text"));
    lines.find(|line| line.trim() == "next, in another terminal:").expect("it says how to go on");
    let typed: Vec<String> = lines.by_ref().take(2).map(|line| line.trim().to_owned()).collect();
    // Anywhere else, as the directory is named in full.
    let shell =
        Command::new("sh").args(["-c", &typed.join("\n")]).env("PATH", path()).current_dir("/").output();
    let created = shell.expect("sh can be started");
    assert!(created.status.success(), "{typed:?}: {}", text(&created.stderr));
    assert!(text(&created.stdout).contains("name: plant-7"));
    keyboard.write_all(b"\x03").expect("Ctrl-C is typed");
    assert!(lines.any(|line| line.contains("storage is closed")));
    node.wait().expect("it ends");
}

#[test]
fn irreversible_commands_prompt_only_at_a_terminal() {
    let node = Node::start(binary());
    let name = field(&json(&node, &["cluster", "status"])["nodes"][0], "name");
    for answer in ["n\n", "\n"] {
        let refused = at_terminal(Some(&node), 80, &format!("rookery cluster remove {name}"), answer);
        let seen = shown(&refused);
        assert!(
            !refused.status.success() && seen.contains("[y/N]") && seen.contains("nothing was changed"),
            "{seen}"
        );
    }
    // The last voter stays, which the server says: so it was asked.
    for (line, typed) in [("cluster remove", "y\n"), ("cluster remove --yes", "")] {
        let seen = shown(&at_terminal(Some(&node), 80, &format!("rookery {line} {name}"), typed));
        assert!(seen.contains("FAILED_PRECONDITION"), "{line}: {seen}");
        assert_eq!(seen.contains("[y/N]"), !typed.is_empty(), "{line}: {seen}");
    }
    run(&node, &["registry", "create", "plant"]);
    run(&node, &["device", "create", "pump", "--registry-name", "plant"]);
    run(&node, &["broker", "create", "bus"]);
    for resource in ["device delete pump", "registry delete plant", "broker delete bus"] {
        let kept = shown(&at_terminal(Some(&node), 80, &format!("rookery {resource}"), "n\n"));
        assert!(
            kept.contains("Permanently delete")
                && kept.contains("? [y/N]")
                && kept.contains("nothing was changed"),
            "{kept}"
        );
        let gone = at_terminal(Some(&node), 80, &format!("rookery {resource} --yes"), "");
        assert!(gone.status.success() && !shown(&gone).contains("[y/N]"), "{resource}: {}", shown(&gone));
    }
    let leave = at_terminal(Some(&node), 80, "rookery node leave", "no\n");
    assert!(shown(&leave).contains("will leave its cluster permanently"), "{}", shown(&leave));
    assert_eq!(json(&node, &["cluster", "status"])["nodes"][0]["state"], "leader", "nothing has begun");
}
