//! Collects the errors in an import's input files, so that they are reported together with file and line.

use std::fmt;
use std::sync::Arc;

use crate::error::CliError;
use crate::output::counted;

/// Maximum number of errors to print. A table in the wrong format has one on every line.
const SHOWN_MAX: usize = 100;

/// A line of a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileLine {
    /// The path as the user gave it.
    pub file: Arc<str>,
    /// 1-based; 0 means the whole file.
    pub line: u64,
}

impl FileLine {
    /// A file as a whole.
    pub fn file(name: impl AsRef<str>) -> Self {
        Self { file: Arc::from(name.as_ref()), line: 0 }
    }

    /// Another line of the same file.
    pub fn at(&self, line: u64) -> Self {
        Self { file: Arc::clone(&self.file), line }
    }
}

impl fmt::Display for FileLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}", self.file),
        }
    }
}

/// The errors found so far.
#[derive(Debug, Default)]
pub struct ImportErrors(Vec<(FileLine, String)>);

impl ImportErrors {
    /// Records an error. The caller continues, to find further errors.
    pub fn add(&mut self, location: &FileLine, message: impl fmt::Display) {
        self.0.push((location.clone(), message.to_string()));
    }

    /// Fails if any error was recorded. Must be called before any output is written.
    ///
    /// # Errors
    /// [`CliError::NotDone`] with one line for each error.
    pub fn check(mut self) -> Result<(), CliError> {
        if self.0.is_empty() {
            return Ok(());
        }
        self.0.sort();
        self.0.dedup();
        let mut text = format!("{}; nothing was written", counted(self.0.len() as u64, "error"));
        for (location, message) in self.0.iter().take(SHOWN_MAX) {
            text.push_str(&format!("\n{location}: {message}"));
        }
        if self.0.len() > SHOWN_MAX {
            text.push_str(&format!("\nand {} more", self.0.len() - SHOWN_MAX));
        }
        Err(CliError::NotDone(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_errors_are_named_in_the_order_of_their_lines() {
        let (location, mut errors) = (FileLine::file("a.json"), ImportErrors::default());
        for line in (1..=102).rev() {
            errors.add(&location.at(line), "is wrong");
        }
        let text = errors.check().unwrap_err().to_string();
        assert!(
            text.starts_with("102 errors; nothing was written\na.json:1: is wrong\na.json:2: is wrong\n")
        );
        assert!(text.ends_with("a.json:100: is wrong\nand 2 more"), "{text}");
        ImportErrors::default().check().unwrap();
    }
}
