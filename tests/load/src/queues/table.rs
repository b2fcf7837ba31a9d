//! The table of results and targets.

use std::fmt;

/// The target for a measurement.
#[derive(Debug, Clone, Copy)]
pub enum Goal {
    /// This or less.
    AtMost(f64),
    /// This or more.
    AtLeast(f64),
}

/// The rows so far, and what went wrong.
#[derive(Debug, Default)]
pub struct Table {
    rows: Vec<[String; 4]>,
    has_faults: bool,
}

impl Table {
    /// A figure that explains others.
    pub fn figure(&mut self, name: &str, value: f64) {
        self.rows.push([name.to_owned(), show(value), String::new(), String::new()]);
    }

    /// A figure with a goal.
    pub fn judged(&mut self, name: &str, value: f64, goal: Goal) {
        let (wanted, is_met) = match goal {
            Goal::AtMost(limit) => (format!("at most {limit}"), value <= limit),
            Goal::AtLeast(limit) => (format!("at least {limit}"), value >= limit),
        };
        self.rows.push([name.to_owned(), show(value), wanted, if is_met { "yes" } else { "NO" }.to_owned()]);
    }

    /// Something that a reader must know about the figures.
    pub fn remark(&mut self, name: &str, text: &str) {
        self.rows.push([name.to_owned(), text.to_owned(), String::new(), String::new()]);
    }

    /// A broken promise of Rookery, or a measurement that could not be done.
    pub fn fault(&mut self, name: &str, text: &str) {
        self.has_faults = true;
        self.rows.push([name.to_owned(), text.to_owned(), "no fault".to_owned(), "NO".to_owned()]);
    }

    /// Whether there was a fault. A missed goal is none: it depends on the machine.
    pub fn has_faults(&self) -> bool {
        self.has_faults
    }
}

/// With three significant digits, or as a whole number.
fn show(value: f64) -> String {
    let decimals = [100.0, 10.0, 1.0].iter().take_while(|limit| value.abs() < **limit).count();
    format!("{value:.decimals$}")
}

impl fmt::Display for Table {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "| Figure | Measured | Goal | Met |\n| --- | --- | --- | --- |")?;
        self.rows.iter().try_for_each(|row| writeln!(formatter, "| {} |", row.join(" | ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_goal_is_shown_and_only_a_fault_fails_the_run() {
        let mut table = Table::default();
        table.judged("ratio", 1.504, Goal::AtMost(1.5));
        table.judged("unknown", f64::NAN, Goal::AtLeast(30.0));
        table.judged("rate", 45_000.4, Goal::AtLeast(30.0));
        let rows = "| ratio | 1.50 | at most 1.5 | NO |\n| unknown | NaN | at least 30 | NO |\n\
                    | rate | 45000 | at least 30 | yes |\n";
        assert!(table.to_string().ends_with(rows) && !table.has_faults(), "{table}");
        table.fault("crash", "1 messages lost");
        assert!(table.has_faults());
    }
}
