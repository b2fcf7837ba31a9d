//! The setting `queue.bytes`: a size, `auto` or `unlimited`.
//!
//! A stored definition without it is unlimited. So the default `auto` of an output with `queue.age` is written into the
//! definition, and outputs that were stored without it keep their behaviour.

use rookery_egress::error::InvalidKey;
use rookery_engine::domain::output::{OutputSizeLimit, StatedLimits};
use serde_json::Value as Json;

use super::keys::Size;
use super::size;

const KEY: &str = "queue.bytes";

/// The stated number of bytes. Otherwise 1 GiB, which is what dead letters keep in any case.
pub(super) fn read(given: Option<&Size>, limit: OutputSizeLimit) -> Result<u64, InvalidKey> {
    let bytes = size(KEY, given.filter(|_| limit == OutputSizeLimit::Exact), 1 << 30, 1024..=1 << 50);
    bytes.map_err(|error| InvalidKey::new(KEY, format!("{}, or auto, or unlimited", error.rule)))
}

/// Whether these settings have `queue.age` without `queue.bytes`.
pub fn has_only_age(settings: &Json) -> bool {
    StatedLimits::of(settings).age && settings["queue"]["bytes"].is_null()
}

/// Rewrites the requested settings into those that are stored. `has_keywords` says whether the cluster can store `auto`
/// and `unlimited`. Returns a warning if it cannot store the default.
pub(crate) fn fill(keys: &mut Json, stored: &Json, has_keywords: bool) -> Option<InvalidKey> {
    let (wants_default, stays_unlimited) = (has_only_age(keys), has_only_age(stored));
    let queue = keys.get_mut("queue")?.as_object_mut()?;
    if has_keywords && !stays_unlimited {
        queue.extend(wants_default.then(|| ("bytes".to_owned(), OutputSizeLimit::AUTO.into())));
        return None;
    }
    let is_implied = !has_keywords || queue.contains_key("age");
    if is_implied && queue.get("bytes").is_some_and(|bytes| bytes == OutputSizeLimit::UNLIMITED) {
        queue.remove("bytes");
    }
    let rule = "is unlimited, because auto needs data format 12; a full output rejects its messages, so state a size";
    (wants_default && !stays_unlimited).then(|| InvalidKey::new(KEY, rule))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn filled(queue: &Json, stored: &Json, has_keywords: bool) -> (Json, bool) {
        let mut keys = json!({ "queue": queue });
        let warning = fill(&mut keys, &json!({ "queue": stored }), has_keywords);
        (keys["queue"].take(), warning.is_some())
    }

    fn with_age(bytes: &str) -> Json {
        json!({ "age": "30d", "bytes": bytes })
    }

    /// An output with only an age limit became full, and stopped its publishers.
    #[test]
    fn only_a_new_age_limit_brings_auto() {
        let age = json!({ "age": "30d" });
        for stored in [Json::Null, with_age("auto"), with_age("unlimited"), with_age("1GiB")] {
            assert_eq!(filled(&age, &stored, true), (with_age("auto"), false));
            assert_eq!(filled(&with_age("unlimited"), &stored, true), (with_age("unlimited"), false));
        }
        assert_eq!(filled(&json!({}), &Json::Null, true), (json!({}), false));
        assert_eq!(filled(&age, &Json::Null, false), (age.clone(), true));
        assert_eq!(filled(&with_age("unlimited"), &Json::Null, false), (age.clone(), false));
        for has_keywords in [false, true] {
            assert_eq!(filled(&age, &age, has_keywords), (age.clone(), false));
            assert_eq!(filled(&with_age("unlimited"), &age, has_keywords), (age.clone(), false));
            assert_eq!(filled(&with_age("auto"), &age, has_keywords), (with_age("auto"), false));
        }
    }

    #[test]
    fn repeating_any_request_changes_nothing() {
        let mut all = vec![json!({}), json!({ "age": "30d" })];
        all.extend(
            ["auto", "unlimited", "1GiB"].into_iter().flat_map(|it| [with_age(it), json!({ "bytes": it })]),
        );
        for (queue, stored) in all.iter().flat_map(|queue| all.iter().map(move |stored| (queue, stored))) {
            for has_keywords in [false, true] {
                let (first, _) = filled(queue, stored, has_keywords);
                assert_eq!(filled(queue, &first, has_keywords).0, first, "{queue} over {stored}");
            }
        }
    }
}
