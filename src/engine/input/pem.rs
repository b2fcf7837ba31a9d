//! A tolerant PEM parser. The input may also contain comments, `openssl x509 -text` output, PKCS#12 attributes or a
//! private key.
//!
//! Errors never quote the input, which may contain a key.

use std::borrow::Cow;
use std::ops::Range;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use x509_parser::asn1_rs::{Any, FromDer, Tag};
use zeroize::Zeroizing;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// The label of a certificate.
pub const CERTIFICATE: &str = "CERTIFICATE";

/// The label of a public key.
pub const PUBLIC_KEY: &str = "PUBLIC KEY";

/// Base64 characters per line when encoding (RFC 7468).
const LINE: usize = 64;

/// As tolerant as the TLS library, which reads the same texts.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// One PEM section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Section<'a> {
    /// The label, such as `CERTIFICATE`.
    pub label: &'a str,
    /// The text between the BEGIN and END lines; `None` if the END line is missing or has another label.
    pub body: Option<&'a str>,
    /// The section's byte range, including the BEGIN and END lines.
    pub place: Range<usize>,
}

impl Section<'_> {
    /// Decodes the Base64 body.
    pub fn decode(&self) -> Option<Vec<u8>> {
        let digits: String = self.body?.split_ascii_whitespace().collect();
        BASE64.decode(digits).ok()
    }
}

/// The PEM sections in order. A section may start mid-line, so files concatenated without a newline still parse.
pub fn sections(text: &str) -> impl Iterator<Item = Section<'_>> {
    let mut position = 0;
    std::iter::from_fn(move || {
        loop {
            let start = position + text[position..].find(BEGIN)?;
            let label_start = start + BEGIN.len();
            position = label_start;
            let Some(length) = text[label_start..].find(DASHES) else { continue };
            let label = &text[label_start..label_start + length];
            if label.contains(['\n', '\r']) {
                continue;
            }
            let body_start = label_start + length + DASHES.len();
            let body_end = text[body_start..].find(DASHES).map_or(text.len(), |length| body_start + length);
            let end = text[body_end..].strip_prefix(END).and_then(|rest| rest.strip_prefix(label));
            let is_whole = end.is_some_and(|rest| rest.starts_with(DASHES));
            position = match is_whole {
                true => body_end + END.len() + label.len() + DASHES.len(),
                false => body_end,
            };
            let body = is_whole.then(|| &text[body_start..body_end]);
            return Some(Section { label, body, place: start..position });
        }
    })
}

/// The first public key in a PEM text, as DER. Everything else is ignored.
pub fn public_key(text: &str) -> Option<Vec<u8>> {
    sections(text).find(|section| section.label == PUBLIC_KEY)?.decode()
}

/// The certificates found in a PEM text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificates<'a> {
    /// The certificates as DER. Never empty. In a stored text, the first one identifies the client (U-A4).
    pub ders: Vec<Vec<u8>>,
    /// Whether every CERTIFICATE section contains a well-formed certificate.
    pub is_complete: bool,
    /// The input reduced to its certificates. Borrowed and unchanged if it contains nothing else.
    pub text: Cow<'a, str>,
}

/// Why a PEM text has no usable certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// There is no CERTIFICATE section. Holds a description of what was found instead.
    #[error("must contain a PEM section CERTIFICATE (found {})", .0.unwrap_or("none"))]
    NoCertificate(Option<&'static str>),
    /// The first CERTIFICATE section is truncated, or does not contain a certificate.
    #[error(
        "must contain a whole PEM section CERTIFICATE (the first one is cut off, damaged, or no certificate)"
    )]
    Damaged,
}

/// Label suffixes of sections that are often mistaken for a certificate, each with a description.
const OTHERS: [(&str, &str); 6] = [
    ("PRIVATE KEY", "a private key"),
    ("PUBLIC KEY", "a public key"),
    ("CERTIFICATE REQUEST", "a certificate request, which has to be signed first"),
    ("PKCS7", "PKCS#7; `openssl pkcs7 -print_certs` makes PEM certificates of it"),
    ("CMS", "CMS; `openssl pkcs7 -print_certs` makes PEM certificates of it"),
    (" CERTIFICATE", "a certificate in a form of OpenSSL; `openssl x509` makes an ordinary one of it"),
];

