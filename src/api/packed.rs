//! Packs messages into `google.protobuf.Any`, for error details and operation payloads.

use prost::{Message, Name};
use prost_types::Any;

/// Packs a message with its type URL `type.googleapis.com/<full name>`, as Yandex clients expect it.
pub fn any<M: Message + Name>(message: &M) -> Any {
    Any { type_url: M::type_url(), value: message.encode_to_vec() }
}
