//! Converts between fleet file objects and catalog types.

use std::sync::Arc;

use pb::fleet_object::Object;
use rookery_engine::domain::catalog::{
    Broker, Device, NewCertificate, NewPassword, PutAttributes, PutAuthorities, PutCredentials, PutEntity,
    Registry, RegistryReference, RegistryStatus, SpaceSettingsPatch,
};
use rookery_engine::domain::credential::{Certificate, CertificateDigest, Fingerprint, Password};
use rookery_engine::domain::id::{self, FolderId, PasswordId, RegistryId};
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::log_options::{LogDestination, LogLevel, LogOptions};
use rookery_engine::domain::name::{NAME_CHARACTERS_MAX, check_description, check_name};
use rookery_engine::domain::refused_publish::RefusedPublish;
use rookery_engine::domain::rule::{Rule, check_rules};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::topic_settings::TopicSettings;
use rookery_engine::store::fresh_id;
use rookery_engine::verify::certificate::parse_pinned;
use rookery_engine::verify::hash;
use rookery_proto::rookery::fleet::v1 as pb;
use smol_str::SmolStr;

use super::attributes::{labels, labels_to_pb, topic_aliases, topic_aliases_to_pb};
use super::authority::authority;
use super::rule::{rule, rules_of_request};
use super::settings::{
    limits_to_pb, mailbox, recent_messages, refused_publish, refused_publish_to_pb, sessions_patch,
    silent_after, support_commands,
};
use super::timestamp;
use crate::api::credential::read_certificate;
use crate::api::validate::FieldViolation;
use pb::authority_list::Entry;
use rookery_engine::clock;
use rookery_engine::domain::authority::AUTHORITIES_MAX;
use rookery_engine::domain::device_type::DeviceType;

/// A placeholder hash for dry runs, in which clients need not hash passwords. It matches no password.
const HASH_OF_DRY_RUN: &str = "-";

/// The context in which an object is read.
#[derive(Debug, Clone)]
pub struct Context {
    /// The default folder for registries and brokers.
    pub folder_id: FolderId,
    /// The most recent registry in the stream, which is the default for devices.
    pub registry: Option<RegistryReference>,
    /// Whether this is a dry run.
    pub is_dry_run: bool,
    /// Whether to remove unlisted credentials.
    pub is_prune: bool,
    /// The keys of the labels that existing devices keep.
    pub kept_labels: Vec<SmolStr>,
    /// The `kept_labels` of [`Self::registry`].
    pub registry_kept_labels: Option<Vec<SmolStr>>,
    /// The `omits_passwords` of [`Self::registry`].
    pub registry_omits_passwords: bool,
    /// Whether the caller may add CAs.
    pub is_administrator: bool,
    /// The ID for the next object if it has none and is created. If empty, an ID is generated.
    pub new_id: String,
}

/// The parts of a catalog `Put` command.
pub type Parts = (PutAttributes, PutCredentials, PutEntity);

/// The fields that all kinds of objects have.
struct ObjectFields<'a> {
    id: &'a str,
    name: &'a str,
    description: Option<String>,
    labels: Option<pb::Pairs>,
    created_at: Option<prost_types::Timestamp>,
    certificates: Vec<pb::Certificate>,
    passwords: Vec<pb::Password>,
    refused_publish: Option<RefusedPublish>,
    sessions: SpaceSettingsPatch,
}

