//! Protocol Buffers. Fields keep the names of the `.proto` file, and 64-bit integers stay numbers.

use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _, Syntax, Value,
};

use super::error::{Undecodable, check_depth};
use super::json::utf8_or_latin1;
use crate::budget::Budget;
use crate::datum::{Datum, DatumKey};

const ENCODING: &str = "the expected protobuf message";
/// Upper bounds of what the library allocates for a message, for a field, and for one item of a packed field.
const MESSAGE_BYTES: usize = 1024;
const FIELD_BYTES: usize = 8 * size_of::<Value>();
const PACKED_ITEM_BYTES: usize = 2 * size_of::<Value>();
/// The cost of looking at one field of the schema.
const FIELD_STEPS: usize = 8;

fn malformed(reason: impl std::fmt::Display) -> Undecodable {
    Undecodable::malformed(ENCODING, reason)
}

pub(super) fn decode(
    schema: &MessageDescriptor,
    payload: &[u8],
    budget: &Budget,
) -> Result<Datum, Undecodable> {
    budget.allocate(payload.len())?;
    charge_message(Some(schema), &mut { payload }, 0, budget)?;
    let decoded = match DynamicMessage::decode(schema.clone(), payload) {
        // Proto2 does not require valid UTF-8 in strings, but the library does.
        Err(_) if schema.parent_file().syntax() == Syntax::Proto2 => {
            let repaired = with_utf8_strings(Some(schema), &mut { payload }, budget)?;
            DynamicMessage::decode(schema.clone(), repaired.as_slice())
        }
        result => result,
    };
    message(&decoded.map_err(malformed)?, budget)
}

/// Copies a message or group, and converts Latin-1 in its strings. [`charge_message`] has limited the nesting.
fn with_utf8_strings(
    schema: Option<&MessageDescriptor>,
    input: &mut &[u8],
    budget: &Budget,
) -> Result<Vec<u8>, Undecodable> {
    let mut output = Vec::new();
    while !input.is_empty() {
        let (number, wire_type) = decode_key(input).map_err(malformed)?;
        encode_key(number, wire_type, &mut output);
        let kind =
            schema.and_then(|schema| schema.get_field(number)).map_or(Kind::Bytes, |field| field.kind());
        match wire_type {
            WireType::Varint => encode_varint(decode_varint(input).map_err(malformed)?, &mut output),
            WireType::ThirtyTwoBit => output.extend_from_slice(take(input, 4)?),
            WireType::SixtyFourBit => output.extend_from_slice(take(input, 8)?),
            WireType::StartGroup => output.extend(with_utf8_strings(kind.as_message(), input, budget)?),
            WireType::EndGroup => break,
            WireType::LengthDelimited => {
                let length = decode_varint(input).map_err(malformed)?;
                let mut content = take(input, length)?;
                let content = match kind {
                    Kind::Message(nested) => with_utf8_strings(Some(&nested), &mut content, budget)?,
                    Kind::String => utf8_or_latin1(content).into_bytes(),
                    _ => content.to_vec(),
                };
                budget.allocate(content.capacity())?;
                encode_varint(content.len() as u64, &mut output);
                output.extend(content);
            }
        }
    }
    budget.allocate(output.capacity())?;
    Ok(output)
}

/// Charges in advance for the library's tree, which can be hundreds of times as large as the payload. Reads to the end
/// of `input`, or of the group. `schema` is `None` for an unknown group.
fn charge_message(
    schema: Option<&MessageDescriptor>,
    input: &mut &[u8],
    depth: usize,
    budget: &Budget,
) -> Result<(), Undecodable> {
    check_depth(ENCODING, depth)?;
    budget.allocate(MESSAGE_BYTES)?;
    while !input.is_empty() {
        let (number, wire_type) = decode_key(input).map_err(malformed)?;
        let field = schema.and_then(|schema| schema.get_field(number));
        // Setting one field of a oneof clears all the others.
        let alternatives = field.as_ref().and_then(FieldDescriptor::containing_oneof);
        budget.step(FIELD_STEPS * alternatives.map_or(1, |oneof| oneof.fields().len()))?;
        budget.allocate(FIELD_BYTES)?;
        let kind = field.map_or(Kind::Bytes, |field| field.kind());
        match wire_type {
            WireType::Varint => decode_varint(input).map(drop).map_err(malformed)?,
            WireType::ThirtyTwoBit => take(input, 4).map(drop)?,
            WireType::SixtyFourBit => take(input, 8).map(drop)?,
            WireType::StartGroup => charge_message(kind.as_message(), input, depth + 1, budget)?,
            WireType::EndGroup => break,
            WireType::LengthDelimited => {
                let length = decode_varint(input).map_err(malformed)?;
                let mut content = take(input, length)?;
                match kind {
                    Kind::Message(nested) => charge_message(Some(&nested), &mut content, depth + 1, budget)?,
                    Kind::String | Kind::Bytes => {}
                    _ => budget.allocate(content.len() * PACKED_ITEM_BYTES)?,
                }
            }
        }
    }
    Ok(())
}

