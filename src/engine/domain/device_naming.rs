//! How a CA's certificates name a device, and how two machines with the same name are told apart.

use std::collections::BTreeSet;

use regex_lite::{Regex, RegexBuilder};
use smol_str::SmolStr;

use super::name::check_name;

/// The maximum length of a pattern.
const PATTERN_BYTES_MAX: usize = 256;
/// The maximum size of a compiled pattern, which bounds the time that a match takes.
const COMPILED_BYTES_MAX: usize = 64 * 1024;

/// A certificate field that can hold a device name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum NameField {
    /// The subject's common name.
    #[default]
    CommonName,
    /// The subject's `serialNumber` attribute, which is not the serial number of the certificate.
    SerialNumber,
    /// A DNS name among the subject alternative names (SAN).
    SanDns,
    /// A URI in the SAN.
    SanUri,
    /// An email address in the SAN.
    SanEmail,
    /// The `hwSerialNum` of a `hardwareModuleName` in the SAN (RFC 4108), in lower-case hex.
    SanHardwareSerial,
}

impl NameField {
    /// All fields, the default first.
    pub const ALL: [Self; 6] = [
        Self::CommonName,
        Self::SerialNumber,
        Self::SanDns,
        Self::SanUri,
        Self::SanEmail,
        Self::SanHardwareSerial,
    ];

    /// The name in the API, in fleet files and on disk.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::CommonName => "cn",
            Self::SerialNumber => "serial_number",
            Self::SanDns => "san_dns",
            Self::SanUri => "san_uri",
            Self::SanEmail => "san_email",
            Self::SanHardwareSerial => "san_hardware_serial",
        }
    }

    /// As [`Self::as_str`], but empty for the default, so that older releases see no new field.
    pub fn unless_default(self) -> &'static str {
        if self == Self::default() { "" } else { self.as_str() }
    }

    /// An empty text means the default.
    ///
    /// # Errors
    /// [`NamingError::UnknownField`].
    pub fn parse(text: &str) -> Result<Self, NamingError> {
        let is_named = |field: &Self| text == field.as_str() || text == field.unless_default();
        Self::ALL.into_iter().find(is_named).ok_or(NamingError::UnknownField)
    }
}

/// Why a naming rule is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NamingError {
    /// There is no such field.
    #[error("must be one of {}", NameField::ALL.map(NameField::as_str).join(", "))]
    UnknownField,
    /// The pattern is too long.
    #[error("must have at most {PATTERN_BYTES_MAX} bytes (got {0})")]
    TooLong(usize),
    /// The pattern does not compile.
    #[error("must be a regular expression: {0}")]
    Syntax(String),
    /// The pattern has several capture groups, so the name is ambiguous.
    #[error("must have at most one capture group; write other groups as (?:...)")]
    SeveralGroups,
}

/// Why a certificate yields no device name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoDeviceName {
    /// The certificate lacks the field.
    FieldMissing,
    /// No value matches the pattern.
    NoMatch,
    /// Several values match.
    Ambiguous,
    /// The result is not a valid name.
    Invalid,
}

/// Values of certificate fields. A field can have several values.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FieldValues(pub Vec<(NameField, SmolStr)>);

impl FieldValues {
    /// The values of one field.
    pub fn of(&self, field: NameField) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(known, _)| *known == field).map(|(_, value)| value.as_str())
    }

    /// Whether the identifiers belong to different machines. If both have a serial number of the same kind, the serial
    /// numbers decide alone, because host names and URIs can change.
    ///
    /// The replicated state machine calls this, so the result must never change.
    pub fn conflict_with(&self, other: &Self) -> bool {
        self.differ_in_serial_number(other).unwrap_or_else(|| self.differ_in_any_field(other))
    }

    /// Whether a serial number differs; `None` unless both have a serial number of the same kind.
    ///
    /// The replicated state machine calls this, so the result must never change.
    pub fn differ_in_serial_number(&self, other: &Self) -> Option<bool> {
        let serials = [NameField::SerialNumber, NameField::SanHardwareSerial];
        serials.into_iter().filter_map(|field| self.differ_in(other, field)).max()
    }

    /// Whether both have some field, but no value of it in common. In format 4, this rule alone tells machines apart.
    ///
    /// The replicated state machine calls this, so the result must never change.
    pub fn differ_in_any_field(&self, other: &Self) -> bool {
        NameField::ALL.into_iter().any(|field| self.differ_in(other, field) == Some(true))
    }

    /// `None` unless both have the field.
    fn differ_in(&self, other: &Self, field: NameField) -> Option<bool> {
        let [ours, theirs] = [self, other].map(|values| values.of(field).collect::<BTreeSet<_>>());
        (!ours.is_empty() && !theirs.is_empty()).then(|| ours.is_disjoint(&theirs))
    }
}

/// Where the certificates of one CA hold the device name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NamingRule {
    pub field: NameField,
    /// A regular expression that must match a whole value, and may capture a part of it. Empty matches every value.
    pub pattern: SmolStr,
}

