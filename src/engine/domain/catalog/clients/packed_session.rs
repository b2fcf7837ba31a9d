//! An offline persistent session as [packed](crate::domain::packed) bytes.
//!
//! The bytes are a sequence of [parts](Part), each after one byte with its length. A broadcast or a search therefore
//! reads only the parts that it needs.

use smol_str::SmolStr;

use crate::domain::credential::CredentialReference;
use crate::domain::device_type::DeviceType;
use crate::domain::id::{BrokerId, DeviceId, PasswordId, RegistryId};
use crate::domain::packed::{Pack, pack_slice, unpack_str};
use crate::domain::principal::Principal;
use crate::domain::running_time::RunningInstant;
use crate::domain::session::{Persistence, Session, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::subscription::{SubscriptionOptions, SubscriptionStarts, Subscriptions};
use crate::mqtt::version::Version;

/// Enough for most sessions, so that packing allocates once.
const BUFFER_BYTES: usize = 256;

/// The parts, in the order in which they are packed.
#[derive(Clone, Copy)]
enum Part {
    Username,
    /// Empty if the client ID equals the username.
    ClientId,
    /// The device type, the kind of principal, and a device's registry.
    Owner,
    Subscriptions,
    /// The number of subscriptions, and when each began.
    Starts,
    /// The other fields of [`Persistence`].
    State,
    /// The other fields of [`Session`].
    Details,
}

const REGISTRY: u8 = 0;
const DEVICE: u8 = 1;
const BROKER: u8 = 2;

/// Reads the result of [`Self::pack`].
#[derive(Clone, Copy)]
pub struct PackedSession<'a> {
    pub(in crate::domain::catalog) id: SessionId,
    pub(in crate::domain::catalog) bytes: &'a [u8],
}

impl<'a> PackedSession<'a> {
    /// `None` if the session must stay whole: if it is connected, has an external credential, or has a part of more
    /// than 255 bytes. Whole sessions share their claims and their longer lists of subscriptions.
    pub(in crate::domain::catalog) fn pack(session: &Session, state: &Persistence) -> Option<Vec<u8>> {
        let Persistence { expiry_s, connection: None, attached, left_at, postponed_from, subscribed } = state
        else {
            return None;
        };
        let Session {
            id: _,
            epoch,
            principal,
            client_id,
            credential,
            peer,
            opened_at,
            version,
            subscriptions,
            device_type,
        } = session;
        if client_id.is_empty() {
            return None;
        }
        let own_client_id = if client_id == principal.id() { "" } else { client_id.as_str() };
        let (list, starts) = (subscriptions.as_packed()?, subscribed.as_packed()?);
        let mut bytes = Vec::with_capacity(BUFFER_BYTES);
        for text in [principal.id(), own_client_id] {
            add_part(&mut bytes, |bytes| bytes.extend_from_slice(text.as_bytes()))?;
        }
        add_part(&mut bytes, |bytes| {
            device_type.pack(bytes);
            match principal {
                Principal::Registry(_) => REGISTRY.pack(bytes),
                Principal::Broker(_) => BROKER.pack(bytes),
                Principal::Device { device: _, registry } => {
                    DEVICE.pack(bytes);
                    pack_slice(registry.as_str().as_bytes(), bytes);
                }
            }
        })?;
        add_part(&mut bytes, |bytes| bytes.extend_from_slice(list.as_bytes()))?;
        add_part(&mut bytes, |bytes| {
            starts.len().pack(bytes);
            starts.iter().for_each(|start| start.pack(bytes));
        })?;
        add_part(&mut bytes, |bytes| {
            expiry_s.pack(bytes);
            attached.pack(bytes);
            left_at.pack(bytes);
            postponed_from.map(|from| from.0).pack(bytes);
        })?;
        let (digest, password) = match credential {
            CredentialReference::Certificate(digest) => (Some(*digest), ""),
            CredentialReference::Password(id) => (None, id.as_str()),
            CredentialReference::Token(_) | CredentialReference::External(_) => return None,
        };
        add_part(&mut bytes, |bytes| {
            epoch.pack(bytes);
            peer.pack(bytes);
            opened_at.pack(bytes);
            version.pack(bytes);
            digest.pack(bytes);
            pack_slice(password.as_bytes(), bytes);
        })?;
        Some(bytes)
    }

