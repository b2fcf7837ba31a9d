//! Hex encoding for digests and random bytes.

const DIGITS: &[u8; 16] = b"0123456789abcdef";

/// Two lower-case hexadecimal digits for each byte.
pub fn encode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(2 * bytes.len());
    let halves = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    text.extend(halves.map(|half| char::from(DIGITS[usize::from(half)])));
    text
}

/// Reads the output of [`encode`] for exactly `N` bytes.
pub fn decode<const N: usize>(text: &str) -> Option<[u8; N]> {
    let is_lower_case = !text.bytes().any(|digit| digit.is_ascii_uppercase());
    decode_any(text).filter(|_| is_lower_case)?.try_into().ok()
}

/// Reads any number of bytes, in either letter case.
pub fn decode_any(text: &str) -> Option<Vec<u8>> {
    let half = |digit: &u8| char::from(*digit).to_digit(16);
    text.as_bytes().chunks(2).map(|pair| Some((half(&pair[0])? << 4 | half(pair.get(1)?)?) as u8)).collect()
}
