//! Reads the fields of a protobuf message from a borrowed buffer, in the order in which prost writes them.
//!
//! The reader asks for each field by its number, and gets the default value unless that field comes next. Every method
//! returns `None` if the bytes are malformed, and [`Fields::finish`] does so if any field was not asked for.

const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const LENGTH_DELIMITED: u64 = 2;

/// The unread fields of a message.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn new(message: &'a [u8]) -> Self {
        Self(message)
    }

    /// Reads a message with a length prefix from the start of `bytes`. Also returns the size of both.
    pub(super) fn length_delimited(bytes: &'a [u8]) -> Option<(Self, usize)> {
        let mut rest = Self(bytes);
        let message = Self(rest.read_delimited()?);
        Some((message, bytes.len() - rest.0.len()))
    }

    /// Returns `value` if all fields have been read.
    pub(super) fn finish<T>(self, value: T) -> Option<T> {
        self.0.is_empty().then_some(value)
    }

    /// The number of the next field.
    pub(super) fn next_number(mut self) -> Option<u64> {
        self.read_varint().map(|key| key >> 3)
    }

    pub(super) fn has(self, number: u64) -> bool {
        self.next_number() == Some(number)
    }

    /// An integer, boolean or enumeration.
    pub(super) fn varint<T: TryFrom<u64>>(&mut self, number: u64) -> Option<T> {
        let value = if self.read_key(number, VARINT) { self.read_varint()? } else { 0 };
        T::try_from(value).ok()
    }

    pub(super) fn fixed(&mut self, number: u64) -> Option<u64> {
        if !self.read_key(number, FIXED_64) {
            return Some(0);
        }
        let (value, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u64::from_le_bytes(*value))
    }

    pub(super) fn bytes(&mut self, number: u64) -> Option<&'a [u8]> {
        if self.read_key(number, LENGTH_DELIMITED) { self.read_delimited() } else { Some(&[]) }
    }

    pub(super) fn text(&mut self, number: u64) -> Option<&'a str> {
        str::from_utf8(self.bytes(number)?).ok()
    }

    /// A message that must be present.
    pub(super) fn message(&mut self, number: u64) -> Option<Self> {
        if self.read_key(number, LENGTH_DELIMITED) { self.read_delimited().map(Self) } else { None }
    }

    /// Reads a field with `read` if that field is present.
    #[expect(
        clippy::option_option,
        reason = "the outer option reports malformed bytes, as in all other methods"
    )]
    pub(super) fn optional<T>(
        &mut self,
        number: u64,
        read: impl FnOnce(&mut Self, u64) -> Option<T>,
    ) -> Option<Option<T>> {
        if self.has(number) { read(self, number).map(Some) } else { Some(None) }
    }

    /// Reads each message of a repeated field with `read`.
    pub(super) fn repeated<T>(&mut self, number: u64, read: impl Fn(Self) -> Option<T>) -> Option<Vec<T>> {
        let mut list = Vec::new();
        while self.has(number) {
            list.push(read(self.message(number)?)?);
        }
        Some(list)
    }

    /// The bytes that were read since `earlier` was copied from this reader.
    pub(super) fn read_since(self, earlier: Self) -> &'a [u8] {
        &earlier.0[..earlier.0.len() - self.0.len()]
    }

    /// Skips a repeated field if its encoding equals `known`.
    pub(super) fn skip_if_equal(&mut self, number: u64, known: &[u8]) -> bool {
        let rest = self.0.strip_prefix(known).map(Self).filter(|rest| !rest.has(number));
        rest.map(|rest| *self = rest).is_some()
    }

    fn read_key(&mut self, number: u64, wire_type: u64) -> bool {
        let mut rest = *self;
        let is_next = rest.read_varint() == Some(number << 3 | wire_type);
        if is_next {
            *self = rest;
        }
        is_next
    }

    fn read_delimited(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.read_varint()?).ok()?;
        self.0.split_off(..length)
    }

    /// Reads at most 63 bits, which cannot overflow.
    fn read_varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for position in 0..9 {
            let byte = *self.0.split_off_first()?;
            value |= u64::from(byte & 0x7f) << (7 * position);
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }
}
