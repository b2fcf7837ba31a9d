//! Decodes a payload into the expression variable `json`, according to an output's `decode` setting.
//!
//! Reading order: [`error`]; [`json`], which finds numbers with [`words`]; [`cbor`]; [`protobuf`] with its [`schema`].
//! Libraries do the parsing. Every decoder charges a [`Budget`] and limits nesting.

mod cbor;
mod error;
mod json;
mod protobuf;
mod schema;
mod words;

use prost_reflect::MessageDescriptor;
use rookery_egress::error::InvalidKey;
use serde_json::Value as Json;

pub use self::error::Undecodable;
use crate::budget::Budget;
use crate::datum::Datum;

/// The encoding of payloads.
#[derive(Debug, Clone)]
pub enum PayloadDecoder {
    Json,
    /// JSON with the defects that firmware often has.
    LenientJson,
    Cbor,
    Protobuf(MessageDescriptor),
}

impl PayloadDecoder {
    /// Parses the `decode` setting.
    pub(crate) fn read(setting: &Json) -> Result<Self, InvalidKey> {
        let protobuf =
            setting.as_object().filter(|keys| keys.len() == 1).and_then(|keys| keys.get("protobuf"));
        match (setting.as_str(), protobuf) {
            (Some("json"), _) => Ok(Self::Json),
            (Some("lenient-json"), _) => Ok(Self::LenientJson),
            (Some("cbor"), _) => Ok(Self::Cbor),
            (_, Some(keys)) => schema::read(keys).map(Self::Protobuf),
            _ => Err(InvalidKey::new(
                "decode",
                "must be json, lenient-json, cbor or {protobuf: {descriptor: …, message: NAME}}",
            )),
        }
    }

    /// Whether a decoded payload can contain bytes.
    pub(crate) fn is_binary(&self) -> bool {
        matches!(self, Self::Cbor | Self::Protobuf(_))
    }

    /// The value of a payload.
    ///
    /// # Errors
    /// [`Undecodable`].
    pub fn decode(&self, payload: &[u8], budget: &Budget) -> Result<Datum, Undecodable> {
        budget.scan(payload.len())?;
        match self {
            Self::Json => json::decode(payload, budget),
            Self::LenientJson => json::decode_leniently(payload, budget),
            Self::Cbor => cbor::decode(payload, budget),
            Self::Protobuf(message) => protobuf::decode(message, payload, budget),
        }
    }
}

#[cfg(test)]
mod tests;
