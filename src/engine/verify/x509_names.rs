//! Decodes the names in a certificate, whichever ASN.1 string type they use.

use sha2::{Digest as _, Sha256};
use smol_str::SmolStr;
use x509_parser::asn1_rs::{Any, FromDer as _, Tag};
use x509_parser::oid_registry::{OID_X509_COMMON_NAME, OID_X509_EXT_SUBJECT_ALT_NAME, OID_X509_SERIALNUMBER};
use x509_parser::prelude::{
    GeneralName, SubjectAlternativeName, X509Certificate, X509Name, oid_registry, oid2abbrev,
};

use crate::domain::device_naming::{FieldValues, NameField};
use crate::domain::hex;
use crate::domain::revocation::IssuerHint;

/// `id-on-hardwareModuleName` of RFC 4108.
const HARDWARE_MODULE_NAME: &str = "1.3.6.1.5.5.7.8.4";

/// The values of all fields that can name a device.
pub(super) fn field_values(certificate: &X509Certificate<'_>) -> FieldValues {
    let mut values = Vec::new();
    for attribute in certificate.subject().iter_attributes() {
        let field = match attribute.attr_type() {
            oid if *oid == OID_X509_COMMON_NAME => NameField::CommonName,
            oid if *oid == OID_X509_SERIALNUMBER => NameField::SerialNumber,
            _ => continue,
        };
        values.push((field, text(attribute.attr_value()).into()));
    }
    for extension in certificate.extensions().iter().filter(|it| it.oid == OID_X509_EXT_SUBJECT_ALT_NAME) {
        if let Ok((_, names)) = SubjectAlternativeName::from_der(extension.value) {
            values.extend(names.general_names.iter().filter_map(alternative_name));
        }
    }
    FieldValues(values)
}

fn alternative_name(name: &GeneralName<'_>) -> Option<(NameField, SmolStr)> {
    match name {
        GeneralName::DNSName(host) => Some((NameField::SanDns, SmolStr::new(host))),
        GeneralName::URI(uri) => Some((NameField::SanUri, SmolStr::new(uri))),
        GeneralName::RFC822Name(address) => Some((NameField::SanEmail, SmolStr::new(address))),
        GeneralName::OtherName(oid, value) if oid.to_id_string() == HARDWARE_MODULE_NAME => {
            // [0] EXPLICIT SEQUENCE { hwType OBJECT IDENTIFIER, hwSerialNum OCTET STRING }
            let (_, explicit) = Any::from_der(value).ok()?;
            let (_, sequence) = Any::from_der(explicit.data).ok()?;
            let (rest, _hardware_type) = Any::from_der(sequence.data).ok()?;
            let (_, serial) = Any::from_der(rest).ok()?;
            Some((NameField::SanHardwareSerial, hex::encode(serial.data).into()))
        }
        _ => None,
    }
}

/// A distinguished name for display, such as `O=Example, CN=pump-1`.
pub(super) fn display(name: &X509Name<'_>) -> String {
    let parts = name.iter().map(|part| {
        let attributes = part.iter().map(|attribute| {
            let oid = attribute.attr_type();
            let key = oid2abbrev(oid, oid_registry()).map_or_else(|_| format!("{oid:?}"), str::to_owned);
            format!("{key}={}", text(attribute.attr_value()))
        });
        attributes.collect::<Vec<_>>().join(" + ")
    });
    parts.collect::<Vec<_>>().join(", ")
}

/// A digest of a distinguished name that ignores string types, case and repeated spaces (RFC 5280, section 7.1).
pub(super) fn normalized_digest(name: &X509Name<'_>) -> [u8; 32] {
    let mut digest = Sha256::new();
    for attribute in name.iter_attributes() {
        let value = text(attribute.attr_value()).to_lowercase();
        let words: Vec<&str> = value.split_whitespace().collect();
        digest.update(format!("{}={}\n", attribute.attr_type().to_id_string(), words.join(" ")));
    }
    digest.finalize().into()
}

/// A short form of [`normalized_digest`].
pub(super) fn hint(name: &X509Name<'_>) -> IssuerHint {
    *normalized_digest(name).first_chunk().expect("a digest is longer than a hint")
}

/// Invalid characters become U+FFFD, and a value that is not a string is written in hex after a `#` (RFC 4514).
fn text(value: &Any<'_>) -> String {
    let wide = |width: usize| -> String {
        let characters = value.data.chunks(width).map(|bytes| {
            let code = bytes.iter().fold(0, |code, byte| (code << 8) | u32::from(*byte));
            char::from_u32(code).filter(|_| bytes.len() == width).unwrap_or(char::REPLACEMENT_CHARACTER)
        });
        characters.collect()
    };
    match value.tag() {
        Tag::BmpString => wide(2),
        Tag::UniversalString => wide(4),
        // In practice a T61String holds either UTF-8 or Latin-1.
        Tag::T61String => str::from_utf8(value.data).map_or_else(|_| wide(1), str::to_owned),
        Tag::Utf8String
        | Tag::PrintableString
        | Tag::Ia5String
        | Tag::NumericString
        | Tag::VisibleString
        | Tag::GeneralString
        | Tag::GraphicString
        | Tag::VideotexString => String::from_utf8_lossy(value.data).into_owned(),
        _ => format!("#{}", hex::encode(value.data)),
    }
}