/// Extracts the certificates, and discards other sections, malformed certificates and all text between sections.
///
/// # Errors
/// [`PemError`] if there is no certificate, or if the first is unreadable: a later one would be a different identity.
pub fn certificates(text: &str) -> Result<Certificates<'_>, PemError> {
    let mut ders = Vec::new();
    let mut is_complete = true;
    let mut kept: Vec<Range<usize>> = Vec::new();
    let mut is_alone = true;
    let mut end = 0;
    let mut other = None;
    for section in sections(text) {
        is_alone &= text[end..section.place.start].trim().is_empty();
        end = section.place.end;
        if section.label != CERTIFICATE {
            let known = OTHERS.iter().find(|(label, _)| section.label.ends_with(label));
            other = other.or(known.map(|(_, name)| *name));
            is_alone = false;
            continue;
        }
        match section.decode().filter(|der| is_signed_object(der)) {
            Some(der) => {
                ders.push(der);
                kept.push(section.place);
            }
            None if ders.is_empty() => return Err(PemError::Damaged),
            None => is_complete = false,
        }
    }
    if ders.is_empty() {
        return Err(PemError::NoCertificate(other));
    }
    is_alone &= is_complete && text[end..].trim().is_empty();
    let text = match is_alone {
        true => Cow::Borrowed(text),
        false => Cow::Owned(kept.into_iter().flat_map(|place| [&text[place], "\n"]).collect()),
    };
    Ok(Certificates { ders, is_complete, text })
}

/// Encodes DER as a PEM section with the given label.
pub fn encode(label: &str, der: &[u8]) -> String {
    let digits = Zeroizing::new(BASE64.encode(der));
    // Allocated at full size: a reallocation would leave a copy of a key in freed memory.
    let mut text = String::with_capacity(digits.len() + digits.len() / LINE + 2 * (label.len() + 20));
    text.extend([BEGIN, label, DASHES, "\n"]);
    let mut rest = digits.as_str();
    while !rest.is_empty() {
        let (line, behind) = rest.split_at(rest.len().min(LINE));
        text.extend([line, "\n"]);
        rest = behind;
    }
    text.extend([END, label, DASHES, "\n"]);
    text
}

/// Whether the bytes have the outer form of a certificate or CRL, which no form of a private key has: a sequence of two
/// sequences and a bit string, and nothing after it.
pub(super) fn is_signed_object(der: &[u8]) -> bool {
    let Some((Tag::Sequence, mut rest, [])) = element(der) else { return false };
    for expected in [Tag::Sequence, Tag::Sequence, Tag::BitString] {
        match element(rest) {
            Some((tag, _, behind)) if tag == expected => rest = behind,
            _ => return false,
        }
    }
    rest.is_empty()
}

/// Whether a signed DER object begins anywhere, even one that is cut off: a long sequence that starts with a sequence.
pub(super) fn has_der_header(content: &[u8]) -> bool {
    content.array_windows::<6>().any(|start| {
        matches!(start, [0x30, 0x81, _, 0x30, ..] | [0x30, 0x82, _, _, 0x30, _] | [0x30, 0x83, _, _, _, 0x30])
    })
}

/// Splits concatenated certificates or CRLs in DER. `None` if the content has anything else.
pub(super) fn signed_objects(mut content: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut objects = Vec::new();
    while !content.is_empty() {
        let (Tag::Sequence, _, rest) = element(content)? else { return None };
        let object = Some(&content[..content.len() - rest.len()]).filter(|der| is_signed_object(der))?;
        objects.push(object.to_vec());
        // Downloads and editors may append a line break.
        content = rest.trim_ascii_start();
    }
    Some(objects)
}