impl NamingRule {
    /// The device name in a certificate with these values.
    ///
    /// # Errors
    /// [`NoDeviceName`].
    pub fn device_name(&self, values: &FieldValues) -> Result<SmolStr, NoDeviceName> {
        let mut names: Vec<&str> = values.of(self.field).collect();
        if names.is_empty() {
            return Err(NoDeviceName::FieldMissing);
        }
        if !self.pattern.is_empty() {
            let pattern = compile(&self.pattern).map_err(|_| NoDeviceName::NoMatch)?;
            let group = pattern.captures_len() - 1;
            names = names
                .into_iter()
                .filter_map(|value| Some(pattern.captures(value)?.get(group)?.as_str()))
                .collect();
        }
        names.dedup();
        match names[..] {
            [] => Err(NoDeviceName::NoMatch),
            [name] if name.is_empty() || check_name(name).is_err() => Err(NoDeviceName::Invalid),
            [name] => Ok(name.into()),
            _ => Err(NoDeviceName::Ambiguous),
        }
    }

    /// The values that distinguish a machine from another machine with the same device name.
    pub fn machine_identifiers(&self, values: &FieldValues, name: &str) -> FieldValues {
        let identifies = |(field, value): &&(NameField, SmolStr)| match field {
            // The pattern may have cut off the part that differs.
            _ if *field == self.field && !self.pattern.is_empty() => true,
            NameField::CommonName | NameField::SanEmail => false,
            NameField::SerialNumber | NameField::SanHardwareSerial => true,
            // These often just repeat the name, within a domain that can change.
            NameField::SanDns => value != name && value.split('.').next() != Some(name),
            NameField::SanUri => value.rsplit(['/', ':']).next() != Some(name),
        };
        FieldValues(values.0.iter().filter(identifies).cloned().collect())
    }
}

/// Validates the pattern of a [`NamingRule`].
///
/// # Errors
/// [`NamingError`].
pub fn check_pattern(pattern: &str) -> Result<(), NamingError> {
    compile(pattern).map(drop)
}

fn compile(pattern: &str) -> Result<Regex, NamingError> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(NamingError::TooLong(pattern.len()));
    }
    let build = |source: &str| {
        let built = RegexBuilder::new(source).size_limit(COMPILED_BYTES_MAX).build();
        built.map_err(|error| NamingError::Syntax(error.to_string()))
    };
    // Compiled alone first, because unbalanced parentheses could escape the anchors.
    if build(pattern)?.captures_len() > 2 {
        return Err(NamingError::SeveralGroups);
    }
    build(&format!("^(?:{pattern})$"))
}

#[cfg(test)]
mod tests {
    use super::NameField::{CommonName, SanDns, SanHardwareSerial, SanUri, SerialNumber};
    use super::*;

    fn values(list: &[(NameField, &str)]) -> FieldValues {
        FieldValues(list.iter().map(|(field, value)| (*field, SmolStr::new(value))).collect())
    }

    #[test]
    fn a_pattern_matches_whole_values_and_must_yield_one_name() {
        let values = values(&[(CommonName, "0123EE ATECC"), (SanDns, "a.example"), (SanDns, "b.test")]);
        for (field, pattern, expected) in [
            (CommonName, "", Err(NoDeviceName::Invalid)),
            (CommonName, "([0-9A-F]+) ATECC", Ok("0123EE")),
            (CommonName, "0123|ATECC", Err(NoDeviceName::NoMatch)),
            (CommonName, "().*", Err(NoDeviceName::Invalid)),
            (SerialNumber, "", Err(NoDeviceName::FieldMissing)),
            (SanDns, "", Err(NoDeviceName::Ambiguous)),
            (SanDns, r".*\.test", Ok("b.test")),
        ] {
            let name = NamingRule { field, pattern: pattern.into() }.device_name(&values);
            assert_eq!(name, expected.map(SmolStr::new), "{pattern}");
        }
        for invalid in ["(", "a)|(?:b", "(a)(b)", "(?:a{999}){999}", &"a".repeat(257)] {
            assert!(check_pattern(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn machines_differ_only_by_fields_that_both_certificates_have() {
        for (old, new, is_conflict) in [
            ((SerialNumber, "1"), (SerialNumber, "2"), true),
            ((SerialNumber, "1"), (SerialNumber, "1"), false),
            ((SerialNumber, "1"), (SanUri, "urn:dev:2"), false),
            ((SanUri, "urn:pump:1"), (SanUri, "urn:pump:2"), true),
            ((SanDns, "pump-1.example"), (SanDns, "pump-2.example"), true),
            ((SanDns, "pump.old.example"), (SanDns, "pump.new.example"), false),
        ] {
            let [old, new] =
                [old, new].map(|it| NamingRule::default().machine_identifiers(&values(&[it]), "pump"));
            assert_eq!(old.conflict_with(&new), is_conflict, "{old:?} {new:?}");
        }
    }

    /// A new host name made a machine with the same serial number count as another machine.
    #[test]
    fn serial_numbers_outweigh_other_fields() {
        let old = values(&[(SerialNumber, "1"), (SanHardwareSerial, "0a"), (SanDns, "hall-1")]);
        for (new, is_conflict) in [
            (&[(SerialNumber, "1"), (SanDns, "hall-2")], false),
            (&[(SanHardwareSerial, "0a"), (SanDns, "hall-2")], false),
            (&[(SerialNumber, "2"), (SanDns, "hall-1")], true),
            (&[(SerialNumber, "1"), (SanHardwareSerial, "0b")], true),
            (&[(SerialNumber, "2"), (SanHardwareSerial, "0a")], true),
            (&[(SanUri, "urn:dev:1"), (SanDns, "hall-2")], true),
        ] {
            assert_eq!(old.conflict_with(&values(new)), is_conflict, "{new:?}");
            assert!(old.differ_in_any_field(&values(new)), "{new:?}");
        }
    }
}
