//! Checks that a configuration key exists, and converts its value to the key's type.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use rookery_engine::domain::amount::{self, BYTE_UNITS};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::Problem;
use super::settings::Raw;

/// Minimum similarity for a "did you mean" suggestion.
const LIKENESS_MIN: f64 = 0.85;

/// Units of times, in milliseconds.
const TIME_UNITS: [(&str, u64); 5] =
    [("ms", 1), ("s", 1000), ("m", 60_000), ("min", 60_000), ("h", 3_600_000)];

/// All keys by section.
static DEFAULTS: LazyLock<Value> =
    LazyLock::new(|| serde_json::to_value(Raw::default()).expect("the defaults are plain values"));

/// The value of one key, from the source with the highest precedence.
#[derive(Debug, Clone)]
pub struct GivenValue {
    /// The possible interpretations. The first that matches the key's type is used.
    pub readings: Vec<Value>,
    /// The file and line, the variable, or the command line.
    pub source: String,
}

/// Values by section and key.
pub type GivenValues = BTreeMap<(String, String), GivenValue>;

/// The unit of a numeric key, derived from its name.
#[derive(Clone, Copy)]
enum Unit {
    Count,
    Bytes,
    /// A time unit of this many milliseconds.
    Time(u64),
}

impl GivenValue {
    /// The value in the type of its key.
    ///
    /// # Errors
    /// The key is unknown, or the value has the wrong type. The error omits the value, which may be a misplaced secret.
    pub fn typed(&self, section: &str, key: &str) -> Result<Value, Problem> {
        let problem = |rule: String| Problem::at(&format!("{section}.{key}"), self.source.clone(), rule);
        if let Some(rule) = section_error(section, true).or_else(|| key_error(section, key)) {
            return Err(problem(rule));
        }
        // TOML has no null, but `nan` and `inf` convert to it, and would look like an unset optional key.
        if self.readings.contains(&Value::Null) {
            return Err(problem("must not be nan or inf".to_owned()));
        }
        let check = |value: &Value| Raw::deserialize(&json!({ section: { key: value } })).map(drop);
        let unit = Unit::of(key);
        let converted =
            self.readings.iter().filter_map(Value::as_str).flat_map(|text| conversions(text, unit));
        if let Some(value) = self.readings.iter().cloned().chain(converted).find(|value| check(value).is_ok())
        {
            return Ok(value);
        }
        let takes = |value: Value| check(&value).is_ok();
        let largest = [u64::MAX, u32::MAX.into(), u16::MAX.into(), u8::MAX.into()]
            .into_iter()
            .find(|it| takes(json!(it)));
        Err(problem(match (largest, takes(json!("")), takes(json!([""]))) {
            (Some(largest), ..) => unit.rule(largest),
            (_, true, true) => "must be a string or a list of strings".to_owned(),
            (_, true, false) => "must be a quoted string".to_owned(),
            (_, false, true) => "must be a list of strings".to_owned(),
            _ if takes(json!(true)) => "must be true or false".to_owned(),
            _ => self
                .readings
                .iter()
                .filter_map(|value| check(value).err())
                .take(1)
                .map(|it| it.to_string())
                .collect(),
        }))
    }
}

/// The error for a top-level name, unless it is a known section. `is_table`: the name has keys under it.
pub fn section_error(name: &str, is_table: bool) -> Option<String> {
    match (DEFAULTS.get(name), section_of(name)) {
        (Some(_), _) if is_table => None,
        (Some(_), _) => Some(format!("must be a section: a line [{name}] with its keys below it")),
        (None, Some(section)) if !is_table => Some(format!("belongs in the section [{section}]")),
        (None, _) => Some(format!("unknown section; {}", suggestion(&DEFAULTS, name))),
    }
}

fn key_error(section: &str, key: &str) -> Option<String> {
    match (DEFAULTS[section].get(key), section_of(key)) {
        (Some(_), _) => None,
        (None, Some(other)) => Some(format!("unknown key; did you mean {other}.{key}?")),
        (None, None) => Some(format!("unknown key; {}", suggestion(&DEFAULTS[section], key))),
    }
}

fn section_of(key: &str) -> Option<&'static str> {
    let (section, _) = DEFAULTS.as_object()?.iter().find(|(_, keys)| keys.get(key).is_some())?;
    Some(section)
}

fn suggestion(known: &Value, word: &str) -> String {
    let names: Vec<&str> = known.as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
    let word = word.to_lowercase();
    let rated = names.iter().map(|name| (name, strsim::jaro_winkler(name, &word)));
    match rated.max_by(|(_, one), (_, other)| one.total_cmp(other)) {
        Some((name, likeness)) if likeness >= LIKENESS_MIN => format!("is it {name}?"),
        _ => format!("known are {}", names.join(", ")),
    }
}

/// The interpretations of a string as a number, a boolean or a list.
fn conversions(text: &str, unit: Unit) -> impl Iterator<Item = Value> + use<> {
    let flag = text.to_ascii_lowercase().parse().ok().map(Value::Bool);
    // Brackets that did not parse as a list are an error, unless they enclose an IPv6 address.
    let is_list = !text.starts_with('[') || text.contains("]:");
    let list = is_list.then(|| text.split(',').map(str::trim).filter(|it| !it.is_empty()).collect());
    [unit.number(text).map(Value::from), flag, list].into_iter().flatten()
}

impl Unit {
    fn of(key: &str) -> Self {
        let unit = key.split('_').find_map(|word| match word {
            "bytes" => Some(Self::Bytes),
            "ms" => Some(Self::Time(1)),
            "s" => Some(Self::Time(1000)),
            _ => None,
        });
        unit.unwrap_or(Self::Count)
    }

    /// Parses a number as the manual writes it: `65,536`, `16 MiB`, `30 s`.
    fn number(self, text: &str) -> Option<u64> {
        match self {
            Self::Count => amount::parse(text, &[], 1),
            Self::Bytes => amount::parse(text, &BYTE_UNITS, 1),
            Self::Time(milliseconds) => amount::parse(text, &TIME_UNITS, milliseconds),
        }
    }

    fn rule(self, largest: u64) -> String {
        let range = if largest == u64::MAX { "from 0".to_owned() } else { format!("from 0 to {largest}") };
        match self {
            Self::Count => format!("must be a whole number {range}"),
            Self::Bytes => {
                format!("must be a whole number of bytes {range}, or of KiB, MiB or GiB: \"16 MiB\"")
            }
            Self::Time(1) => {
                format!("must be a whole number of milliseconds {range}, or of s, min or h: \"2 s\"")
            }
            Self::Time(_) => format!("must be a whole number of seconds {range}, or of min or h: \"5 min\""),
        }
    }
}
