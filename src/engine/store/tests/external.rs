//! External identities in the log and in snapshots, and commands that race with a change of their authenticator.

use std::sync::Arc;

use super::sample;
use crate::domain::catalog::admission::NotAdmitted;
use crate::domain::catalog::{Command, IdentityChange, OpenSession, ProvisioningChange};
use crate::domain::credential::CredentialReference;
use crate::domain::device_type::DeviceType;
use crate::domain::external_credential::ExternalCredential;
use crate::domain::external_identity::{ClaimedDevice, ExternalApplicant, authenticator_credential};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::identity::{DeviceAdmission, HttpAuthenticator, IdentityEndpoint};
use crate::domain::label_source::LabelSource;
use crate::domain::principal::Principal;
use crate::domain::timestamp::Timestamp;
use crate::domain::topic_list::TopicList;
use crate::store::features::FORMAT_10;
use crate::store::features::{FORMAT_4, FORMAT_5};
use crate::store::wire;

#[test]
fn every_state_reads_back_and_a_changed_authenticator_admits_no_earlier_client() {
    check_states(FORMAT_4, LabelSource::Device);
    check_states(FORMAT_5, LabelSource::Operator);
    let claims = [("site".into(), Some("riga".into())), ("floor".into(), None)];
    check_states(FORMAT_5, LabelSource::of_claims(claims.into()));
    let topics = TopicList::from_checked(["a/#"], ["b", "c/+"]);
    check_states(FORMAT_10, LabelSource::Operator.with_topics(topics));
}

fn check_states(format: u32, labels: LabelSource) {
    let registry = RegistryId::new("r1");
    let first = HttpAuthenticator {
        name: "meters".into(),
        created_at: Timestamp::default(),
        revision: 1,
        endpoint: IdentityEndpoint::default(),
        headers: [].into(),
        username_prefix: "meter".into(),
        admission: DeviceAdmission {
            device_type: DeviceType::Device,
            registry: registry.clone(),
            admits_any: true,
            adopts: false,
            per_minute: 9,
        },
        timeout_ms: 1,
        cache_ms: 0,
        is_status_only: false,
        topics_from: Default::default(),
    };
    let second = HttpAuthenticator { revision: 2, username_prefix: "other".into(), ..first.clone() };
    let credential = ExternalCredential { labels, ..authenticator_credential(&first) };
    let put = |settings| Command::ChangeIdentity(IdentityChange::PutAuthenticator(Arc::new(settings)));
    let admit = |fresh_id: &str, site: &str| {
        let applicant = ExternalApplicant {
            credential: credential.clone(),
            device: ClaimedDevice::new("meter|1", [("site", Some(site)), ("floor", None)].into_iter())
                .unwrap(),
            fresh_id: DeviceId::new(fresh_id),
            at: Timestamp::from_nanoseconds(7),
        };
        Command::ChangeOnboarding(registry.clone(), ProvisioningChange::AdmitExternal(Box::new(applicant)))
    };
    let open = Command::OpenSession(OpenSession {
        principal: Principal::Device { device: DeviceId::new("d8"), registry: registry.clone() },
        credential: CredentialReference::External(Arc::new(credential.clone())),
        ..sample::open_session(20, 100)
    });

    let mut state = sample::state();
    state.enter_format(4);
    let commands = [put(first), admit("d8", "riga"), admit("d9", "oslo"), open.clone(), put(second)];
    for (command, index) in commands.into_iter().zip(200..) {
        assert_eq!(
            sample::decode_up_to(wire::encode_command(&command, format), format).as_ref(),
            Ok(&command)
        );
        state.apply(index, command, &mut Vec::new()).unwrap();
        let mut bytes = Vec::new();
        wire::write_snapshot(&state, format, &mut bytes).unwrap();
        assert_eq!(wire::read_snapshot(&mut &bytes[..], format).unwrap().0, state, "after entry {index}");
    }
    assert_eq!((state.device("d8").unwrap().labels.get("site"), state.device("d9")), (Some("oslo"), None));
    for (late, index) in [admit("d9", "riga"), open].into_iter().zip(300..) {
        assert_eq!(
            state.apply(index, late, &mut Vec::new()).err(),
            Some(NotAdmitted::CredentialRemoved.into())
        );
    }
}
