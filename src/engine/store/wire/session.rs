//! Encodes and decodes sessions and their commands.

use std::net::IpAddr;

use bytes::Bytes;
use rookery_proto::rookery::storage::v1 as pb;
use smol_str::SmolStr;

use super::device_type::{device_type_from_wire, device_type_to_wire};
use super::persistent::{request_from_wire, request_to_wire, will_from_wire, will_to_wire};
use super::resource::{digest, qos_from_wire, space_from_wire, space_to_wire, time};
use super::{WireError, external, required};
use crate::domain::catalog::{ChangeSubscriptions, CloseSession, OpenSession};
use crate::domain::connection_event::End;
use crate::domain::credential::CredentialReference;
use crate::domain::id::{DeviceId, PasswordId, TokenId};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::session::{Session, SessionId};
use crate::domain::subscription::{SubscriptionOptions, Subscriptions};
use crate::mqtt::version::Version;
use pb::session::Credential;

pub(super) fn id_to_wire(id: SessionId) -> pb::SessionId {
    let SessionId { node, shard, index, generation } = id;
    pb::SessionId { node, lane: shard.into(), index, generation }
}

pub(super) fn id_from_wire(id: Option<pb::SessionId>) -> Result<SessionId, WireError> {
    let pb::SessionId { node, lane: shard, index, generation } = required(id, "session id")?;
    let shard = u16::try_from(shard).map_err(|_| WireError::Malformed { field: "lane" })?;
    Ok(SessionId { node, shard, index, generation })
}

fn subscription_to_wire(filter: &str, options: SubscriptionOptions) -> pb::Subscription {
    pb::Subscription {
        filter: filter.to_owned(),
        qos: options.qos.bits().into(),
        flags: options.flags().into(),
        identifier: options.identifier.unwrap_or(0),
    }
}

pub(super) fn options_from_wire(subscription: &pb::Subscription) -> Result<SubscriptionOptions, WireError> {
    let unknown = WireError::UnknownValue { field: "flags", value: subscription.flags.into() };
    let flags = u8::try_from(subscription.flags).map_err(|_| unknown.clone())?;
    let identifier = (subscription.identifier != 0).then_some(subscription.identifier);
    SubscriptionOptions::new(qos_from_wire(subscription.qos)?, flags, identifier).ok_or(unknown)
}

fn version_to_wire(version: Version) -> u32 {
    match version {
        Version::V3_1 => 3,
        Version::V3_1_1 => 0,
        Version::V5 => 5,
    }
}

pub(super) fn version_from_wire(level: u32) -> Result<Version, WireError> {
    match level {
        0 => Ok(Version::V3_1_1),
        3 => Ok(Version::V3_1),
        5 => Ok(Version::V5),
        _ => Err(WireError::UnknownValue { field: "protocol level", value: level.into() }),
    }
}

fn principal_from_wire(space: SpaceId, device_id: String) -> Result<Principal, WireError> {
    match (space, device_id.is_empty()) {
        (SpaceId::Registry(registry), false) => {
            Ok(Principal::Device { device: DeviceId::new(device_id), registry })
        }
        (SpaceId::Registry(registry), true) => Ok(Principal::Registry(registry)),
        (SpaceId::Broker(broker), true) => Ok(Principal::Broker(broker)),
        (SpaceId::Broker(_), false) => Err(WireError::Malformed { field: "device_id" }),
    }
}

fn credential_to_wire(credential: &CredentialReference) -> Credential {
    match credential {
        CredentialReference::Certificate(digest) => {
            Credential::CertificateDigest(Bytes::copy_from_slice(digest))
        }
        CredentialReference::Password(id) => Credential::PasswordId(id.to_string()),
        CredentialReference::Token(id) => Credential::TokenId(id.to_string()),
        CredentialReference::External(credential) => {
            Credential::External(external::credential_to_wire(credential))
        }
    }
}

fn credential_from_wire(credential: Credential) -> Result<CredentialReference, WireError> {
    Ok(match credential {
        Credential::CertificateDigest(bytes) => {
            CredentialReference::Certificate(digest(&bytes, "certificate digest")?)
        }
        Credential::PasswordId(id) => CredentialReference::Password(PasswordId::new(id)),
        Credential::TokenId(id) => CredentialReference::Token(TokenId::new(id)),
        Credential::External(wire) => {
            CredentialReference::External(external::credential_from_wire(wire)?.into())
        }
    })
}

fn address_to_wire(address: IpAddr) -> Bytes {
    match address {
        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
    }
}

pub(super) fn address_from_wire(bytes: &[u8]) -> Result<Option<IpAddr>, WireError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    address.map(Some).map_err(|_| WireError::Malformed { field: "peer" })
}

