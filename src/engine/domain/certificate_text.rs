//! The PEM text of a stored certificate, compressed in memory.
//!
//! The certificates of one CA share about half of their bytes. A certificate's DER is therefore compressed with an
//! earlier certificate of the same issuer, its *base*, as the dictionary. Snapshots, the state hash and the API always
//! see the original text, so neither nodes nor threads need to agree on the bases.

use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lz4_flex::block::{compress_prepend_size_with_dict, decompress_size_prepended_with_dict};

use super::der::{element, fields_from_algorithm, first_element};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";
/// The Base64 digits in a full line (RFC 7468).
const LINE_DIGITS: usize = 64;

/// A longer text stays uncompressed. With [`RECENT_BASES_MAX`], this limits a thread's unused bases to 512 KiB.
const TEXT_BYTES_MAX: usize = 8 * 1024;
/// Each thread remembers this many bases, and forgets the least recently used.
const RECENT_BASES_MAX: usize = 64;
/// A base is replaced after this many certificates, in case it is not typical of its issuer.
const USES_PER_BASE_MAX: u32 = 1000;

/// The counters of an `Arc`, and the allocator's rounding.
const ALLOCATION_OVERHEAD_BYTES: usize = 32;

thread_local! {
    /// The bases with their numbers of uses, most recently used last.
    static RECENT_BASES: RefCell<Vec<(Arc<DecodedCertificate>, u32)>> = const { RefCell::new(Vec::new()) };
}

/// A PEM text, which is returned byte for byte. Texts compare by their content, however they are stored.
#[derive(Clone)]
pub struct CertificateText(Storage);

#[derive(Clone)]
enum Storage {
    /// A text that encoding its DER would not reproduce.
    Verbatim(Arc<str>),
    /// `compressed` is empty for the base itself.
    Compressed { base: Arc<DecodedCertificate>, compressed: Arc<[u8]> },
}

impl CertificateText {
    pub fn new(text: &str) -> Self {
        let Some(decoded) = DecodedCertificate::parse(text) else {
            return Self(Storage::Verbatim(text.into()));
        };
        Self(RECENT_BASES.with_borrow_mut(|bases| compress(decoded, bases)))
    }

    /// The original text.
    pub fn text(&self) -> Cow<'_, str> {
        let (base, compressed) = match &self.0 {
            Storage::Verbatim(text) => return Cow::Borrowed(text),
            Storage::Compressed { base, compressed } => (base, compressed),
        };
        let text = if compressed.is_empty() {
            encode(&base.content, base.newline)
        } else {
            let content = decompress_size_prepended_with_dict(compressed, &base.content);
            content.ok().and_then(|content| encode(&content, base.newline))
        };
        Cow::Owned(text.expect("only a text that can be reproduced is compressed"))
    }

    /// The estimated size on the heap. The size depends on the base, so it may differ between nodes.
    pub fn memory_bytes(&self) -> u64 {
        let bytes = match &self.0 {
            Storage::Verbatim(text) => text.len(),
            Storage::Compressed { base, compressed } if compressed.is_empty() => {
                base.content.len() + size_of::<DecodedCertificate>() + ALLOCATION_OVERHEAD_BYTES
            }
            Storage::Compressed { compressed, .. } => compressed.len(),
        };
        (bytes + ALLOCATION_OVERHEAD_BYTES) as u64
    }
}

impl PartialEq for CertificateText {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

impl Eq for CertificateText {}

impl Hash for CertificateText {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text().hash(state);
    }
}

impl fmt::Debug for CertificateText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text(), f)
    }
}

/// A text that begins with a certificate in the usual layout.
struct DecodedCertificate {
    /// The certificate's DER, and then the text after [`END`]: usually a newline, or the rest of a chain.
    content: Box<[u8]>,
    newline: &'static str,
    /// The part of `content` that similar certificates have in common. See [`issuer_range`].
    issuer: Range<usize>,
}

impl DecodedCertificate {
    /// `None` unless [`encode`] reproduces the text.
    fn parse(text: &str) -> Option<Self> {
        let after_begin = text.strip_prefix(BEGIN).filter(|_| text.len() <= TEXT_BYTES_MAX)?;
        let newline = if after_begin.starts_with('\r') { "\r\n" } else { "\n" };
        let (body, end) = after_begin.split_at(after_begin.find('-')?);
        let mut digits = String::with_capacity(body.len());
        digits.extend(body.lines());
        let mut content = STANDARD.decode(digits).ok()?;
        let issuer = issuer_range(&content)?;
        content.extend_from_slice(end.strip_prefix(END)?.as_bytes());
        (encode(&content, newline)? == text).then(|| Self { content: content.into(), newline, issuer })
    }

    fn is_similar(&self, other: &Self) -> bool {
        self.newline == other.newline
            && self.content[self.issuer.clone()] == other.content[other.issuer.clone()]
    }
}

fn compress(decoded: DecodedCertificate, bases: &mut Vec<(Arc<DecodedCertificate>, u32)>) -> Storage {
    let similar = bases.iter().rposition(|(base, _)| base.is_similar(&decoded)).map(|at| bases.remove(at));
    let (base, uses, compressed) = match similar {
        Some((base, uses)) if uses < USES_PER_BASE_MAX => {
            let compressed = compress_prepend_size_with_dict(&decoded.content, &base.content);
            (base, uses + 1, compressed.into())
        }
        _ => (Arc::new(decoded), 1, Arc::default()),
    };
    if bases.len() == RECENT_BASES_MAX {
        bases.remove(0);
    }
    bases.push((Arc::clone(&base), uses));
    Storage::Compressed { base, compressed }
}

