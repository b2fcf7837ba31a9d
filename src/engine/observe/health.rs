//! The named checks behind the liveness and readiness probes.

use std::fmt::Write as _;
use std::sync::Arc;

/// A named check.
#[derive(Clone)]
pub struct Check {
    /// The name in the report.
    pub name: &'static str,
    /// Returns `Err` with the reason if the check fails, and `Ok(Some(_))` if it passes with a warning.
    pub run: Arc<dyn Fn() -> Result<Option<String>, String> + Send + Sync>,
}

/// The checks behind one probe.
#[derive(Clone, Default)]
pub struct Checks(pub Vec<Check>);

impl Checks {
    /// Whether all pass, and a report with one line per check.
    pub fn run(&self) -> (bool, String) {
        let mut healthy = true;
        let mut report = String::new();
        for check in &self.0 {
            let line = match (check.run)() {
                Ok(None) => format!("[+] {} ok", check.name),
                Ok(Some(remark)) => format!("[+] {} ok, but {remark}", check.name),
                Err(why) => {
                    healthy = false;
                    format!("[-] {} failed: {why}", check.name)
                }
            };
            writeln!(report, "{line}").expect("writing to a String cannot fail");
        }
        (healthy, report)
    }
}