fn take<'a>(input: &mut &'a [u8], length: u64) -> Result<&'a [u8], Undecodable> {
    let taken = usize::try_from(length).ok().and_then(|length| input.split_off(..length));
    taken.ok_or_else(|| malformed("a field is truncated"))
}

/// Proto3 does not transmit a zero, so a field without presence is always in the result.
fn message(decoded: &DynamicMessage, budget: &Budget) -> Result<Datum, Undecodable> {
    let schema = decoded.descriptor();
    budget.step(FIELD_STEPS * schema.fields().len())?;
    let present = schema.fields().filter(|field| !field.supports_presence() || decoded.has_field(field));
    let entries = present.map(|field| {
        let content = value(&decoded.get_field(&field), &field.kind(), budget)?;
        Ok::<_, Undecodable>((DatumKey::new(field.name(), budget)?, content))
    });
    let fields = Datum::map(entries, budget)?;
    match schema.full_name().strip_prefix("google.protobuf.") {
        Some("Timestamp") => {
            let time = timestamp(&fields).ok_or_else(|| malformed("a timestamp is out of range"))?;
            Ok(Datum::text(&time.to_string(), budget)?)
        }
        Some(
            "Struct" | "Value" | "ListValue" | "BoolValue" | "BytesValue" | "StringValue" | "DoubleValue"
            | "FloatValue" | "Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value",
        ) => Ok(only_field(&fields)),
        _ => Ok(fields),
    }
}

fn timestamp(fields: &Datum) -> Option<jiff::Timestamp> {
    let part = |name| fields.field(name)?.as_integer();
    jiff::Timestamp::new(part("seconds")?.try_into().ok()?, part("nanos")?.try_into().ok()?).ok()
}

fn only_field(fields: &Datum) -> Datum {
    match fields {
        Datum::Map(entries) if !entries.is_empty() => entries[0].1.clone(),
        _ => Datum::Null,
    }
}

fn value(decoded: &Value, kind: &Kind, budget: &Budget) -> Result<Datum, Undecodable> {
    Ok(match decoded {
        Value::Bool(flag) => Datum::Bool(*flag),
        Value::I32(number) => Datum::Int((*number).into()),
        Value::I64(number) => Datum::Int(*number),
        Value::U32(number) => Datum::Int((*number).into()),
        Value::U64(number) => Datum::unsigned(*number),
        Value::F32(number) => Datum::single_precision(*number),
        Value::F64(number) => Datum::finite(*number),
        Value::String(text) => Datum::text(text, budget)?,
        Value::Bytes(bytes) => Datum::bytes(bytes, budget)?,
        Value::EnumNumber(number) => match kind.as_enum().and_then(|names| names.get_value(*number)) {
            Some(known) if known.full_name() == "google.protobuf.NULL_VALUE" => Datum::Null,
            Some(known) => Datum::text(known.name(), budget)?,
            None => Datum::Int((*number).into()),
        },
        Value::Message(nested) => message(nested, budget)?,
        Value::List(items) => Datum::list(items.iter().map(|item| value(item, kind, budget)), budget)?,
        Value::Map(entries) => {
            let kind = kind.as_message().map_or(Kind::Bytes, |entry| entry.map_entry_value_field().kind());
            // The order of a hash map must not decide which error is reported.
            let mut entries: Vec<_> = entries.iter().collect();
            entries.sort_unstable_by_key(|(key, _)| *key);
            let entries = entries.into_iter().map(|(key, item)| {
                Ok::<_, Undecodable>((DatumKey::new(&key_text(key), budget)?, value(item, &kind, budget)?))
            });
            Datum::map(entries, budget)?
        }
    })
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(flag) => flag.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}