impl Context {
    /// Validates and converts an object. A registry becomes the default for the devices that follow it.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn read(&mut self, object: pb::FleetObject) -> Result<Parts, FieldViolation> {
        let missing = || FieldViolation::new("object", "must be a registry, device or broker");
        match object.object.ok_or_else(missing)? {
            Object::Registry(registry) => self.registry(registry),
            Object::Device(device) => self.device(device),
            Object::Broker(broker) => self.broker(broker),
            Object::Issuer(_) | Object::Authenticator(_) | Object::Revocations(_) => {
                Err(FieldViolation::new("object", "must be a registry, device or broker"))
            }
            Object::Output(_) => {
                Err(FieldViolation::new("object", "an output must follow a registry or broker"))
            }
        }
    }

    /// Whether the caller has said which labels the devices of a registry keep.
    pub fn states_kept_labels(&self, registry: &RegistryReference) -> bool {
        !self.kept_labels.is_empty() || self.kept_labels_of(registry).is_some()
    }

    /// Whether the file leaves out the passwords of the object that was read last.
    pub fn omits_passwords(&self, entity: &PutEntity) -> bool {
        self.registry_omits_passwords
            && match entity {
                PutEntity::Registry { .. } => true,
                PutEntity::Device { registry, .. } => self.registry.as_ref() == Some(registry),
                PutEntity::Broker { .. } => false,
            }
    }

    fn kept_labels_of(&self, registry: &RegistryReference) -> Option<&Vec<SmolStr>> {
        self.registry_kept_labels.as_ref().filter(|_| self.registry.as_ref() == Some(registry))
    }

    fn registry(&mut self, registry: pb::Registry) -> Result<Parts, FieldViolation> {
        let folder_id = self.folder(&registry.folder_id)?;
        let id = &registry.id;
        // Set this even if the registry is invalid, so that its devices do not end up in the previous registry.
        self.registry = Some(match id.as_str() {
            "" => RegistryReference::Name(folder_id.clone(), registry.name.as_str().into()),
            id => RegistryReference::Id(RegistryId::new(id)),
        });
        self.registry_omits_passwords = registry.omits_passwords;
        self.registry_kept_labels = None;
        if let Some(pb::LabelKeys { keys }) = &registry.kept_labels {
            Labels::parse(keys.iter().map(|key| (key, "")))
                .map_err(|error| FieldViolation::new("kept_labels", error))?;
            self.registry_kept_labels = Some(keys.iter().map(SmolStr::new).collect());
        }
        let log_options = registry.log.map(|log| log_options(log, &folder_id)).transpose()?;
        let authorities = registry.authorities.map(|list| self.authorities(&list)).transpose()?;
        let rules = registry.rules.map(|list| rules_of_request(&list.rules));
        // If the key is omitted, the rules are checked again with the stored setting.
        let topics = TopicSettings {
            strict_topics: registry.strict_topics != Some(false),
            ..TopicSettings::default()
        };
        if let Some(invalid) = check_rules(rules.as_deref().unwrap_or_default(), topics).into_iter().next() {
            return Err(FieldViolation::new(invalid.position, invalid.error));
        }
        let (attributes, credentials) = self.common(ObjectFields {
            id,
            name: &registry.name,
            description: registry.description,
            labels: registry.labels,
            created_at: registry.created_at,
            certificates: registry.certificates,
            passwords: registry.passwords,
            refused_publish: refused_publish(registry.refused_publish)?,
            sessions: SpaceSettingsPatch {
                mailbox_s: mailbox(registry.mailbox_s)?,
                reject_expired_certificates: registry.reject_expired_certificates,
                disconnect_expired_certificates: registry.disconnect_expired_certificates,
                private_monitoring: registry.private_monitoring,
                strict_topics: registry.strict_topics,
                support_commands: support_commands(registry.support_commands.as_ref())?,
                silent_after: silent_after(registry.silent_after.as_deref())?,
                sessions_per_device: registry.sessions_per_device,
                recent_messages: recent_messages(registry.recent_messages.as_deref())?,
                ..sessions_patch(registry.session_expiry_s, registry.device_queue, registry.backend_queue)?
            }
            .with_dependent_settings(),
        })?;
        Ok((
            attributes,
            credentials,
            PutEntity::Registry { folder_id, disabled: registry.disabled, log_options, rules, authorities },
        ))
    }

    fn authorities(&self, list: &pb::AuthorityList) -> Result<PutAuthorities, FieldViolation> {
        let read = |entry: &Entry| {
            authority(entry, clock::now()).map_err(|violation| {
                FieldViolation::new(
                    "authorities",
                    format!(
                        "{:?}: {violation}",
                        entry.name.chars().take(NAME_CHARACTERS_MAX).collect::<String>()
                    ),
                )
            })
        };
        // Parse at most one entry beyond the limit, which is enough for the catalog to reject the list.
        let entries = list.authorities.iter().take(AUTHORITIES_MAX + 1);
        Ok(PutAuthorities {
            list: entries.map(read).collect::<Result<_, _>>()?,
            may_add: self.is_administrator,
        })
    }

    fn device(&self, device: pb::Device) -> Result<Parts, FieldViolation> {
        let registry = match device.registry_id.as_str() {
            "" => self
                .registry
                .clone()
                .ok_or_else(|| FieldViolation::new("registry_id", "must not be empty"))?,
            id => RegistryReference::Id(RegistryId::new(id)),
        };
        let (attributes, credentials) = self.common(ObjectFields {
            id: &device.id,
            name: &device.name,
            description: device.description,
            labels: device.labels,
            created_at: device.created_at,
            certificates: device.certificates,
            passwords: device.passwords,
            refused_publish: None,
            sessions: SpaceSettingsPatch::default(),
        })?;
        let device_type =
            DeviceType::parse_optional(&device.r#type).map_err(|error| FieldViolation::new("type", error))?;
        let topic_aliases = device.topic_aliases.map(|aliases| topic_aliases(aliases.pairs));
        let of_registry = self.kept_labels_of(&registry).into_iter().flatten();
        let kept_labels = self.kept_labels.iter().chain(of_registry).cloned().collect();
        Ok((
            PutAttributes { kept_labels, ..attributes },
            credentials,
            PutEntity::Device { registry, device_type, topic_aliases, disabled: device.disabled },
        ))
    }

    fn broker(&self, broker: pb::Broker) -> Result<Parts, FieldViolation> {
        let folder_id = self.folder(&broker.folder_id)?;
        let log_options = broker.log.map(|log| log_options(log, &folder_id)).transpose()?;
        let (attributes, credentials) = self.common(ObjectFields {
            id: &broker.id,
            name: &broker.name,
            description: broker.description,
            labels: broker.labels,
            created_at: broker.created_at,
            certificates: broker.certificates,
            passwords: broker.passwords,
            refused_publish: refused_publish(broker.refused_publish)?,
            sessions: sessions_patch(broker.session_expiry_s, broker.device_queue, broker.backend_queue)?,
        })?;
        Ok((attributes, credentials, PutEntity::Broker { folder_id, log_options, retained: broker.retained }))
    }

    fn folder(&self, given: &str) -> Result<FolderId, FieldViolation> {
        let folder = if given.is_empty() { self.folder_id.as_str() } else { given };
        match folder.chars().count() {
            0 => Err(FieldViolation::new("folder_id", "must not be empty")),
            1..=id::ID_CHARACTERS_MAX => Ok(FolderId::new(folder)),
            count => {
                let rule = format!("must have at most {} characters (got {count})", id::ID_CHARACTERS_MAX);
                Err(FieldViolation::new("folder_id", rule))
            }
        }
    }

    fn common(&self, common: ObjectFields<'_>) -> Result<(PutAttributes, PutCredentials), FieldViolation> {
        let ObjectFields {
            id,
            name,
            description,
            labels: pairs,
            created_at,
            certificates,
            passwords,
            refused_publish,
            sessions,
        } = common;
        if id.is_empty() && name.is_empty() {
            return Err(FieldViolation::new("name", "must not be empty, unless there is an id"));
        }
        if !id.is_empty() {
            id::check(id).map_err(|error| FieldViolation::new("id", error))?;
        }
        if !self.new_id.is_empty() {
            id::check(&self.new_id).map_err(|error| FieldViolation::new("new_id", error))?;
        }
        check_name(name).map_err(|error| FieldViolation::new("name", error))?;
        let described = description.as_deref().unwrap_or_default();
        check_description(described).map_err(|error| FieldViolation::new("description", error))?;
        let text = |text: &str| (!text.is_empty()).then(|| SmolStr::new(text));
        let attributes = PutAttributes {
            id: text(id),
            fresh_id: match self.new_id.as_str() {
                "" => fresh_id(),
                id => id.into(),
            },
            name: text(name),
            description: description.map(Into::into),
            labels: pairs.map(|pairs| labels(&pairs.pairs)).transpose()?,
            created_at: created_at.map(time).transpose()?,
            refused_publish,
            sessions,
            ..PutAttributes::default()
        };
        let credentials = PutCredentials {
            certificates: certificates.into_iter().map(new_certificate).collect::<Result<_, _>>()?,
            passwords: passwords.iter().map(|it| self.password(it)).collect::<Result<_, _>>()?,
            is_all: self.is_prune,
            kept_kind: None,
        };
        Ok((attributes, credentials))
    }

    fn password(&self, password: &pb::Password) -> Result<NewPassword, FieldViolation> {
        id::check(&password.id).map_err(|error| FieldViolation::new("passwords", format!("id {error}")))?;
        let hash = match password.hash.as_str() {
            "" if self.is_dry_run => HASH_OF_DRY_RUN,
            // The catalog checks whether the password already exists.
            "" => "",
            hash if hash::is_usable(hash) => hash,
            _ => {
                let rule = format!(
                    "hash of {:?} must be Argon2id in PHC string format, a bcrypt or Mosquitto hash, or from an export",
                    password.id
                );
                return Err(FieldViolation::new("passwords", rule));
            }
        };
        Ok(NewPassword { id: PasswordId::new(&password.id), hash: Arc::from(hash) })
    }
}

