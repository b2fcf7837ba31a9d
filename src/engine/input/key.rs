//! Reads certificates and private keys as PEM or DER, and recognizes other formats to give a helpful error.

use thiserror::Error;
use x509_parser::asn1_rs::Tag;
use zeroize::Zeroizing;

use super::pem::{self, PemError};
use super::text::{self, NotText};

/// Why a file has no certificate, or no key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum KeyFileError {
    /// Neither PEM nor a binary form.
    #[error(transparent)]
    Text(#[from] NotText),
    /// PEM without a certificate.
    #[error(transparent)]
    Certificate(#[from] PemError),
    /// One of several certificates cannot be read.
    #[error("must hold whole certificates (one of them is cut off or damaged)")]
    DamagedChain,
    /// A DER certificate is followed by something else, or follows PEM.
    #[error(
        "must not mix DER with other content; convert each DER certificate with `openssl x509 -inform DER`"
    )]
    Mixed,
    #[error(
        "is PKCS#12 (.p12, .pfx); `openssl pkcs12 -in FILE -clcerts -nokeys` takes the certificate out of it, `openssl pkcs12 -in FILE -nocerts -nodes` the key"
    )]
    Pkcs12,
    #[error(
        "is PKCS#7 (.p7b, .p7c); `openssl pkcs7 -inform DER -in FILE -print_certs` takes the certificates out of it"
    )]
    Pkcs7,
    /// A key where a certificate should be.
    #[error("must hold a certificate (it is a private key)")]
    KeyOnly,
    #[error("must hold a private key: a PEM section PRIVATE KEY, RSA PRIVATE KEY or EC PRIVATE KEY (found {})", if *.has_certificate { "a certificate" } else { "none" })]
    NoKey {
        /// Whether the file contains a certificate instead.
        has_certificate: bool,
    },
    /// The key is password-protected.
    #[error(
        "is an encrypted private key; `openssl pkey -in FILE -out NEW_FILE` asks for its password and decrypts it"
    )]
    EncryptedKey,
    #[error("is a private key in the form of OpenSSH; `ssh-keygen -p -m PEM -f FILE` changes it to PEM")]
    SshKey,
    /// The key is truncated.
    #[error("must hold a whole private key (its PEM section has no end)")]
    DamagedKey,
}

/// Returns the content of a certificate file as PEM. DER is converted, and text is not filtered.
///
/// # Errors
/// [`KeyFileError`] that names the format, if it is neither PEM nor a DER certificate.
pub fn certificates(content: &[u8]) -> Result<Zeroizing<String>, KeyFileError> {
    match form(content) {
        Some(BinaryFormat::Certificate) => {
            let ders = pem::signed_objects(content).ok_or(KeyFileError::Mixed)?;
            Ok(Zeroizing::new(ders.iter().map(|der| pem::encode(pem::CERTIFICATE, der)).collect()))
        }
        Some(BinaryFormat::PrivateKey(_) | BinaryFormat::EncryptedKey) => Err(KeyFileError::KeyOnly),
        Some(BinaryFormat::Pkcs12) => Err(KeyFileError::Pkcs12),
        Some(BinaryFormat::Pkcs7) => Err(KeyFileError::Pkcs7),
        None => lines(content).map_err(|error| {
            let has_section = content.array_windows().any(|it| it == b"-----BEGIN ");
            if has_section && pem::has_der_header(content) { KeyFileError::Mixed } else { error }
        }),
    }
}

/// Extracts only the certificates of a file, as normalized PEM.
///
/// # Errors
/// [`KeyFileError`], even if only one of several certificates is unreadable.
pub fn chain(content: &[u8]) -> Result<String, KeyFileError> {
    let text = certificates(content)?;
    let found = pem::certificates(&text)?;
    match found.is_complete {
        true => Ok(found.ders.iter().map(|der| pem::encode(pem::CERTIFICATE, der)).collect()),
        false => Err(KeyFileError::DamagedChain),
    }
}

