//! A one-pass scanner for JSON that does not allocate, and leaves strings and numbers as they are written.
//!
//! It accepts only *common* JSON, on which every mode of `serde_json` agrees: at most [`DEPTH_MAX`] levels, no lone
//! surrogate, and no number near the limits of a double. It reports no errors. For any other text it returns `None`,
//! and the caller asks `serde_json` whether the text is valid, and why not.

use std::borrow::Cow;

/// Maximum nesting depth, which bounds stack use.
pub(super) const DEPTH_MAX: usize = 64;
/// With at most this many digits before the point and in the exponent, a number is below 1e299.
const WHOLE_DIGITS_MAX: usize = 200;
const EXPONENT_DIGITS_MAX: usize = 2;

/// Whether a text is one value of common JSON.
pub fn is_common_json(text: &str) -> bool {
    let mut scanner = JsonScanner::new(text);
    scanner.skip_value().is_some() && scanner.peek().is_none()
}

/// The keys of an object with the text of their values, in the written order and with duplicates.
pub fn json_members(text: &str) -> Option<Vec<(Cow<'_, str>, &str)>> {
    let (mut scanner, mut members) = (JsonScanner::new(text), Vec::new());
    scanner.object(|scanner, key| {
        let start = scanner.position;
        scanner.skip_value()?;
        members.push((key.unescaped()?, &text[start..scanner.position]));
        Some(())
    })?;
    scanner.peek().is_none().then_some(members)
}

/// A string as it is written, with its quotes.
#[derive(Clone, Copy)]
pub(super) struct WrittenString<'a> {
    text: &'a str,
    has_escapes: bool,
}

impl<'a> WrittenString<'a> {
    pub fn unescaped(self) -> Option<Cow<'a, str>> {
        match self.has_escapes {
            true => serde_json::from_str(self.text).ok().map(Cow::Owned),
            false => Some(Cow::Borrowed(&self.text[1..self.text.len() - 1])),
        }
    }
}

/// A position in a text. After a method has returned `None`, the position means nothing.
pub(super) struct JsonScanner<'a> {
    text: &'a str,
    position: usize,
    depth: usize,
}

impl<'a> JsonScanner<'a> {
    pub fn new(text: &'a str) -> Self {
        Self { text, position: 0, depth: 0 }
    }

    /// Skips whitespace, and returns the next byte without consuming it.
    pub fn peek(&mut self) -> Option<u8> {
        loop {
            match self.current()? {
                b' ' | b'\t' | b'\n' | b'\r' => self.position += 1,
                byte => return Some(byte),
            }
        }
    }

    /// Reads an object. `value` gets each key, and must read that key's value.
    pub fn object(
        &mut self,
        mut value: impl FnMut(&mut Self, WrittenString<'a>) -> Option<()>,
    ) -> Option<()> {
        self.enclosed(b'{', b'}', |scanner| {
            let key = scanner.string()?;
            scanner.expect(b':')?;
            value(scanner, key)
        })
    }

    /// Reads a list. `item` must read one value.
    pub fn list(&mut self, item: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.enclosed(b'[', b']', item)
    }

    /// Reads a string, a number, `true`, `false` or `null`, and returns it as it is written.
    #[inline(always)]
    pub fn scalar(&mut self) -> Option<&'a str> {
        let (first, start) = (self.peek()?, self.position);
        match first {
            b'"' => return self.string().map(|string| string.text),
            b't' => self.literal(b"true")?,
            b'f' => self.literal(b"false")?,
            b'n' => self.literal(b"null")?,
            _ => self.number()?,
        }
        Some(&self.text[start..self.position])
    }

    #[inline(always)]
    fn skip_value(&mut self) -> Option<()> {
        match self.peek()? {
            b'{' | b'[' => self.skip_nested(),
            _ => self.scalar().map(drop),
        }
    }

    fn skip_nested(&mut self) -> Option<()> {
        match self.current()? {
            b'{' => self.object(|scanner, _| scanner.skip_value()),
            _ => self.list(Self::skip_value),
        }
    }

    fn enclosed(&mut self, open: u8, close: u8, mut item: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.expect(open)?;
        if self.depth == DEPTH_MAX {
            return None;
        }
        self.depth += 1;
        let mut has_item = self.peek()? != close;
        while has_item {
            item(self)?;
            has_item = self.expect(b',').is_some();
        }
        self.depth -= 1;
        self.expect(close)
    }

