//! Prepares uploaded credentials for the catalog: parses certificates, and validates and hashes passwords.

use std::sync::Arc;

use rookery_engine::domain::catalog::{NewCertificate, NewPassword};
use rookery_engine::domain::credential::{Fingerprint, check_password};
use rookery_engine::domain::id::PasswordId;
use rookery_engine::verify::certificate::parse_pem;
use rookery_engine::verify::hash::fast_hash;
use rookery_engine::verify::password::PasswordVerifier;
use zeroize::Zeroizing;

use super::error::ApiError;
use super::validate::FieldViolation;

/// Maximum certificates per create request. The catalog's per-entity limit is usually lower (U-D8).
pub const CERTIFICATES_PER_REQUEST_MAX: usize = 100;

/// Parses PEM text, whose leaf certificate is the identity (U-A4, U-P10). Text with only certificates is kept
/// unchanged if the leaf comes first. Any other content is stripped, so that no private key is stored.
///
/// # Errors
/// A violation of `field` if the text is empty, too long or holds no certificate.
pub fn read_certificate(field: &str, certificate_data: &str) -> Result<NewCertificate, FieldViolation> {
    if certificate_data.is_empty() {
        return Err(FieldViolation::new(field, "must not be empty"));
    }
    let (parsed, text) = parse_pem(certificate_data).map_err(|error| FieldViolation::new(field, error))?;
    Ok(NewCertificate {
        digest: parsed.sha256,
        fingerprint: Fingerprint::from_sha1(&parsed.sha1),
        certificate_data: Arc::from(text),
    })
}

/// Reads the certificates of a create request.
///
/// # Errors
/// A violation that names the first invalid certificate.
pub fn read_certificates<'a>(
    texts: impl ExactSizeIterator<Item = &'a str>,
) -> Result<Vec<NewCertificate>, FieldViolation> {
    if texts.len() > CERTIFICATES_PER_REQUEST_MAX {
        let rule = format!("must have at most {CERTIFICATES_PER_REQUEST_MAX} entries (got {})", texts.len());
        return Err(FieldViolation::new("certificates", rule));
    }
    texts
        .enumerate()
        .map(|(index, text)| read_certificate(&format!("certificates[{index}].certificate_data"), text))
        .collect()
}

/// Checks a new password (U-A6) and hashes it. With `prefers_fast_hash`, a password that has the form of a generated
/// one gets a fast hash. All other passwords get Argon2id.
///
/// # Errors
/// A violation of `password`, or the refusal of an overloaded or closing hash pool.
pub async fn hash_password(
    verifier: &Arc<PasswordVerifier>,
    id: PasswordId,
    password: String,
    prefers_fast_hash: bool,
) -> Result<NewPassword, ApiError> {
    let password = Zeroizing::new(password);
    check_password(&password).map_err(|error| FieldViolation::new("password", error))?;
    let hash = match prefers_fast_hash.then(|| fast_hash(&password)).flatten() {
        Some(hash) => hash,
        None => verifier.hash(password).await?,
    };
    Ok(NewPassword { id, hash: Arc::from(hash) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_certificates_are_kept_from_pem_text() {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("certificate");
        let pem = made.cert.pem();
        let alone = format!("\r\n{pem}\n\n");
        let with_key = format!("Bag Attributes\r\n{pem}{}", made.signing_key.serialize_pem());
        for (text, kept) in [(&alone, &alone), (&with_key, &pem)] {
            let read = read_certificate("certificate_data", text).expect("good certificate");
            assert_eq!(&*read.certificate_data, kept);
            assert_eq!(read.fingerprint.to_string().len(), 40);
        }
    }

    #[test]
    fn invalid_certificates_are_reported_by_index() {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("certificate");
        let violation = read_certificates([made.cert.pem().as_str(), "x"].into_iter()).expect_err("bad text");
        assert_eq!(violation.field, "certificates[1].certificate_data");
        let violation = read_certificate("certificate_data", "").expect_err("empty text");
        assert_eq!(violation.to_string(), "certificate_data: must not be empty");
    }
}
