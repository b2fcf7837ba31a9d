//! Compares twin documents with a plain implementation, which leaves all parsing to `serde_json`.

use std::collections::BTreeMap;
use std::fmt;

use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, Strategy, any, prop_oneof, proptest};
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use serde_json::value::RawValue;

use super::{TwinDocument, TwinError, is_in_sync, is_same_scalar};
use crate::domain::json_scanner::{DEPTH_MAX, is_common_json};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct PlainDocument(BTreeMap<String, PlainValue>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum PlainValue {
    Object(PlainDocument),
    List(Vec<PlainValue>),
    Scalar(Box<str>),
}

impl PlainDocument {
    fn parse(bytes: &[u8]) -> Result<Self, TwinError> {
        if bytes.ends_with(b"\0") {
            return Err(TwinError::TrailingNul);
        }
        match PlainValue::read(serde_json::from_slice(bytes)?, 0)? {
            PlainValue::Object(document) => Ok(document),
            _ => Err(TwinError::NoObject),
        }
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn merge(&mut self, patch: &Self) {
        for (key, value) in &patch.0 {
            let new = match (value, self.0.remove(key)) {
                (PlainValue::Scalar(text), _) if &**text == "null" => continue,
                (PlainValue::Object(patch), known) => {
                    let mut inner =
                        if let Some(PlainValue::Object(it)) = known { it } else { Self::default() };
                    inner.merge(patch);
                    PlainValue::Object(inner)
                }
                _ => value.clone(),
            };
            self.0.insert(key.clone(), new);
        }
    }

    fn is_applied_in(&self, state: &Self) -> bool {
        self.0.iter().all(|(key, wanted)| match (wanted, state.0.get(key)) {
            (PlainValue::Scalar(text), reported) if &**text == "null" => {
                reported.is_none_or(|it| it == wanted)
            }
            (PlainValue::Object(wanted), Some(PlainValue::Object(reported))) => {
                wanted.is_applied_in(reported)
            }
            (PlainValue::Object(wanted), None) => {
                !wanted.is_empty() && wanted.is_applied_in(&Self::default())
            }
            (_, reported) => reported.is_some_and(|reported| wanted.means(reported)),
        })
    }

    fn removes_from(&self, config: &Self) -> bool {
        self.0.iter().any(|(key, value)| match (value, config.0.get(key)) {
            (PlainValue::Scalar(text), Some(_)) => &**text == "null",
            (PlainValue::Object(patch), Some(PlainValue::Object(inner))) => patch.removes_from(inner),
            (PlainValue::Object(_), Some(_)) => true,
            _ => false,
        })
    }

    fn contradicts(&self, other: &Self) -> bool {
        self.0.iter().any(|(key, value)| match (value, other.0.get(key)) {
            (PlainValue::Object(one), Some(PlainValue::Object(other))) => one.contradicts(other),
            (_, other) => other.is_some_and(|other| !value.means(other)),
        })
    }

    fn remove_keys_of(&mut self, later: &Self) {
        self.0.retain(|key, value| match (value, later.0.get(key)) {
            (PlainValue::Object(inner), Some(PlainValue::Object(later))) => {
                inner.remove_keys_of(later);
                !inner.is_empty()
            }
            (_, later) => later.is_none(),
        });
    }

    fn difference(&self, state: &Self) -> Self {
        let differing = self.0.iter().filter_map(|(key, wanted)| {
            let missing = match (wanted, state.0.get(key)) {
                (PlainValue::Object(wanted), Some(PlainValue::Object(reported))) => {
                    PlainValue::Object(Some(wanted.difference(reported)).filter(|it| !it.is_empty())?)
                }
                (_, Some(reported)) if wanted.means(reported) => return None,
                _ => wanted.clone(),
            };
            Some((key.clone(), missing))
        });
        Self(differing.collect())
    }
}

impl PlainValue {
    fn read(raw: &RawValue, depth: usize) -> Result<Self, TwinError> {
        let (text, inner) = (raw.get(), |raw| Self::read(raw, depth + 1));
        Ok(match text.as_bytes().first() {
            Some(b'{' | b'[') if depth >= DEPTH_MAX => return Err(TwinError::TooDeep),
            Some(b'{') => {
                let entries = serde_json::from_str::<BTreeMap<String, &RawValue>>(text)?.into_iter();
                let entries = entries.map(|(key, value)| Ok((key, inner(value)?)));
                Self::Object(PlainDocument(entries.collect::<Result<_, TwinError>>()?))
            }
            Some(b'[') => {
                let items = serde_json::from_str::<Vec<&RawValue>>(text)?;
                Self::List(items.into_iter().map(inner).collect::<Result<_, _>>()?)
            }
            _ => Self::Scalar(text.into()),
        })
    }

    fn means(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Object(PlainDocument(one)), Self::Object(PlainDocument(other))) => {
                one.keys().eq(other.keys()) && one.values().zip(other.values()).all(|(a, b)| a.means(b))
            }
            (Self::List(one), Self::List(other)) => {
                one.len() == other.len() && one.iter().zip(other).all(|(a, b)| a.means(b))
            }
            (Self::Scalar(one), Self::Scalar(other)) => is_same_scalar(one, other),
            _ => false,
        }
    }
}

impl fmt::Display for PlainDocument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (place, (key, value)) in self.0.iter().enumerate() {
            let (comma, key) = (if place > 0 { "," } else { "" }, serde_json::Value::from(key.as_str()));
            write!(f, "{comma}{key}:{value}")?;
        }
        f.write_str("}")
    }
}