fn new_certificate(certificate: pb::Certificate) -> Result<NewCertificate, FieldViolation> {
    const FIELD: &str = "certificates";
    match certificate.certificate {
        Some(pb::certificate::Certificate::Pem(text)) => read_certificate(FIELD, &text),
        Some(pb::certificate::Certificate::Sha256(digest)) => {
            let digest = CertificateDigest::try_from(&*digest).map_err(|_| {
                FieldViolation::new(FIELD, format!("sha256 must have 32 bytes (got {})", digest.len()))
            })?;
            let fingerprint = match certificate.fingerprint.as_str() {
                "" => Fingerprint::from_sha1(digest.first_chunk().expect("a digest has 32 bytes")),
                text => Fingerprint::parse(text).map_err(|error| FieldViolation::new(FIELD, error))?,
            };
            Ok(NewCertificate { digest, fingerprint, certificate_data: Arc::from("") })
        }
        None => Err(FieldViolation::new(FIELD, "must each have pem or sha256")),
    }
}

fn time(at: prost_types::Timestamp) -> Result<Timestamp, FieldViolation> {
    let seconds = u64::try_from(at.seconds).ok();
    let nanoseconds = seconds.and_then(|seconds| seconds.checked_mul(1_000_000_000));
    let nanoseconds = nanoseconds.zip(u64::try_from(at.nanos).ok().filter(|nanos| *nanos < 1_000_000_000));
    let nanoseconds = nanoseconds.and_then(|(whole, rest)| whole.checked_add(rest));
    let missed = || FieldViolation::new("created_at", "must be from 1970 to 2554");
    nanoseconds.map(Timestamp::from_nanoseconds).ok_or_else(missed)
}