    fn part(self, part: Part) -> &'a [u8] {
        let rest = (0..part as usize).fold(self.bytes, |rest, _| &rest[1 + usize::from(rest[0])..]);
        &rest[1..=usize::from(rest[0])]
    }

    fn text(self, part: Part) -> &'a str {
        str::from_utf8(self.part(part)).expect("a string was packed")
    }

    pub(super) fn username(self) -> &'a str {
        self.text(Part::Username)
    }

    pub(super) fn client_id(self) -> &'a str {
        Some(self.text(Part::ClientId)).filter(|it| !it.is_empty()).unwrap_or_else(|| self.username())
    }

    pub(super) fn owner(self) -> (Principal, DeviceType) {
        let (username, bytes) = (self.username(), &mut self.part(Part::Owner));
        let device_type = DeviceType::unpack(bytes);
        let principal = match u8::unpack(bytes) {
            REGISTRY => Principal::Registry(RegistryId::new(username)),
            BROKER => Principal::Broker(BrokerId::new(username)),
            _ => Principal::Device {
                device: DeviceId::new(username),
                registry: RegistryId::new(unpack_str(bytes)),
            },
        };
        (principal, device_type)
    }

    pub(super) fn has_subscriptions(self) -> bool {
        !self.part(Part::Subscriptions).is_empty()
    }

    fn starts(self) -> impl Iterator<Item = Stamp> {
        let mut bytes = self.part(Part::Starts);
        let count = usize::unpack(&mut bytes);
        (0..count).map(move |_| Stamp::unpack(&mut bytes))
    }

    /// The options of the subscriptions that match a topic name, and began no later than `latest`.
    pub(in crate::domain::catalog) fn subscribed_by(
        self,
        name: &str,
        latest: Stamp,
    ) -> Vec<SubscriptionOptions> {
        let start_of = |position| self.starts().nth(position).expect("each subscription has a start");
        SubscriptionStarts::matching_packed(self.text(Part::Subscriptions), start_of, name, latest)
    }

    pub(in crate::domain::catalog) fn state(self) -> Persistence {
        let bytes = &mut self.part(Part::State);
        Persistence {
            expiry_s: Pack::unpack(bytes),
            connection: None,
            attached: Pack::unpack(bytes),
            left_at: Pack::unpack(bytes),
            postponed_from: Option::<u64>::unpack(bytes).map(RunningInstant),
            subscribed: SubscriptionStarts::from_packed(self.starts()),
        }
    }

    pub(in crate::domain::catalog) fn session(self) -> Session {
        let ((principal, device_type), bytes) = (self.owner(), &mut self.part(Part::Details));
        Session {
            id: self.id,
            principal,
            device_type,
            client_id: SmolStr::new(self.client_id()),
            subscriptions: Subscriptions::from_packed(self.text(Part::Subscriptions)),
            epoch: Pack::unpack(bytes),
            peer: Pack::unpack(bytes),
            opened_at: Pack::unpack(bytes),
            version: Pack::unpack(bytes),
            credential: match Option::unpack(bytes) {
                Some(digest) => CredentialReference::Certificate(digest),
                None => CredentialReference::Password(PasswordId::new(unpack_str(bytes))),
            },
        }
    }
}

/// Adds what `write` produces, after its length. Returns `None` if the length exceeds one byte.
fn add_part(bytes: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) -> Option<()> {
    let start = bytes.len();
    bytes.push(0);
    write(bytes);
    bytes[start] = u8::try_from(bytes.len() - start - 1).ok()?;
    Some(())
}

impl Pack for DeviceType {
    fn pack(&self, bytes: &mut Vec<u8>) {
        bytes.push(match self {
            Self::Device => 0,
            Self::User => 1,
            Self::Service => 2,
        });
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        [Self::Device, Self::User, Self::Service][usize::from(u8::unpack(bytes))]
    }
}