impl fmt::Display for PlainValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object(document) => document.fmt(f),
            Self::Scalar(text) => f.write_str(text),
            Self::List(items) => {
                f.write_str("[")?;
                for (place, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", if place > 0 { "," } else { "" })?;
                }
                f.write_str("]")
            }
        }
    }
}

/// Few keys, so that documents share them and objects repeat them.
const KEYS: [&str; 8] =
    ["a", "b", "c", r"\u0061", "", r#"\"\n"#, "é", "a key that is too long to be stored inline"];
const SCALARS: [&str; 14] = [
    "null",
    "null",
    "true",
    "0",
    "-0.0",
    "30",
    "3.00e1",
    "0.1",
    "0.10000000149011612",
    "123456789012345678901234",
    r#""é""#,
    r#""\u00e9""#,
    r#""\ud83d\ude00 {[,:\\""#,
    "1e999",
];
/// What damages a document, or makes it uncommon.
const INSERTIONS: [&[u8]; 22] = [
    b"", b"\"", b"\\", b"{", b"}", b"[", b"]", b",", b":", b"0", b"-", b"+", b".", b"e", b"e400", b" ",
    b"\n", b"\0", b"\x0c", b"\xff", b"\\ud800", b"\\udc00",
];

fn object(values: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
    let entry = (select(&KEYS[..]), select(&["", " ", "\r\n\t"][..]), values)
        .prop_map(|(key, space, value)| format!("{space}\"{key}\"{space}:{space}{value}{space}"));
    vec(entry, 0..5).prop_map(|entries| format!("{{{}}}", entries.join(",")))
}

fn value() -> impl Strategy<Value = String> {
    select(&SCALARS[..]).prop_map(str::to_owned).prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            3 => object(inner.clone()),
            1 => vec(inner, 0..3).prop_map(|items| format!("[{}]", items.join(", "))),
        ]
    })
}

fn assert_same_reading(bytes: &[u8]) {
    let read = TwinDocument::parse(bytes).map(|it| it.to_string()).map_err(|error| error.to_string());
    let expected = PlainDocument::parse(bytes).map(|it| it.to_string()).map_err(|error| error.to_string());
    assert_eq!(read, expected, "{}", bytes.escape_ascii());
    if str::from_utf8(bytes).is_ok_and(is_common_json) {
        assert!(serde_json::from_slice::<serde_json::Value>(bytes).is_ok(), "{}", bytes.escape_ascii());
    }
}

fn assert_same_results(one: &str, other: &str) {
    let [mut one_plain, other_plain] = [one, other].map(|it| PlainDocument::parse(it.as_bytes()).unwrap());
    assert_eq!(is_in_sync(one.as_bytes(), other.as_bytes()), one_plain.difference(&other_plain).is_empty());
    let [mut one, other] = [one, other].map(|it| TwinDocument::parse(it.as_bytes()).unwrap());
    let difference = one_plain.difference(&other_plain);
    assert_eq!(one.difference(&other).to_string(), difference.to_string());
    assert_eq!(one == other, one_plain == other_plain);
    assert_eq!(one.is_applied_in(&other), one_plain.is_applied_in(&other_plain));
    assert_eq!(one.removes_from(&other), one_plain.removes_from(&other_plain));
    assert_eq!(one.contradicts(&other), one_plain.contradicts(&other_plain));
    let (mut rest, mut rest_plain) = (one.clone(), one_plain.clone());
    rest.remove_keys_of(&other);
    rest_plain.remove_keys_of(&other_plain);
    assert_eq!(rest.to_string(), rest_plain.to_string());
    one.merge(&other);
    one_plain.merge(&other_plain);
    assert_eq!(one.to_string(), one_plain.to_string());
    // Unrelated documents rarely agree, but a merged document agrees with most of its patch.
    assert_eq!(other.is_applied_in(&one), other_plain.is_applied_in(&one_plain));
    let [config, state] = [other, one].map(|it| it.to_string());
    assert_eq!(
        is_in_sync(config.as_bytes(), state.as_bytes()),
        other_plain.difference(&one_plain).is_empty()
    );
}

/// `PROPTEST_RNG_SEED` sets another seed.
fn seeded() -> ProptestConfig {
    let mut config = ProptestConfig { failure_persistence: None, ..ProptestConfig::default() };
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(1);
    }
    config
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn texts_and_errors_equal_the_reference(
        text in prop_oneof![4 => object(value()), 1 => value()],
        edits in vec((any::<Index>(), 0..2_usize, select(&INSERTIONS[..])), 8),
    ) {
        assert_same_reading(text.as_bytes());
        for (place, removed, inserted) in edits {
            let (before, after) = text.as_bytes().split_at(place.index(text.len()));
            assert_same_reading(&[before, inserted, &after[removed..]].concat());
        }
    }

    #[test]
    fn patches_and_comparisons_equal_the_reference(one in object(value()), other in object(value())) {
        assert_same_results(&one, &other);
        assert_same_results(&one, &one);
    }
}

#[test]
fn the_depth_limit_equals_the_reference() {
    for depth in DEPTH_MAX - 2..DEPTH_MAX + 2 {
        let nested = "[".repeat(depth) + &"]".repeat(depth);
        for text in [format!(r#"{{"a":{nested}}}"#), format!(r#"{{"a":{nested},"a":1}}"#), nested] {
            assert_same_reading(text.as_bytes());
        }
    }
}