/// The first private key of a file as PEM, without anything else.
///
/// # Errors
/// [`KeyFileError`] that names what the file is instead.
pub fn private_key(content: &[u8]) -> Result<Zeroizing<String>, KeyFileError> {
    match form(content) {
        Some(BinaryFormat::PrivateKey(label)) => return Ok(Zeroizing::new(pem::encode(label, content))),
        Some(BinaryFormat::EncryptedKey) => return Err(KeyFileError::EncryptedKey),
        Some(BinaryFormat::Certificate) => return Err(KeyFileError::NoKey { has_certificate: true }),
        Some(BinaryFormat::Pkcs12) => return Err(KeyFileError::Pkcs12),
        Some(BinaryFormat::Pkcs7) => return Err(KeyFileError::Pkcs7),
        None => {}
    }
    let text = lines(content)?;
    let mut has_certificate = false;
    for section in pem::sections(&text) {
        has_certificate |= section.label == pem::CERTIFICATE;
        match section.label {
            "ENCRYPTED PRIVATE KEY" => return Err(KeyFileError::EncryptedKey),
            "OPENSSH PRIVATE KEY" => return Err(KeyFileError::SshKey),
            label if label.ends_with("PRIVATE KEY") => {
                let body = section.body.ok_or(KeyFileError::DamagedKey)?;
                // Legacy PEM encryption is declared in a header inside the section.
                return match body.contains("ENCRYPTED") {
                    true => Err(KeyFileError::EncryptedKey),
                    false => Ok(Zeroizing::new(format!("{}\n", &text[section.place]))),
                };
            }
            _ => {}
        }
    }
    Err(KeyFileError::NoKey { has_certificate })
}

/// Decodes text, and restores line breaks that were escaped as `\n` in JSON or an environment variable.
fn lines(content: &[u8]) -> Result<Zeroizing<String>, KeyFileError> {
    let text = text::decode(content)?;
    match text.trim_end().contains('\n') || !text.contains("\\n") {
        true => Ok(text),
        false => Ok(Zeroizing::new(text.replace("\\r", "").replace("\\n", "\n"))),
    }
}

