//! Reads and writes the JSON of twin documents.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;

use serde_json::value::RawValue;

use super::{TwinDocument, TwinError, TwinNode, TwinObject, TwinValue};
use crate::domain::json_scanner::{DEPTH_MAX, JsonScanner, unescaped_length};
use crate::domain::json_text;

impl<'a, T: Deref<Target = str> + From<Cow<'a, str>>> TwinObject<T> {
    pub(super) fn read(bytes: &'a [u8]) -> Result<Self, TwinError> {
        if bytes.ends_with(b"\0") {
            return Err(TwinError::TrailingNul);
        }
        let text = match str::from_utf8(bytes) {
            Ok(text) => text,
            // The parser says where the invalid byte is.
            Err(_) => serde_json::from_slice::<&RawValue>(bytes)?.get(),
        };
        let mut scanner = JsonScanner::new(text);
        let value = match TwinNode::scan(&mut scanner).filter(|_| scanner.peek().is_none()) {
            Some(value) => value,
            None => TwinNode::read_by_level(json_text::checked(text)?, 0)?,
        };
        match value {
            TwinNode::Object(document) => Ok(document),
            _ => Err(TwinError::NoObject),
        }
    }

    /// If a key is repeated, its last value counts.
    fn from_written_order(mut entries: Vec<(T, TwinNode<T>)>) -> Self {
        if !entries.is_sorted_by(|one, other| *one.0 < *other.0) {
            entries.reverse();
            entries.sort_by(|one, other| str::cmp(&one.0, &other.0));
            entries.dedup_by(|one, other| *one.0 == *other.0);
        }
        Self(entries)
    }
}

impl<'a, T: Deref<Target = str> + From<Cow<'a, str>>> TwinNode<T> {
    fn scan(scanner: &mut JsonScanner<'a>) -> Option<Self> {
        Some(match scanner.peek()? {
            b'{' => {
                let mut entries = Vec::new();
                scanner.object(|scanner, key| {
                    entries.push((T::from(key.unescaped()?), Self::scan(scanner)?));
                    Some(())
                })?;
                Self::Object(TwinObject::from_written_order(entries))
            }
            b'[' => {
                let mut items = Vec::new();
                scanner.list(|scanner| Self::scan(scanner).map(|item| items.push(item)))?;
                Self::List(items)
            }
            _ => Self::Scalar(T::from(Cow::Borrowed(scanner.scalar()?))),
        })
    }

    /// Reads what the scanner declines, or finds its error. Parses each byte once for each level of nesting.
    fn read_by_level(text: &'a str, depth: usize) -> Result<Self, TwinError> {
        let inner = |text: &'a str| Self::read_by_level(text, depth + 1);
        Ok(match text.as_bytes().first() {
            Some(b'{' | b'[') if depth >= DEPTH_MAX => return Err(TwinError::TooDeep),
            Some(b'{') => {
                let entries = json_text::members(text)?.into_iter();
                let entries = entries.map(|(key, value)| Ok((T::from(Cow::Owned(key)), inner(value)?)));
                Self::Object(TwinObject(entries.collect::<Result<_, TwinError>>()?))
            }
            Some(b'[') => {
                let items = json_text::items(text)?;
                Self::List(items.into_iter().map(inner).collect::<Result<_, _>>()?)
            }
            _ => Self::Scalar(T::from(Cow::Borrowed(text))),
        })
    }
}

impl TwinDocument {
    /// Parses a payload.
    ///
    /// # Errors
    /// [`TwinError`].
    pub fn parse(bytes: &[u8]) -> Result<Self, TwinError> {
        Self::read(bytes)
    }

    fn write(&self, json: &mut String) {
        json.push('{');
        for (place, (key, value)) in self.0.iter().enumerate() {
            if place > 0 {
                json.push(',');
            }
            if unescaped_length(key.as_bytes()) == key.len() {
                json.push('"');
                json.push_str(key);
                json.push('"');
            } else {
                json.push_str(&serde_json::Value::from(key.as_str()).to_string());
            }
            json.push(':');
            value.write(json);
        }
        json.push('}');
    }
}

impl TwinValue {
    fn write(&self, json: &mut String) {
        match self {
            Self::Object(document) => document.write(json),
            Self::Scalar(text) => json.push_str(text),
            Self::List(items) => {
                json.push('[');
                for (place, item) in items.iter().enumerate() {
                    if place > 0 {
                        json.push(',');
                    }
                    item.write(json);
                }
                json.push(']');
            }
        }
    }
}

/// JSON without spaces.
impl fmt::Display for TwinDocument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut json = String::new();
        self.write(&mut json);
        f.write_str(&json)
    }
}