    // Inlined, because most strings are so short that a call costs as much as reading them.
    #[inline(always)]
    fn string(&mut self) -> Option<WrittenString<'a>> {
        self.expect(b'"')?;
        let start = self.position - 1;
        self.position += unescaped_length(self.rest());
        let has_escapes = !self.skip_if(|byte| byte == b'"');
        if has_escapes {
            self.escaped_rest()?;
        }
        Some(WrittenString { text: self.text.get(start..self.position)?, has_escapes })
    }

    /// Reads a string from its first backslash on.
    #[cold]
    fn escaped_rest(&mut self) -> Option<()> {
        loop {
            match self.take()? {
                b'"' => return Some(()),
                b'\\' => self.escape()?,
                _ => return None,
            }
            self.position += unescaped_length(self.rest());
        }
    }

    /// Reads what follows a backslash.
    fn escape(&mut self) -> Option<()> {
        let is_valid = match self.take()? {
            b'u' => match self.code_unit()? {
                0xD800..=0xDBFF => {
                    self.literal(b"\\u")?;
                    matches!(self.code_unit()?, 0xDC00..=0xDFFF)
                }
                unit => !matches!(unit, 0xDC00..=0xDFFF),
            },
            letter => matches!(letter, b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't'),
        };
        is_valid.then_some(())
    }

    fn code_unit(&mut self) -> Option<u32> {
        (0..4).try_fold(0, |unit: u32, _| Some(unit * 16 + char::from(self.take()?).to_digit(16)?))
    }

    fn number(&mut self) -> Option<()> {
        self.skip_if(|byte| byte == b'-');
        if !self.skip_if(|byte| byte == b'0') {
            self.digits(WHOLE_DIGITS_MAX)?;
        }
        if self.skip_if(|byte| byte == b'.') {
            self.digits(usize::MAX)?;
        }
        if self.skip_if(|byte| matches!(byte, b'e' | b'E')) {
            self.skip_if(|byte| matches!(byte, b'+' | b'-'));
            self.digits(EXPONENT_DIGITS_MAX)?;
        }
        Some(())
    }

    fn digits(&mut self, count_max: usize) -> Option<()> {
        let count = self.rest().iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.position += count;
        (1..=count_max).contains(&count).then_some(())
    }

    fn literal(&mut self, bytes: &[u8]) -> Option<()> {
        self.rest().starts_with(bytes).then(|| self.position += bytes.len())
    }

    /// Skips whitespace and then `byte`. Consumes no other byte.
    fn expect(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.position += 1)
    }

    fn skip_if(&mut self, fits: impl Fn(u8) -> bool) -> bool {
        let is_skipped = self.current().is_some_and(fits);
        self.position += usize::from(is_skipped);
        is_skipped
    }

    fn take(&mut self) -> Option<u8> {
        let byte = self.current()?;
        self.position += 1;
        Some(byte)
    }

    fn current(&self) -> Option<u8> {
        self.text.as_bytes().get(self.position).copied()
    }

    fn rest(&self) -> &'a [u8] {
        &self.text.as_bytes()[self.position..]
    }
}

/// The number of bytes before the first quote, backslash or control character. Tests eight bytes at a time.
#[inline]
pub(super) fn unescaped_length(bytes: &[u8]) -> usize {
    const EACH_BYTE: u64 = u64::from_le_bytes([1; 8]);
    // Sets the high bit of the first byte that is below `limit`, and of no earlier byte.
    let below = |word: u64, limit: u8| word.wrapping_sub(EACH_BYTE * u64::from(limit)) & !word;
    let equal = |word: u64, byte: u8| below(word ^ (EACH_BYTE * u64::from(byte)), 1);
    let (words, tail) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().map(|word| u64::from_le_bytes(*word)).enumerate() {
        let marks = (below(word, b' ') | equal(word, b'"') | equal(word, b'\\')) & (EACH_BYTE << 7);
        if marks != 0 {
            return index * 8 + marks.trailing_zeros() as usize / 8;
        }
    }
    words.len() * 8 + tail.iter().take_while(|byte| !matches!(**byte, 0..b' ' | b'"' | b'\\')).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Callers stay correct if the scanner declines a text, so only this test shows that it accepts what devices send.
    #[test]
    fn what_devices_send_is_common_json() {
        let deepest = "[".repeat(DEPTH_MAX) + &"]".repeat(DEPTH_MAX);
        for text in [
            "21.5",
            " {\"a\" : [ -0, 1.5e-07, 3E+10, true, false, null ],\r\n\t\"b\":{ }, \"c\":[ ]}\n",
            r#"{"\u0442":"\"\\\/\b\f\n\r\t \ud83d\ude00 температура"}"#,
            deepest.as_str(),
        ] {
            assert!(is_common_json(text), "{text}");
        }
        assert!(!is_common_json(&format!("[{deepest}]")));
    }

    #[test]
    fn members_keep_their_order_and_text() {
        let members = json_members(r#"{"b":{"c":[1]},"\u0061":1.0,"b":"x"} "#).unwrap();
        assert_eq!(members, [("b".into(), r#"{"c":[1]}"#), ("a".into(), "1.0"), ("b".into(), r#""x""#)]);
        assert_eq!([json_members("[]"), json_members("{}{}")], [None, None]);
    }

    #[test]
    fn every_special_byte_is_found_at_every_position() {
        for (byte, position) in (0..=u8::MAX).flat_map(|byte| (0..19).map(move |position| (byte, position))) {
            let mut bytes = [b'#'; 19];
            bytes[position] = byte;
            let is_special = byte < b' ' || byte == b'"' || byte == b'\\';
            assert_eq!(unescaped_length(&bytes), if is_special { position } else { bytes.len() });
        }
    }
}