fn log_options(log: pb::LogOptions, folder_id: &FolderId) -> Result<LogOptions, FieldViolation> {
    let invalid = |error| FieldViolation::new("log", error);
    let destination = match log.destination {
        None => LogOptions::default_for(folder_id).destination,
        Some(pb::log_options::Destination::LogGroupId(id)) => Some(LogDestination::LogGroup(id.into())),
        Some(pb::log_options::Destination::FolderId(id)) => Some(LogDestination::Folder(id.into())),
    };
    let min_level = LogLevel::try_from(log.min_level).map_err(invalid)?;
    let options = LogOptions { disabled: log.disabled, destination, min_level };
    options.check().map_err(invalid)?;
    Ok(options)
}

/// Converts a registry for a fleet file.
pub fn registry_to_pb(
    registry: &Registry,
    rules: &[Rule],
    authorities: Vec<Entry>,
    seen: String,
    omits_passwords: bool,
    credentials: Credentials,
) -> pb::FleetObject {
    let (certificates, passwords) = credentials;
    let registry = pb::Registry {
        id: registry.id.to_string(),
        folder_id: registry.attributes.folder_id.to_string(),
        name: registry.attributes.name.to_string(),
        description: description(&registry.attributes.description),
        labels: pairs(&registry.attributes.labels),
        certificates,
        passwords,
        created_at: Some(timestamp(registry.attributes.created_at)),
        disabled: (registry.status == RegistryStatus::Disabled).then_some(true),
        log: log_to_pb(&registry.attributes.log_options, &registry.attributes.folder_id),
        refused_publish: refused_publish_to_pb(registry.attributes.refused_publish),
        session_expiry_s: Some(registry.attributes.sessions.expiry_s),
        device_queue: Some(limits_to_pb(registry.attributes.sessions.device_queue)),
        backend_queue: Some(limits_to_pb(registry.attributes.sessions.backend_queue)),
        mailbox_s: Some(registry.attributes.sessions.mailbox_s).filter(|seconds| *seconds > 0),
        reject_expired_certificates: Some(registry.attributes.sessions.reject_expired_certificates),
        // Turning off the setting that it needs turns it off too.
        disconnect_expired_certificates: registry
            .attributes
            .sessions
            .reject_expired_certificates
            .then_some(registry.attributes.sessions.disconnect_expired_certificates),
        omits_passwords,
        kept_labels: None,
        seen,
        private_monitoring: Some(registry.attributes.sessions.topics.private_monitoring),
        strict_topics: Some(registry.attributes.sessions.topics.strict_topics),
        support_commands: Some(&registry.attributes.sessions.support_commands)
            .filter(|it| !it.is_empty())
            .map(|it| pb::SubtopicFilters { filters: it.to_vec() }),
        silent_after: (!registry.silent_after().is_off()).then(|| registry.silent_after().to_string()),
        sessions_per_device: Some(registry.attributes.sessions.sessions_per_device).filter(|max| *max > 0),
        recent_messages: Some(registry.attributes.sessions.recent_messages.kept.as_str().to_owned()),
        authorities: (!authorities.is_empty()).then_some(pb::AuthorityList { authorities }),
        rules: (!rules.is_empty()).then(|| pb::RuleList { rules: rules.iter().map(rule).collect() }),
    };
    pb::FleetObject { object: Some(Object::Registry(registry)) }
}

