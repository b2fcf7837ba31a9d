//! A PostgreSQL output for the devices of a run. The database must be running already, and `psql` must be in `PATH`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::json;

use super::Broker;

const DELIVERY_WAIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A new table that receives the events of all devices. It is deleted when this value is dropped.
pub struct PostgresOutput {
    url: String,
    table: String,
}

impl PostgresOutput {
    /// Creates the table and the output. The broker must have been started for a scenario with `me` topics.
    pub fn create(broker: &Broker, program: &Path, url: &str) -> anyhow::Result<Self> {
        let table = format!("rookery_load_{}", std::process::id());
        sql(url, &format!("CREATE TABLE {table} (at timestamptz, device text, payload text)"))?;
        let output = json!({
            "name": "history",
            "topics": ["$devices/+/events/#"],
            "fields": {"at": "time", "device": "device.id", "payload": "base64"},
            "postgres": {"url": url, "table": table, "tls": false},
        });
        let created = Self { url: url.to_owned(), table };
        let file = broker.directory.path().join("output.json");
        fs::write(&file, json!({"registries": [{"name": "load", "outputs": [output]}]}).to_string())?;
        broker.call(program, &["apply", "-f", file.to_str().context("the path is not UTF-8")?])?;
        Ok(created)
    }

    /// Waits until the table has exactly this many rows.
    pub fn await_rows(&self, expected: u64) -> anyhow::Result<()> {
        let deadline = Instant::now() + DELIVERY_WAIT;
        loop {
            let rows: u64 =
                sql(&self.url, &format!("SELECT count(*) FROM {}", self.table))?.trim().parse()?;
            if rows == expected {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "PostgreSQL has {rows} rows for {expected} messages");
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for PostgresOutput {
    fn drop(&mut self) {
        if let Err(error) = sql(&self.url, &format!("DROP TABLE {}", self.table)) {
            eprintln!("rookery-load: {error:#}");
        }
    }
}

fn sql(url: &str, statement: &str) -> anyhow::Result<String> {
    let output = Command::new("psql")
        .args(["-XqAtw", "-d", url, "-c", statement])
        .output()
        .context("cannot run psql")?;
    ensure!(output.status.success(), "psql failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8(output.stdout)?)
}