/// The tag and content of the first DER element, and the remaining bytes.
pub(super) fn element(der: &[u8]) -> Option<(Tag, &[u8], &[u8])> {
    let (rest, any) = Any::from_der(der).ok()?;
    Some((any.tag(), any.data, rest))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::LazyLock;

    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    use super::*;

    fn certificate() -> (String, Vec<u8>) {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        (made.cert.pem(), made.cert.der().to_vec())
    }

    /// A private key: as PEM, and the lines of Base64 in it.
    fn key() -> (String, String) {
        let pem = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
        let lines = pem.lines().filter(|line| !line.starts_with('-')).collect::<Vec<_>>().join("\n");
        (pem, lines)
    }

    #[test]
    fn a_text_of_certificates_alone_stays_byte_for_byte() {
        let ((first, der), (second, _)) = (certificate(), certificate());
        let texts = [
            first.clone(),
            first.replace('\n', "\r\n"),
            format!("\r\n\t {first}\n\n{second}  \n"),
            format!("{}{second}", first.trim_end()),
        ];
        for text in texts {
            let read = certificates(&text).unwrap();
            assert_matches!(read.text, Cow::Borrowed(same) if same == text, "{text}");
            assert_eq!(read.ders[0], der);
        }
        assert_eq!(encode(CERTIFICATE, &der), first.replace("\r\n", "\n"));
    }

    #[test]
    fn private_keys_are_stripped_in_every_form() {
        // A private key next to the certificate must not be stored, because viewers could read it.
        let ((first, der), (second, _), (key, lines)) = (certificate(), certificate(), key());
        let cut = &key[..key.len() - 20];
        let beside = [
            key.clone(),
            key.replace("PRIVATE KEY", "RSA PRIVATE KEY"),
            key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY"),
            key.replace("-----BEGIN", "----BEGIN"),
            key.replace("-----END PRIVATE KEY-----", "-----END CERTIFICATE-----"),
            key.replace("-----END PRIVATE KEY-----", ""),
            // A key that is mislabelled as a certificate.
            key.replace("PRIVATE KEY", "CERTIFICATE"),
            lines.clone(),
            format!("{cut}\n"),
            format!("Bag Attributes\n    localKeyID: 01 02\nKey Attributes: <No Attributes>\n{key}"),
            format!("    Subject: CN = pump\n# the key: {}\n", lines.replace('\n', "")),
        ];
        for other in &beside {
            for text in [
                format!("{first}{other}"),
                format!("{first}{other}\n{second}"),
                format!("{}{other}\n{second}", first.trim_end()),
            ] {
                let read = certificates(&text).unwrap();
                assert_eq!(read.ders[0], der);
                let kept: String = read.text.split_whitespace().collect();
                assert!(lines.lines().all(|line| !kept.contains(line)), "{text}\nbecame\n{}", read.text);
                assert!(read.text.starts_with(first.trim_end()), "{}", read.text);
                let again = certificates(&read.text).unwrap();
                assert_matches!(again.text, Cow::Borrowed(_), "what is left are certificates alone");
            }
        }
        let before = format!("subject=CN = pump\n{key}{first}# a comment\n{second}");
        assert_eq!(certificates(&before).unwrap().text, format!("{first}{second}"));
    }

    proptest! {
        #[test]
        fn any_text_around_certificates_is_stripped(
            parts in proptest::collection::vec(0_usize..12, 0..12),
        ) {
            static MADE: LazyLock<(String, String, String)> = LazyLock::new(|| {
                let (pem, lines) = key();
                (certificate().0, pem, lines)
            });
            let (certificate, key, lines) = (MADE.0.as_str(), MADE.1.as_str(), MADE.2.as_str());
            let parts = parts.into_iter().map(|part| match part {
                0..4 => certificate,
                4 => certificate.trim_end(),
                5 => key,
                6 => lines,
                7 => "-----BEGIN CERTIFICATE-----\n",
                8 => "-----END CERTIFICATE-----",
                9 => "-----BEGIN PRIVATE KEY-----\r\n",
                10 => "---ж--",
                _ => " \n",
            });
            let text: String = parts.collect();
            if let Ok(found) = certificates(&text) {
                let digits: String = found.text.split_whitespace().collect();
                prop_assert!(lines.lines().all(|line| !digits.contains(line)));
                let again = certificates(&found.text).unwrap();
                prop_assert!(matches!(again.text, Cow::Borrowed(_)));
                prop_assert_eq!(again.ders, found.ders);
            }
        }
    }

    #[test]
    fn a_text_without_a_certificate_is_refused_by_what_it_holds_and_without_any_of_it() {
        let ((certificate, _), (key, lines)) = (certificate(), key());
        let refused = |text: &str| certificates(text).unwrap_err().to_string();
        assert_eq!(refused(""), "must contain a PEM section CERTIFICATE (found none)");
        assert_eq!(refused(&lines), refused(""));
        assert_eq!(refused(&key), "must contain a PEM section CERTIFICATE (found a private key)");
        let request = certificate.replace("CERTIFICATE", "CERTIFICATE REQUEST");
        assert!(refused(&request).contains("has to be signed first"));
        // The second certificate would be a different identity.
        let damaged = certificate.replacen('M', "*", 1);
        assert_eq!(certificates(&format!("{damaged}{certificate}")), Err(PemError::Damaged));
        assert_eq!(certificates(certificate.split("-----END").next().unwrap()), Err(PemError::Damaged));
        // Everything on one line, as in an environment variable or a JSON string.
        let on_one_line = format!("{certificate}{key}").replace('\n', "\\n");
        assert_eq!(certificates(&on_one_line), Err(PemError::Damaged));
    }
}
