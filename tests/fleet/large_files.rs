//! Fleet files above 512 MiB. `apply` refused the export of a large fleet, and `import csv` refused its table.

use std::fs::File;
use std::io::Write as _;
use std::process::Stdio;

use crate::{Site, told};

/// Blank lines stand in for the devices, which would take minutes to apply.
fn padded(text: &str) -> String {
    text.to_owned() + &format!("{}\n", " ".repeat(1 << 20)).repeat(513)
}

#[test]
fn long_exports_apply_from_a_file_and_from_a_pipe() {
    let site = Site::new();
    site.must("registry create plant --id plant");
    for format in ["yaml", "json"] {
        let export = padded(&site.must(&format!("export --format {format}")));
        assert!(site.apply(&site.write("export", &export)).contains("nothing changes: 1 "));

        let mut command = site.command(&["apply", "-f", "-"]);
        let apply = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        apply.stdin.as_ref().unwrap().write_all(export.as_bytes()).unwrap();
        let (code, output, _) = told(&apply.wait_with_output().unwrap());
        assert!(code == 0 && output.contains("nothing changes: 1 "), "{output}");
    }
}

#[test]
fn long_tables_are_imported() {
    let site = Site::new();
    site.write("meters.csv", &(padded("id,name\nfirst,first\n") + "last,last\n"));
    site.must("import csv meters.csv --out imported");
    assert_eq!(site.read("imported/devices.jsonl").lines().count(), 2);
}

#[test]
fn long_streams_without_an_end_are_refused() {
    let site = Site::new();
    for command in ["apply -f /dev/zero", "import csv /dev/zero --out imported"] {
        let error = site.fails(command);
        assert!(error.contains("at most 512 MiB"), "{error}");
    }
}

#[test]
fn an_oversized_file_is_refused_unread() {
    let site = Site::new();
    let path = site.write("huge", "");
    File::create(&path).unwrap().set_len(17 << 30).unwrap();
    let redirected = site.command(&["apply", "-f", "-"]).stdin(File::open(&path).unwrap()).output().unwrap();
    for error in
        [site.fails("apply -f huge"), site.fails("import csv huge --out imported"), told(&redirected).2]
    {
        assert!(error.contains("at most 16384 MiB"), "{error}");
    }
}
