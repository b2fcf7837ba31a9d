//! Parses and formats human-readable numbers, such as `65,536`, `16 MiB` and `30s`.

/// Size units. `MB` is omitted because it can mean either 1000² or 1024² bytes.
pub const BYTE_UNITS: [(&str, u64); 9] = [
    ("B", 1),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
];

/// Time units for session and message expiry, with their length in seconds.
pub const TIME_UNITS: [(&str, u64); 5] = [("s", 1), ("m", 60), ("min", 60), ("h", 3600), ("d", 86_400)];

/// The interval that means "never expires", as in MQTT 5.
pub const FOREVER_S: u32 = u32::MAX;

/// The keyword for no limit.
pub const UNLIMITED: &str = "unlimited";

/// The keyword for a queue limit that the server chooses.
pub const AUTO: &str = "auto";

/// Parses a number with an optional case-insensitive suffix from `units`, and converts it to a whole number of `own`.
/// `own` is the size of the result's unit, on the same scale as `units`, and is also the default unit.
pub fn parse(text: &str, units: &[(&str, u64)], own: u64) -> Option<u64> {
    let text = text.trim();
    let (digits, word) =
        text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != ',').unwrap_or(text.len()));
    // Accept commas only as thousands separators, because `1,5` means 1.5 in many locales.
    if digits.starts_with(',') || digits.split(',').skip(1).any(|group| group.len() != 3) {
        return None;
    }
    let number: u64 = digits.replace(',', "").parse().ok()?;
    if word.is_empty() {
        return Some(number);
    }
    let (_, factor) = units.iter().find(|(name, _)| name.eq_ignore_ascii_case(word.trim_start()))?;
    number.checked_mul(*factor).filter(|all| all.is_multiple_of(own)).map(|all| all / own)
}

/// Formats a number in the largest unit that divides it exactly. Among equal units, the first is used.
pub fn text(number: u64, units: &[(&str, u64)]) -> String {
    let fitting = units.iter().rev().filter(|(_, factor)| number > 0 && number.is_multiple_of(*factor));
    match fitting.max_by_key(|(_, factor)| *factor) {
        Some((unit, factor)) => format!("{}{unit}", number / factor),
        None => number.to_string(),
    }
}

/// Formats a duration in [`TIME_UNITS`], or as `unlimited`.
pub fn time_text(seconds: u32) -> String {
    if seconds == FOREVER_S { UNLIMITED.to_owned() } else { text(seconds.into(), &TIME_UNITS) }
}

/// A size with one decimal in the largest unit that fits: `1.5 MiB`.
pub fn rounded_bytes(bytes: u64) -> String {
    let fitting = BYTE_UNITS.iter().rfind(|(unit, factor)| unit.ends_with("iB") && bytes >= *factor);
    match fitting {
        Some((unit, factor)) => format!("{:.1} {unit}", bytes as f64 / *factor as f64),
        None => format!("{bytes} B"),
    }
}