pub(super) fn open_to_wire(open: &OpenSession) -> pb::OpenSession {
    let session = pb::Session {
        // The catalog looks the type up when it opens the session.
        device_type: 0,
        id: Some(id_to_wire(open.id)),
        epoch: open.epoch,
        space: Some(space_to_wire(&open.principal.space())),
        device_id: open.principal.device().map(ToString::to_string).unwrap_or_default(),
        client_id: open.client_id.to_string(),
        credential: Some(credential_to_wire(&open.credential)),
        peer: open.peer.map(address_to_wire).unwrap_or_default(),
        opened_at: open.at.nanoseconds,
        subscriptions: Vec::new(),
        protocol_level: version_to_wire(open.version),
    };
    let (request, will) = (open.request.map(request_to_wire), open.will.as_ref().map(will_to_wire));
    pb::OpenSession { session: Some(session), request, will, notes_use: open.notes_use }
}

pub(super) fn open_from_wire(open: pb::OpenSession) -> Result<OpenSession, WireError> {
    let session = session_from_wire(required(open.session, "session")?)?;
    if !session.subscriptions.is_empty() {
        return Err(WireError::Malformed { field: "subscriptions" });
    }
    let Session { id, epoch, principal, client_id, credential, peer, opened_at, version, .. } = session;
    let request = open.request.map(request_from_wire).transpose()?;
    let will = open.will.map(will_from_wire).transpose()?;
    Ok(OpenSession {
        id,
        epoch,
        principal,
        client_id,
        credential,
        peer,
        at: opened_at,
        version,
        request,
        will,
        notes_use: open.notes_use,
    })
}

pub(super) fn close_to_wire(close: &CloseSession) -> pb::CloseSession {
    let CloseSession { id, epoch, at, publishes_will, expiry_s, reason } = *close;
    let reason = reason.map_or("", End::code).to_owned();
    pb::CloseSession { id: Some(id_to_wire(id)), epoch, at: at.nanoseconds, publishes_will, expiry_s, reason }
}

pub(super) fn close_from_wire(close: pb::CloseSession) -> Result<CloseSession, WireError> {
    let pb::CloseSession { id, epoch, at, publishes_will, expiry_s, reason } = close;
    Ok(CloseSession {
        id: id_from_wire(id)?,
        epoch,
        at: time(at),
        publishes_will,
        expiry_s,
        reason: End::parse(&reason),
    })
}

pub(super) fn subscriptions_to_wire(change: &ChangeSubscriptions) -> pb::ChangeSubscriptions {
    let added = change.added.iter();
    pb::ChangeSubscriptions {
        id: Some(id_to_wire(change.id)),
        epoch: change.epoch,
        added: added.map(|(filter, options)| subscription_to_wire(filter, *options)).collect(),
        wants_stored: change.wants_stored.clone(),
        removed: change.removed.iter().map(SmolStr::to_string).collect(),
        subscriptions_max: change.subscriptions_max,
    }
}

pub(super) fn subscriptions_from_wire(
    change: pb::ChangeSubscriptions,
) -> Result<ChangeSubscriptions, WireError> {
    let added = change.added.into_iter();
    let added = added.map(|added| Ok((added.filter.as_str().into(), options_from_wire(&added)?)));
    Ok(ChangeSubscriptions {
        id: id_from_wire(change.id)?,
        epoch: change.epoch,
        added: added.collect::<Result<_, WireError>>()?,
        wants_stored: change.wants_stored,
        removed: change.removed.into_iter().map(SmolStr::from).collect(),
        subscriptions_max: change.subscriptions_max,
    })
}

pub(super) fn session_to_wire(session: &Session) -> pb::Session {
    pb::Session {
        id: Some(id_to_wire(session.id)),
        epoch: session.epoch,
        space: Some(space_to_wire(&session.principal.space())),
        device_id: session.principal.device().map(ToString::to_string).unwrap_or_default(),
        client_id: session.client_id.to_string(),
        credential: Some(credential_to_wire(&session.credential)),
        peer: session.peer.map(address_to_wire).unwrap_or_default(),
        opened_at: session.opened_at.nanoseconds,
        subscriptions: session
            .subscriptions
            .iter()
            .map(|(filter, options)| subscription_to_wire(filter, options))
            .collect(),
        protocol_level: version_to_wire(session.version),
        device_type: device_type_to_wire(session.device_type),
    }
}

pub(super) fn session_from_wire(session: pb::Session) -> Result<Session, WireError> {
    let mut filters = std::collections::HashSet::new();
    if !session.subscriptions.iter().all(|subscription| filters.insert(subscription.filter.as_str())) {
        return Err(WireError::Malformed { field: "subscriptions" });
    }
    let list = session.subscriptions.iter();
    let list = list.map(|entry| Ok((entry.filter.as_str(), options_from_wire(entry)?)));
    let list = list.collect::<Result<Vec<_>, WireError>>()?;
    let subscriptions =
        Subscriptions::new(list).map_err(|_| WireError::Malformed { field: "subscriptions" })?;
    Ok(Session {
        id: id_from_wire(session.id)?,
        epoch: session.epoch,
        principal: principal_from_wire(space_from_wire(session.space)?, session.device_id)?,
        client_id: session.client_id.into(),
        credential: credential_from_wire(required(session.credential, "credential")?)?,
        peer: address_from_wire(&session.peer)?,
        opened_at: time(session.opened_at),
        version: version_from_wire(session.protocol_level)?,
        device_type: device_type_from_wire(session.device_type)?,
        subscriptions,
    })
}
