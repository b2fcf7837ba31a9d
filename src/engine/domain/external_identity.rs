//! Maps a verified JWT, or the response of an authentication service, to the identity that a client connects as.

use sha2::{Digest as _, Sha256};
use smol_str::SmolStr;

use super::claims::Claims;
use super::external_credential::{ExternalCredential, IdentitySource};
use super::hex;
use super::id::{DeviceId, RegistryId, is_value_character};
use super::identity::{BoundIdentity, HttpAuthenticator, Issuer, MqttBinding};
use super::label_source::{LabelClaims, LabelSource};
use super::labels::Labels;
use super::name::{DESCRIPTION_CHARACTERS_MAX, NAME_CHARACTERS_MAX, check_name};
use super::plain_text::one_line;
use super::principal::Principal;
use super::timestamp::Timestamp;
use super::topic_list::{TopicList, TopicSources};

/// A derived name is the start of the subject, this separator, and a digest of the subject.
const DERIVED_SEPARATOR: &str = "--";
const DERIVED_DIGITS: usize = 32;

/// The device that an issuer or authenticator names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimedDevice {
    /// A valid, non-empty device name.
    pub name: SmolStr,
    /// The description for a new device: the subject, if the name is derived from it.
    pub description: SmolStr,
    /// Valid labels to set or, without a value, to remove.
    pub labels: LabelClaims,
}

impl ClaimedDevice {
    /// `None` for an empty subject. A value that is not a valid label counts as missing. Topic rules only allow, so a
    /// missing label never grants anything.
    pub fn new<'a, V: AsRef<str>>(
        subject: &str,
        labels: impl Iterator<Item = (&'a str, Option<V>)>,
    ) -> Option<Self> {
        if subject.is_empty() {
            return None;
        }
        let name = device_name(subject);
        let description = match name == subject {
            true => SmolStr::default(),
            false => one_line(subject).chars().take(DESCRIPTION_CHARACTERS_MAX).collect(),
        };
        let labels = labels.map(|(key, value)| {
            let valid = value.filter(|value| Labels::parse([(key, value)]).is_ok());
            (SmolStr::new(key), valid.map(SmolStr::new))
        });
        Some(Self { name, description, labels: labels.collect() })
    }
}

/// The subject itself if it is a valid device name, or else a derived name. A subject that looks like a derived name is
/// derived again, so that it cannot impersonate another subject.
pub(super) fn device_name(subject: &str) -> SmolStr {
    let looks_derived = subject.rsplit_once(DERIVED_SEPARATOR).is_some_and(|(_, digits)| {
        digits.len() == DERIVED_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    });
    if check_name(subject).is_ok() && !looks_derived {
        return subject.into();
    }
    let start = subject.chars().take(NAME_CHARACTERS_MAX - DERIVED_SEPARATOR.len() - DERIVED_DIGITS);
    let start: String =
        start.map(|character| if is_value_character(character) { character } else { '_' }).collect();
    let digits = hex::encode(&Sha256::digest(subject)[..DERIVED_DIGITS / 2]);
    format!("{start}{DERIVED_SEPARATOR}{digits}").into()
}

/// The entity that an external identity connects as.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExternalTarget {
    /// A device, which may not exist yet.
    Device(RegistryId, ClaimedDevice),
    /// A registry's backend or a broker's client.
    Backend(Principal),
}

impl ExternalTarget {
    /// `None` if the claim that names the device is missing or empty.
    pub fn of_claims(binding: &MqttBinding, claims: &Claims) -> Option<Self> {
        Some(match &binding.identity {
            BoundIdentity::Device { admission, name_claim, labels_from, .. } => {
                let labels = labels_from.iter().map(|(key, claim)| (key.as_str(), claims.text(claim)));
                Self::Device(
                    admission.registry.clone(),
                    ClaimedDevice::new(&claims.text(name_claim)?, labels)?,
                )
            }
            BoundIdentity::Registry(id) => Self::Backend(Principal::Registry(id.clone())),
            BoundIdentity::Broker(id) => Self::Backend(Principal::Broker(id.clone())),
        })
    }
}

/// A client that an issuer or authenticator has authenticated, but that the catalog has not admitted yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalIdentity {
    /// The binding that applies.
    pub credential: ExternalCredential,
    pub target: ExternalTarget,
    /// Belongs to the session. Unlike the labels of the target, it is never copied to the device.
    pub topics: TopicList,
    /// When the connection is closed.
    pub expires_at: Option<Timestamp>,
}

/// The command that links or creates the device of an external identity, and updates its labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalApplicant {
    /// The binding that applies.
    pub credential: ExternalCredential,
    pub device: ClaimedDevice,
    /// The device's ID, if it is created.
    pub fresh_id: DeviceId,
    /// When the client connected.
    pub at: Timestamp,
}

/// The credential of the clients of one binding. Changing `admit`, `labels_from` or the keys does not change it.
pub fn binding_credential(issuer: &Issuer, binding: &MqttBinding) -> ExternalCredential {
    let target = match &binding.identity {
        BoundIdentity::Device { admission, name_claim, .. } => {
            [admission.device_type.as_str(), admission.registry.as_str(), name_claim.as_str()]
        }
        BoundIdentity::Registry(id) => ["registry", id.as_str(), ""],
        BoundIdentity::Broker(id) => ["broker", id.as_str(), ""],
    };
    let require = binding.require.iter().flat_map(|(claim, value)| [claim.as_str(), value.as_str()]);
    let settings = target.into_iter().chain([binding.audience.as_str()]).chain(require);
    let settings =
        settings.chain(binding.identity.topics_from().into_iter().flat_map(TopicSources::digested));
    credential(IdentitySource::Issuer(issuer.endpoint.url.clone()), settings)
}

/// The credential of the clients of an authenticator. Changing its URL or headers does not change it.
pub fn authenticator_credential(authenticator: &HttpAuthenticator) -> ExternalCredential {
    let settings = [authenticator.admission.registry.as_str(), authenticator.username_prefix.as_str()];
    // The type `device` is left out, so that the digests of earlier releases stay valid.
    let device_type = authenticator.admission.device_type;
    let settings = settings.into_iter().chain(device_type.is_application().then(|| device_type.as_str()));
    let settings = settings.chain(authenticator.topics_from.digested());
    credential(IdentitySource::Authenticator(authenticator.name.clone()), settings)
}

/// Sessions store the digest, so its encoding must never change.
fn credential<'a>(source: IdentitySource, settings: impl Iterator<Item = &'a str>) -> ExternalCredential {
    let mut digest = Sha256::new();
    for setting in settings {
        digest.update((setting.len() as u64).to_be_bytes());
        digest.update(setting);
    }
    ExternalCredential {
        source,
        binding_digest: digest.finalize().into(),
        is_adopted: false,
        labels: LabelSource::Device,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_derived_name_is_valid_and_cannot_be_chosen_as_a_subject() {
        assert_eq!(device_name("ada@example.com"), "ada@example.com");
        assert_ne!(device_name("auth0|7"), device_name("auth0/7"));
        for subject in ["auth0|7", "+", "a b-", "имя", &"-".repeat(51)] {
            let name = device_name(subject);
            assert_eq!(check_name(&name), Ok(()), "{subject}");
            assert_ne!(device_name(&name), name);
        }
    }
}
