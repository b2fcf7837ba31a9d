//! The password file: `USER:HASH` on each line.

use zeroize::Zeroizing;

use super::Users;
use crate::import::mistakes::{FileLine, ImportMistakes};

/// Adds the users of the file. No mistake repeats a line, because a password may be in it.
pub(super) fn read(text: &str, location: &FileLine, users: &mut Users, mistakes: &mut ImportMistakes) {
    for (number, line) in (1..).zip(text.lines()) {
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        let Some((name, hash)) = line.trim_end().split_once(':').filter(|(name, _)| !name.is_empty()) else {
            mistakes.add(&location.at(number), "must be USER:HASH");
            continue;
        };
        if !hash.starts_with('$') {
            mistakes.add(
                &location.at(number),
                "the password is not hashed: `mosquitto_passwd -U FILE` does it for the whole file",
            );
            continue;
        }
        let user = users.user(name);
        match user.hash {
            // The plugin is asked first.
            Some(_) => {}
            None => user.hash = Some(Zeroizing::new(hash.to_owned())),
        }
    }
}
