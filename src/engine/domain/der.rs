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

/// Splits `bytes` after their first DER element.
pub(super) fn first_element(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (header, length) = element(bytes)?;
    bytes.split_at_checked(header.checked_add(length)?)
}

/// The rest of a certificate from the signature algorithm on, which the issuer, the validity and the subject follow.
pub(super) fn fields_from_algorithm(der: &[u8]) -> Option<&[u8]> {
    /// The tag of the version field, which version 1 certificates omit.
    const VERSION_TAG: u8 = 0xa0;
    let signed = der.get(element(der)?.0..)?;
    let mut fields = signed.get(element(signed)?.0..)?;
    if fields.first() == Some(&VERSION_TAG) {
        fields = first_element(fields)?.1;
    }
    let (_serial_number, rest) = first_element(fields)?;
    Some(rest)
}