/// Converts a device for a fleet file.
pub fn device_to_pb(device: &Device, credentials: Credentials) -> pb::FleetObject {
    let (certificates, passwords) = credentials;
    let aliases = &device.topic_aliases;
    let device = pb::Device {
        id: device.id.to_string(),
        registry_id: device.registry_id.to_string(),
        name: device.name.to_string(),
        description: description(&device.description),
        labels: pairs(&device.labels),
        topic_aliases: (!aliases.is_empty()).then(|| pb::Pairs { pairs: topic_aliases_to_pb(aliases) }),
        certificates,
        passwords,
        created_at: Some(timestamp(device.created_at)),
        disabled: device.is_disabled.then_some(true),
        r#type: if device.device_type.is_application() {
            device.device_type.to_string()
        } else {
            String::new()
        },
    };
    pb::FleetObject { object: Some(Object::Device(device)) }
}

/// Converts a broker for a fleet file.
pub fn broker_to_pb(broker: &Broker, seen: String, credentials: Credentials) -> pb::FleetObject {
    let (certificates, passwords) = credentials;
    let broker = pb::Broker {
        id: broker.id.to_string(),
        folder_id: broker.attributes.folder_id.to_string(),
        name: broker.attributes.name.to_string(),
        description: description(&broker.attributes.description),
        labels: pairs(&broker.attributes.labels),
        certificates,
        passwords,
        created_at: Some(timestamp(broker.attributes.created_at)),
        log: log_to_pb(&broker.attributes.log_options, &broker.attributes.folder_id),
        refused_publish: refused_publish_to_pb(broker.attributes.refused_publish),
        session_expiry_s: Some(broker.attributes.sessions.expiry_s),
        device_queue: Some(limits_to_pb(broker.attributes.sessions.device_queue)),
        backend_queue: Some(limits_to_pb(broker.attributes.sessions.backend_queue)),
        retained: Some(broker.retained),
        seen,
    };
    pb::FleetObject { object: Some(Object::Broker(broker)) }
}

/// An entity's certificates and passwords in a fleet file.
pub type Credentials = (Vec<pb::Certificate>, Vec<pb::Password>);

/// Converts a certificate for a fleet file.
pub fn certificate_to_pb(certificate: &Certificate) -> pb::Certificate {
    use pb::certificate::Certificate::{Pem, Sha256};
    match &*certificate.certificate_data.text() {
        "" => pb::Certificate {
            certificate: Some(Sha256(certificate.digest.to_vec().into())),
            fingerprint: certificate.fingerprint.to_string(),
        },
        text => {
            // Older releases registered the CA of a chain that starts with it. An export must keep that identity.
            let is_chain = text.matches("-----BEGIN ").count() > 1;
            let pinned = is_chain.then(|| parse_pinned(text, Some(&certificate.fingerprint)).ok()).flatten();
            let text = pinned.map_or_else(|| text.to_owned(), |(_, text)| text.into_owned());
            pb::Certificate { certificate: Some(Pem(text)), fingerprint: String::new() }
        }
    }
}

/// Converts a password for a fleet file.
pub fn password_to_pb(password: &Password) -> pb::Password {
    pb::Password { id: password.id.to_string(), hash: password.hash.to_string() }
}

fn description(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_string())
}

fn pairs(labels: &Labels) -> Option<pb::Pairs> {
    (!labels.is_empty()).then(|| pb::Pairs { pairs: labels_to_pb(labels) })
}

/// `None` if the options are the defaults for a new resource of the folder.
fn log_to_pb(options: &LogOptions, folder_id: &FolderId) -> Option<pb::LogOptions> {
    let usual = LogOptions::default_for(folder_id);
    let destination = options.destination.as_ref().filter(|_| options.destination != usual.destination);
    (*options != usual).then(|| pb::LogOptions {
        disabled: options.disabled,
        destination: destination.map(|destination| match destination {
            LogDestination::LogGroup(id) => pb::log_options::Destination::LogGroupId(id.to_string()),
            LogDestination::Folder(id) => pb::log_options::Destination::FolderId(id.to_string()),
        }),
        min_level: options.min_level.number(),
    })
}
