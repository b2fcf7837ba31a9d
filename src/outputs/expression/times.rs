//! Functions that convert times. A time is an RFC 3339 string in UTC.

use jiff::civil::Time;
use jiff::fmt::strtime;
use jiff::fmt::temporal::{DateTimeParser, Pieces};
use jiff::tz::{Offset, TimeZone};
use rookery_engine::domain::timestamp::Timestamp;

use super::error::{Evaluated, NoValue};
use crate::budget::Budget;
use crate::datum::{Datum, EXACT_MAX};

/// The longest time, zone or format.
const ARGUMENT_BYTES_MAX: usize = 128;
/// The cost of printing a time, and of parsing one.
const PRINT_STEPS: usize = 16;
const PARSE_STEPS: usize = 100;

pub(super) fn from_unix(arguments: &[Datum], budget: &Budget) -> Evaluated {
    budget.step(PRINT_STEPS)?;
    let time = arguments.first().and_then(nanoseconds).and_then(|count| u64::try_from(count).ok());
    let time = time.ok_or_else(|| NoValue::failed("needs seconds since 1970, up to the year 2554"))?;
    Ok(Datum::text(&Timestamp::from_nanoseconds(time).rfc3339(), budget)?)
}

pub(super) fn to_unix(arguments: &[Datum], budget: &Budget) -> Evaluated {
    Ok(Datum::Double(parse(arguments, budget)?.as_microsecond() as f64 / 1e6))
}

fn nanoseconds(seconds: &Datum) -> Option<i128> {
    if let Some(seconds) = seconds.as_integer() {
        return Some(seconds * 1_000_000_000);
    }
    // At today's times a double resolves only microseconds.
    let seconds = seconds.as_double().filter(|seconds| seconds.abs() < EXACT_MAX)?;
    Some((seconds * 1e6).round() as i128 * 1000)
}

/// Reads `UTC+8` or `GMT-05:30` with the sign of an offset. The library would read a POSIX zone, with the other sign.
fn offset_from_utc(name: &str) -> Option<Offset> {
    let (base, rest) = name.trim_end().split_at_checked(3)?;
    let (sign, digits) = rest.trim_start().split_at_checked(1)?;
    let is_offset = ["UTC", "GMT"].iter().any(|it| it.eq_ignore_ascii_case(base))
        && ["+", "-"].contains(&sign)
        && digits.bytes().all(|it| it.is_ascii_digit() || it == b':');
    if !is_offset {
        return None;
    }
    let padding = if digits.split(':').next()?.len() % 2 == 1 { "0" } else { "" };
    let zone = DateTimeParser::new().parse_time_zone(format!("{sign}{padding}{digits}")).ok()?;
    Some(zone.to_offset(jiff::Timestamp::UNIX_EPOCH))
}

/// The offset of a zone that is written like an offset but has the opposite sign, such as `Etc/GMT+8` or `CET+1`. A
/// POSIX zone with a minus sign, such as `CST-8`, is how firmware usually names its zone.
pub(super) fn reversed_offset(name: &str) -> Option<Offset> {
    let (base, digits) = name.split_once(['+', '-'])?;
    let is_abbreviation = !base.is_empty() && base.bytes().all(|it| it.is_ascii_alphabetic());
    let is_reversed = (base.eq_ignore_ascii_case("Etc/GMT") || is_abbreviation && name.contains('+'))
        && digits.bytes().all(|it| it.is_ascii_digit() || it == b':')
        && offset_from_utc(name).is_none();
    let zone = is_reversed.then(|| zone(name).ok())??;
    Some(zone.to_offset(jiff::Timestamp::UNIX_EPOCH)).filter(|it| it.seconds() != 0)
}

pub(super) fn zone(name: &str) -> Result<TimeZone, NoValue> {
    if let Some(offset) = offset_from_utc(name) {
        return Ok(TimeZone::fixed(offset));
    }
    DateTimeParser::new().parse_time_zone(name).map_err(|_| {
        NoValue::failed(format_args!(
            "unknown time zone {name:?}; use a name such as Europe/Berlin, or +02:00"
        ))
    })
}

pub(super) fn parse_time(arguments: &[Datum], budget: &Budget) -> Evaluated {
    Ok(Datum::text(&parse(arguments, budget)?.to_string(), budget)?)
}

/// The arguments are the time, and optionally a zone and a format. The time's own offset or zone comes first.
pub(super) fn parse(arguments: &[Datum], budget: &Budget) -> Result<jiff::Timestamp, NoValue> {
    budget.step(PARSE_STEPS)?;
    if arguments.iter().any(|argument| argument.byte_length() > ARGUMENT_BYTES_MAX) {
        return Err(NoValue::failed(format_args!(
            "an argument must have at most {ARGUMENT_BYTES_MAX} bytes"
        )));
    }
    let (local, offset, own_zone) = match arguments {
        [Datum::Text(text)] | [Datum::Text(text), Datum::Text(_)] => {
            let pieces = Pieces::parse(text.as_str()).map_err(NoValue::failed)?;
            let offset = pieces.to_numeric_offset();
            let own_zone =
                if offset.is_none() { pieces.to_time_zone().map_err(NoValue::failed)? } else { None };
            (pieces.date().to_datetime(pieces.time().unwrap_or(Time::MIN)), offset, own_zone)
        }
        [Datum::Text(text), Datum::Text(_), Datum::Text(format)] => {
            let fields = strtime::parse(format.as_str(), text.as_str()).map_err(NoValue::failed)?;
            if let Some(time) = fields.timestamp() {
                return Ok(time);
            }
            let local = fields.to_datetime().map_err(NoValue::failed)?;
            // The library would read `26` as the year 0026.
            if (0..100).contains(&local.year()) && !text.contains(&format!("{:04}", local.year())) {
                return Err(NoValue::failed("%Y needs four digits; use %y for a year with two"));
            }
            // `%Q` also matches an abbreviation such as `CEST`, which leaves the zone to the argument.
            let is_name = |name: &&str| name.contains('/') || zone(name).is_ok();
            let own_name = fields.iana_time_zone().filter(|_| fields.offset().is_none()).filter(is_name);
            (local, fields.offset(), own_name.map(zone).transpose()?)
        }
        _ => return Err(NoValue::wrong_types(arguments)),
    };
    if let Some(zone) = own_zone {
        return zone.to_timestamp(local).map_err(NoValue::failed);
    }
    match (offset, arguments.get(1).and_then(Datum::as_text)) {
        (Some(offset), _) => offset.to_timestamp(local).map_err(NoValue::failed),
        (None, Some(name)) => zone(name)?.to_timestamp(local).map_err(NoValue::failed),
        (None, None) => {
            Err(NoValue::failed("the time has no UTC offset; pass its zone as the second argument"))
        }
    }
}
