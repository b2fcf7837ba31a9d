//! Checks log filters. `tracing` treats an unknown level as a module name, and then logs nothing else, not even errors.

use thiserror::Error;

const LEVELS: [&str; 12] = ["off", "error", "warn", "info", "debug", "trace", "0", "1", "2", "3", "4", "5"];

/// A word that stands where a level is expected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0:?} is not a log level; use off, error, warn, info, debug or trace")]
pub struct UnknownLevel(String);

/// Removes the spaces around the directives of a filter such as `info, rookery::api=debug`.
///
/// # Errors
/// [`UnknownLevel`]. A word on its own passes for another library's name only if the filter has a default level.
pub fn normalize(filter: &str) -> Result<String, UnknownLevel> {
    let is_level = |word: &str| LEVELS.iter().any(|level| level.eq_ignore_ascii_case(word));
    let directives: Vec<&str> = filter.split(',').map(str::trim).collect();
    let has_default = directives.iter().any(|directive| is_level(directive));
    for directive in &directives {
        let word = match directive.rsplit_once('=') {
            Some((_, level)) => level,
            None if has_default || directive.starts_with("rookery") => continue,
            None => directive,
        };
        // Anything but a word is a module path or a span filter, which `tracing` checks.
        if !word.is_empty()
            && word.chars().all(char::is_alphabetic)
            && !is_level(word)
            && !filter.contains('[')
        {
            return Err(UnknownLevel(word.to_owned()));
        }
    }
    Ok(directives.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_of_tracing_are_accepted() {
        let span = "rookery[connect{client=\"a,b,c\"}]=debug";
        for filter in ["INFO", "4", "rookery", "hyper,info", "openraft::replication", "fjall=off", span, ""] {
            assert_eq!(normalize(filter).as_deref(), Ok(filter));
        }
        assert_eq!(normalize("warn, rookery::api=debug ").as_deref(), Ok("warn,rookery::api=debug"));
    }

    #[test]
    fn a_wrong_level_cannot_silence_the_log() {
        for (filter, word) in [("inof", "inof"), ("warning,rookery=debug", "warning"), ("info,a=all", "all")]
        {
            assert_eq!(normalize(filter), Err(UnknownLevel(word.to_owned())));
        }
    }
}
