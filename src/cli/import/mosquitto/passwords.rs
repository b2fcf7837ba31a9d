//! The password file: `USER:HASH` on each line.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

use crate::import::errors::{FileLine, ImportErrors};
use crate::import::hashes;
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
    let mut users = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()) {
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        let parts = line.split_once(':').map(|(name, hash)| (name.trim_ascii(), hash.trim_ascii()));
        let Some((name, hash)) = parts.filter(|(name, _)| !name.is_empty()) else {
            errors.add(&location.at(number), "must be USER:HASH");
            continue;
        };
        if !hashes::is_hash(hash) {
            errors.add(
                &location.at(number),
                "the password is not hashed: copy the clear-text lines to a new file, and import that after \
                 `mosquitto_passwd -U NEW`, which overwrites its file and would ruin any hashes in it",
            );
            continue;
        }
        if users.insert(name.to_owned(), Zeroizing::new(hash.to_owned())).is_some() {
            replaced.push(format!("{}: {}", code(name), code(&location.at(number).to_string())));
        }
    }
    users
}
