//! The password file: `USER:HASH` on each line.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

use crate::import::errors::{FileLine, ImportErrors};
use crate::import::report::code;

/// Returns each user's hash. If a user has several lines, the last wins and the duplicate is noted in `replaced`.
///
/// Errors never quote a line, because it may contain a password.
pub(super) fn read(
    text: &str,
    location: &FileLine,
    replaced: &mut Vec<String>,
    errors: &mut ImportErrors,
) -> BTreeMap<String, Zeroizing<String>> {
    let mut hashes = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()) {
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        let parts = line.split_once(':').map(|(name, hash)| (name.trim_ascii(), hash.trim_ascii()));
        let Some((name, hash)) = parts.filter(|(name, _)| !name.is_empty()) else {
            errors.add(&location.at(number), "must be USER:HASH");
            continue;
        };
        if !hash.starts_with('$') {
            errors.add(
                &location.at(number),
                "the password is not hashed: `mosquitto_passwd -U FILE` does it for the whole file",
            );
            continue;
        }
        if hashes.insert(name.to_owned(), Zeroizing::new(hash.to_owned())).is_some() {
            replaced.push(format!("{}: {}", code(name), code(&location.at(number).to_string())));
        }
    }
    hashes
}