impl Pack for Version {
    fn pack(&self, bytes: &mut Vec<u8>) {
        bytes.push(match self {
            Self::V3_1 => 0,
            Self::V3_1_1 => 1,
            Self::V5 => 2,
        });
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        [Self::V3_1, Self::V3_1_1, Self::V5][usize::from(u8::unpack(bytes))]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::id::TokenId;
    use crate::domain::timestamp::Timestamp;
    use crate::mqtt::qos::QoS;

    const FILTERS: [&str; 2] = ["$me/device/#", "$me/registry/#"];

    fn stamp(serial: u32) -> Stamp {
        Stamp { term: 1_799_000_000_000, index: 50_000_000, serial }
    }

    /// A sleeping device, whose subscriptions began at the stamps 0, 1 and so on.
    fn sleeping(filters: &[&str]) -> (Session, Persistence) {
        let subscriptions =
            Subscriptions::new(filters.iter().map(|it| (*it, QoS::AtLeastOnce.into()))).unwrap();
        let starts = Vec::from_iter((0..filters.len() as u32).map(stamp));
        let state = Persistence {
            expiry_s: 604_800,
            connection: None,
            attached: stamp(9),
            left_at: Some(Timestamp::from_nanoseconds(u64::MAX)),
            postponed_from: None,
            subscribed: SubscriptionStarts::new(&subscriptions, &starts).unwrap(),
        };
        let session = Session {
            id: SessionId::last_of(0),
            epoch: 0,
            principal: Principal::Device {
                device: DeviceId::new("meter-0000001"),
                registry: RegistryId::new("meters"),
            },
            client_id: "meter-0000001".into(),
            credential: CredentialReference::Certificate([7; 32]),
            peer: Some([10, 0, 0, 1].into()),
            opened_at: Timestamp::from_nanoseconds(5),
            version: Version::V3_1_1,
            subscriptions,
            device_type: DeviceType::Device,
        };
        (session, state)
    }

    #[test]
    fn every_field_is_unpacked_as_it_was() {
        let (device, state) = sleeping(&FILTERS);
        let other = |principal, version, device_type| Session {
            epoch: 3,
            principal,
            client_id: "ж".repeat(127).into(),
            credential: CredentialReference::Password(PasswordId::new("p".repeat(50))),
            peer: Some([0xff; 16].into()),
            version,
            device_type,
            ..device.clone()
        };
        let postponed =
            Persistence { left_at: None, postponed_from: Some(RunningInstant(8)), ..state.clone() };
        for (session, state) in [
            (device.clone(), state.clone()),
            (other(Principal::Registry(RegistryId::new("r")), Version::V5, DeviceType::User), postponed),
            (other(Principal::Broker(BrokerId::new("b")), Version::V3_1, DeviceType::Service), state),
            sleeping(&[]),
        ] {
            let bytes = PackedSession::pack(&session, &state).unwrap();
            let packed = PackedSession { id: session.id, bytes: &bytes };
            assert_eq!(packed.has_subscriptions(), !session.subscriptions.is_empty());
            assert_eq!((packed.session(), packed.state()), (session, state));
        }
    }

    #[test]
    fn a_sleeping_device_is_small_and_has_the_starts_of_its_subscriptions() {
        let (session, state) = sleeping(&FILTERS);
        let bytes = PackedSession::pack(&session, &state).unwrap();
        assert!(bytes.len() <= 160, "{}", bytes.len());
        let packed = PackedSession { id: session.id, bytes: &bytes };
        let found = [0, 1].map(|serial| packed.subscribed_by("$me/registry/config", stamp(serial)));
        assert_eq!(found, [vec![], vec![SubscriptionOptions::from(QoS::AtLeastOnce)]]);
    }

    #[test]
    fn connected_large_and_unusual_sessions_stay_whole() {
        let (session, state) = sleeping(&FILTERS);
        let token = CredentialReference::Token(TokenId::new("t"));
        for (session, state) in [
            (session.clone(), Persistence { connection: Some(SessionId::first_of(1)), ..state.clone() }),
            (Session { client_id: "".into(), ..session.clone() }, state.clone()),
            (Session { client_id: "c".repeat(256).into(), ..session.clone() }, state.clone()),
            (Session { credential: token, ..session }, state),
            sleeping(&[&"f".repeat(254)]),
        ] {
            assert_eq!(PackedSession::pack(&session, &state), None, "{session:?}");
        }
    }
}
