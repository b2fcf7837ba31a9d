//! Any text as the setting `silent_after`: nothing panics, and an accepted value reads back unchanged from its
//! canonical text, which snapshots store.

#![cfg_attr(not(test), no_main)]

use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::silent_after::{NEVER, SilentAfter};

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &str| fuzz(input));

pub fn fuzz(input: &str) {
    let Ok(setting) = input.parse::<SilentAfter>() else { return };
    let canonical = setting.to_string();
    assert_eq!(canonical.parse::<SilentAfter>().as_ref(), Ok(&setting));
    assert_eq!(setting.is_off(), canonical == NEVER);
    let labels = Labels::parse([("role", "meter")]).expect("the label is valid");
    assert!(setting.threshold_s(&labels).is_none_or(|seconds| (10..=365 * 86_400).contains(&seconds)));
}