/// The recognized binary formats.
enum BinaryFormat {
    Certificate,
    /// Holds the corresponding PEM label.
    PrivateKey(&'static str),
    EncryptedKey,
    Pkcs12,
    Pkcs7,
}

fn form(content: &[u8]) -> Option<BinaryFormat> {
    /// Every PKCS#12 file has INTEGER 3 (the version) and a SEQUENCE tag after its variable-size outer length.
    const PKCS12: &[u8] = &[2, 1, 3, 0x30];
    const SEQUENCE: u8 = 0x30;

    if content.first() != Some(&SEQUENCE) {
        return None;
    }
    let start = &content[..content.len().min(10)];
    if start.windows(PKCS12.len()).any(|window| window == PKCS12) {
        return Some(BinaryFormat::Pkcs12);
    }
    let (_, inside, _) = pem::element(content)?;
    let (first, _, rest) = pem::element(inside)?;
    let (second, _, rest) = pem::element(rest)?;
    match (first, second) {
        (Tag::Sequence, Tag::Sequence) if !rest.is_empty() => Some(BinaryFormat::Certificate),
        (Tag::Sequence, Tag::OctetString) => Some(BinaryFormat::EncryptedKey),
        (Tag::Integer, Tag::Sequence) => Some(BinaryFormat::PrivateKey("PRIVATE KEY")),
        (Tag::Integer, Tag::Integer) => Some(BinaryFormat::PrivateKey("RSA PRIVATE KEY")),
        (Tag::Integer, Tag::OctetString) => Some(BinaryFormat::PrivateKey("EC PRIVATE KEY")),
        (Tag::Oid, _) => Some(BinaryFormat::Pkcs7),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made() -> (String, Vec<u8>, String, Vec<u8>) {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let key = &made.signing_key;
        (made.cert.pem(), made.cert.der().to_vec(), key.serialize_pem(), key.serialize_der())
    }

    #[test]
    fn a_certificate_is_read_in_every_form() {
        let (pem, der, key, _) = made();
        let pem = pem.replace("\r\n", "\n");
        let utf_16: Vec<u8> = format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let on_one_line = pem.replace('\n', "\\n");
        for content in
            [pem.as_bytes(), &der, &utf_16, on_one_line.as_bytes(), format!("\u{feff}{pem}").as_bytes()]
        {
            assert_eq!(certificates(content).as_deref(), Ok(&pem));
        }
        let joined = format!("{}{}{key}", pem.trim_end(), pem.trim_end());
        assert_eq!(chain(joined.as_bytes()), Ok(format!("{pem}{pem}")), "without a line break between them");
        let damaged = format!("{pem}{}", pem.replacen('M', "*", 1));
        assert_eq!(chain(damaged.as_bytes()), Err(KeyFileError::DamagedChain));
    }

    /// The same mixture made a file of CRLs lose its DER lists.
    #[test]
    fn no_certificate_of_a_concatenation_is_skipped() {
        let (pem, der, key, key_der) = made();
        let parts = [pem.as_bytes(), &der, key.as_bytes(), &key_der, b"# comment\n"];
        for (first, second) in (0..parts.len()).flat_map(|first| (0..2).map(move |second| (first, second))) {
            for order in [[first, second], [second, first]] {
                let count = order.iter().filter(|it| **it < 2).count();
                let read =
                    chain(&order.map(|it| parts[it]).concat()).map(|text| text.matches("BEGIN").count());
                assert!(read.is_err() || read == Ok(count), "{order:?}: {read:?}");
            }
        }
        assert_eq!(chain(&[&der[..], &der, b"\n"].concat()), chain(pem.repeat(2).as_bytes()));
        for mixed in [[pem.as_bytes(), &der], [&der, pem.as_bytes()], [&der, key.as_bytes()]] {
            assert_eq!(certificates(&mixed.concat()), Err(KeyFileError::Mixed));
        }
    }

    #[test]
    fn a_key_is_read_in_every_form_and_refused_by_name_when_it_is_encrypted() {
        let (certificate, certificate_der, key, der) = made();
        let key = key.replace("\r\n", "\n");
        for content in [key.as_bytes(), &der, format!("\u{feff}{certificate}{key}").as_bytes()] {
            assert_eq!(private_key(content).as_deref(), Ok(&key));
        }
        let encrypted = [
            key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY"),
            key.replacen("KEY-----\n", "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n", 1),
        ];
        for text in encrypted {
            assert_eq!(private_key(text.as_bytes()), Err(KeyFileError::EncryptedKey));
        }
        for content in [certificate.as_bytes(), &certificate_der] {
            assert_eq!(private_key(content), Err(KeyFileError::NoKey { has_certificate: true }));
        }
        assert_eq!(certificates(&der), Err(KeyFileError::KeyOnly));
        assert_eq!(private_key(b""), Err(KeyFileError::NoKey { has_certificate: false }));
    }

    #[test]
    fn containers_are_named() {
        for length in [&[0x80][..], &[0x82, 1, 0], &[0x83, 1, 0, 0]] {
            let start = [&[0x30], length, &[2, 1, 3, 0x30, 0x82, 9, 9, 6]].concat();
            assert_eq!(certificates(&start), Err(KeyFileError::Pkcs12));
            assert_eq!(private_key(&start), Err(KeyFileError::Pkcs12));
        }
        let pkcs7 = [0x30, 8, 6, 2, 0x2a, 3, 0xa0, 2, 5, 0];
        assert_eq!(certificates(&pkcs7), Err(KeyFileError::Pkcs7));
    }
}
