//! Records in the line protocol of InfluxDB.

use std::collections::HashMap;

use rookery_engine::domain::timestamp::Timestamp;
use serde_json::{Map, Value as Json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::definition::target::InfluxKeys;

/// Messages are at least a microsecond apart, so a larger offset could overwrite the next message's point.
const POINTS_PER_TIME_MAX: u32 = 1000;

/// The points of one message. InfluxDB keeps one value per series, field and time, so a record that would overwrite an
/// earlier one moves to the next nanosecond. This holds the last such offset for each series, time and field.
#[derive(Default)]
pub(crate) struct MessagePoints(HashMap<(String, i128), HashMap<String, u32>>);

impl MessagePoints {
    /// Encodes a record as one line, without the newline; `None` if the record has no values.
    pub fn line(
        &mut self,
        keys: &InfluxKeys,
        record: &Map<String, Json>,
        at: Timestamp,
    ) -> Result<Option<String>, String> {
        let (mut series, mut values) = (escaped(&keys.measurement, &[',', ' ']), Vec::new());
        let mut nanoseconds = i128::from(at.nanoseconds);
        for (name, value) in record.iter().filter(|(_, value)| !value.is_null()) {
            let key = escaped(name, &[',', '=', ' ']);
            let text = || value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            if keys.time.as_ref() == Some(name) {
                let time = value.as_str().and_then(|it| OffsetDateTime::parse(it, &Rfc3339).ok());
                let time = time.ok_or_else(|| {
                    format!("fields.{name}: must be a time in RFC 3339; from_unix makes one")
                })?;
                nanoseconds = time.unix_timestamp_nanos();
            } else if keys.tags.contains(name) {
                let tag = text();
                // The protocol cannot escape control characters, and parsers disagree about backslashes.
                if tag.contains(char::is_control) || tag.contains('\\') {
                    return Err(format!(
                        "fields.{name}: a tag must have no line break, control character or backslash"
                    ));
                }
                if !tag.is_empty() {
                    series.extend([",", &key, "=", &escaped(&tag, &[',', '=', ' '])]);
                }
            } else if keys.integers.contains(name) {
                let integer = value.as_i64().ok_or_else(|| {
                format!(
                    "fields.{name}: must be a whole number within 64 bits, because `influx.integers` names it"
                )
            })?;
                values.push((key, format!("{integer}i")));
            } else if value.is_number() || value.is_boolean() {
                // Without a suffix a number is a float, so `21` and `21.5` do not conflict.
                values.push((key, value.to_string()));
            } else {
                values.push((key, format!("\"{}\"", escaped(&text(), &['"', '\\']))));
            }
        }
        if values.is_empty() {
            return Ok(None);
        }
        let taken = self.0.entry((series.clone(), nanoseconds)).or_default();
        let offset = values.iter().filter_map(|(key, _)| taken.get(key)).max().map_or(0, |last| last + 1);
        if offset == POINTS_PER_TIME_MAX {
            return Err(format!(
                "each: at most {POINTS_PER_TIME_MAX} items may have the same tags and time; set `influx.time` or add \
                 a tag"
            ));
        }
        let pairs: Vec<_> = values.iter().map(|(key, value)| format!("{key}={value}")).collect();
        taken.extend(values.into_iter().map(|(key, _)| (key, offset)));
        Ok(Some(format!("{series} {} {}", pairs.join(","), nanoseconds + i128::from(offset))))
    }
}

fn escaped(text: &str, special: &[char]) -> String {
    text.chars().flat_map(|it| special.contains(&it).then_some('\\').into_iter().chain([it])).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_stays_text_and_nulls_are_left_out() {
        let keys = json!({ "url": "http://a/write", "measurement": "m 1", "tags": ["t"], "time": "at" });
        let keys: InfluxKeys = serde_json::from_value(keys).unwrap();
        let write = |record: Json| {
            MessagePoints::default().line(&keys, record.as_object().unwrap(), Timestamp::from_nanoseconds(5))
        };
        let record = json!({ "t": "a,b=c d", "n": 21, "s": "x\"\\", "none": null, "at": null });
        assert_eq!(write(record).unwrap().unwrap(), r#"m\ 1,t=a\,b\=c\ d n=21,s="x\"\\" 5"#);
        assert_eq!(
            write(json!({ "t": "", "b": true, "at": "1970-01-01T01:00:01+01:00" })).unwrap().unwrap(),
            r"m\ 1 b=true 1000000000"
        );
        assert_eq!(write(json!({ "t": "a", "n": null })), Ok(None));
        assert!(
            write(json!({ "t": "a\nother v=1", "n": 1 })).is_err()
                && write(json!({ "at": 5, "n": 1 })).is_err()
        );
    }
}