/// The text of a [`DecodedCertificate::content`].
fn encode(content: &[u8], newline: &str) -> Option<String> {
    let (der, rest) = first_element(content)?;
    let digits = STANDARD.encode(der);
    let newline_bytes = (digits.len().div_ceil(LINE_DIGITS) + 1) * newline.len();
    let mut text = String::with_capacity(BEGIN.len() + digits.len() + newline_bytes + END.len() + rest.len());
    text.extend([BEGIN, newline]);
    for start in (0..digits.len()).step_by(LINE_DIGITS) {
        text.extend([&digits[start..digits.len().min(start + LINE_DIGITS)], newline]);
    }
    text.extend([END, str::from_utf8(rest).ok()?]);
    Some(text)
}

/// The position of a certificate's signature algorithm and issuer. Self-signed certificates all have different
/// issuers, so their range has only the algorithm.
fn issuer_range(der: &[u8]) -> Option<Range<usize>> {
    let fields = fields_from_algorithm(der)?;
    let (algorithm, rest) = first_element(fields)?;
    let (issuer, rest) = first_element(rest)?;
    let (header, validity) = element(rest)?;
    let is_self_signed = rest.get(header.checked_add(validity)?..)?.starts_with(issuer);
    let start = der.len() - fields.len();
    Some(start..start + algorithm.len() + if is_self_signed { 0 } else { issuer.len() })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair};

    use super::*;

    fn named(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::OrganizationName, "Example Meters");
        params.distinguished_name.push(DnType::CommonName, name);
        params
    }

    fn self_signed(name: &str) -> String {
        named(name)
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
    }

    /// A source of P-256 certificates with different keys.
    fn authority(name: &str) -> impl Fn(usize) -> String + use<> {
        let issuer = Issuer::new(named(name), KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        move |number| {
            named(&format!("meter-{number}"))
                .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), &issuer)
                .unwrap()
                .pem()
        }
    }

    /// Checks that each text is returned unchanged, and returns their memory in percent of their length.
    fn stored_percent(texts: impl Iterator<Item = String>) -> u64 {
        let stored: Vec<_> = texts.map(|text| (CertificateText::new(&text), text)).collect();
        stored.iter().for_each(|(stored, text)| assert_eq!(stored.text(), *text));
        let memory_bytes: u64 = stored.iter().map(|(stored, _)| stored.memory_bytes()).sum();
        memory_bytes * 100 / stored.iter().map(|(_, text)| text.len() as u64).sum::<u64>()
    }

    #[test]
    fn usual_forms_take_half_their_length() {
        let (issue, other, intermediate) = (authority("Factory"), authority("Depot"), self_signed("Root"));
        let forms: [&dyn Fn(usize) -> String; 6] = [
            &issue,
            &|number| issue(number).replace('\n', "\r\n"),
            &|number| issue(number).trim_end().to_owned(),
            &|number| issue(number) + &intermediate,
            &|number| if number % 2 == 0 { issue(number) } else { other(number) },
            &|number| self_signed(&format!("meter-{number}")),
        ];
        for (position, form) in forms.into_iter().enumerate() {
            RECENT_BASES.take();
            let percent = stored_percent((0..40).map(form));
            assert!(percent <= 52, "form {position} takes {percent}%");
        }
    }

    #[test]
    fn unusual_forms_are_returned_unchanged() {
        let usual = self_signed("meter");
        let texts = [
            String::new(),
            usual.replace('\n', ""),
            usual.replacen('\n', "\r\n", 2),
            usual.replace('\n', "\r"),
            usual.replace('\n', "\n  "),
            usual.replace(END, ""),
            format!("subject=CN=счётчик\n{usual}"),
            format!("{usual}конец"),
            usual.repeat(20),
            format!("{BEGIN}\n{END}\n"),
            usual,
        ];
        stored_percent(texts.into_iter());
    }

    #[test]
    fn texts_are_equal_whatever_their_base() {
        let issue = authority("Factory");
        let (text, other) = (issue(1), CertificateText::new(&issue(2)));
        let compressed = CertificateText::new(&text);
        RECENT_BASES.take();
        let base = CertificateText::new(&text);
        assert!(compressed.memory_bytes() < base.memory_bytes());
        assert!(compressed == base && compressed != other);
    }

    #[test]
    fn bases_are_limited_in_number_and_in_uses() {
        stored_percent((0..RECENT_BASES_MAX + 5).map(|number| authority(&format!("CA {number}"))(0)));
        assert_eq!(RECENT_BASES.take().len(), RECENT_BASES_MAX);
        stored_percent(std::iter::repeat_n(self_signed("meter"), USES_PER_BASE_MAX as usize + 3));
        assert_eq!(Vec::from_iter(RECENT_BASES.take().into_iter().map(|(_, uses)| uses)), [3]);
    }

    proptest! {
        #[test]
        fn an_edited_text_is_returned_unchanged(at in any::<usize>(), cut in 0..4_usize, new in "[A-D=\r\n -]{0,4}") {
            let mut text = self_signed("meter");
            let at = at % (text.len() - cut);
            text.replace_range(at..at + cut, &new);
            let stored = CertificateText::new(&text);
            prop_assert_eq!(stored.text(), text);
        }
    }
}
