//! Finds the bounds of DER elements, to read one field of a certificate without parsing the others.

/// The lengths of the header and of the content of the DER element that `bytes` begin with.
pub(super) fn element(bytes: &[u8]) -> Option<(usize, usize)> {
    let first = usize::from(*bytes.get(1)?);
    let Some(count) = first.checked_sub(0x80) else { return Some((2, first)) };
    let mut digits = bytes.get(2..2 + count)?.iter();
    let length =
        digits.try_fold(0_usize, |length, byte| Some(length.checked_mul(256)? + usize::from(*byte)))?;
    Some((2 + count, length))
}
