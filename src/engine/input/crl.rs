//! Extracts the certificate revocation lists (CRLs) from a PEM or DER file.

use super::{pem, text};

/// The maximum size of a CRL file.
pub const CRL_FILE_BYTES_MAX: usize = 3 * 1024 * 1024;

const LABEL: &str = "X509 CRL";

/// Why a file has no usable CRLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CrlFileError {
    #[error("must have at most 3 MiB; a list is a quarter smaller as DER than as PEM")]
    TooLarge,
    #[error("must be a whole CRL in DER format, or have a PEM section X509 CRL")]
    NoList,
    #[error("must have whole PEM sections X509 CRL (section {0} is cut off or damaged)")]
    Damaged(usize),
    #[error("must not mix DER and PEM; convert each DER list with `openssl crl -inform DER`")]
    Mixed,
}

/// The lists of a file, each as DER. Other PEM sections, such as the CA's key, are dropped.
///
/// # Errors
/// [`CrlFileError`]. One damaged list fails the file, because skipping the list would skip its revocations.
pub fn lists(content: &[u8]) -> Result<Vec<Vec<u8>>, CrlFileError> {
    if content.len() > CRL_FILE_BYTES_MAX {
        return Err(CrlFileError::TooLarge);
    }
    let lists = match pem::signed_objects(content) {
        Some(lists) => lists,
        None => {
            // A comment may be in any encoding.
            let decoded = text::decode(content)
                .unwrap_or_else(|_| String::from_utf8_lossy(content).into_owned().into());
            let sections = pem::sections(&decoded).filter(|section| section.label == LABEL).zip(1..);
            let decode = |(section, number): (pem::Section<'_>, usize)| {
                section.decode().filter(|der| pem::is_signed_object(der)).ok_or(CrlFileError::Damaged(number))
            };
            let lists: Vec<_> = sections.map(decode).collect::<Result<_, _>>()?;
            if !lists.is_empty() && pem::has_der_header(content) {
                return Err(CrlFileError::Mixed);
            }
            lists
        }
    };
    if lists.is_empty() { Err(CrlFileError::NoList) } else { Ok(lists) }
}
