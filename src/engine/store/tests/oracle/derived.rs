//! What the digest of a log entry also covers from format 7 on: mainly the state that the catalog derives from its
//! records, and that the state hash therefore omits. The rules of [`super::description`] apply.

use std::collections::BTreeSet;

use super::description::{Description, list, session, variant};
use crate::domain::authority::identity;
use crate::domain::catalog::tests::history::{START, revival_probes};
use crate::domain::catalog::{
    Catalog, CertificateFilter, Device, Event, Outcome, Owner, PageRequest, Registry, Rejection,
    SessionFilter,
};
use crate::domain::id::{DeviceId, FolderId};
use crate::domain::principal::SpaceId;
use crate::domain::resolve::TopicOptions;
use crate::domain::timestamp::Timestamp;

/// More items than any listing of a generated log has.
const ALL: usize = 1000;

/// The times at which to ask for expiring certificates.
const TIMES: [Timestamp; 4] =
    [START, START.plus_seconds(1000), START.plus_seconds(9000), START.plus_seconds(20 * 86_400)];

impl Description {
    pub(super) fn rejection_cause(&mut self, result: &Result<Outcome, Rejection>) {
        match result {
            Err(Rejection::ProvisioningError(cause)) => self.line("cause", variant(cause)),
            Err(Rejection::NotAdmitted(cause)) => self.line("cause", variant(cause)),
            _ => {}
        }
    }

    /// The sessions and activity of the devices that an entry has affected. A stale lookup may be correct again by the
    /// next checkpoint.
    pub(super) fn affected_devices(&mut self, catalog: &Catalog, events: &[Event]) {
        let affected = events.iter().filter_map(|event| match event {
            Event::SessionOpened { session: it }
            | Event::SessionClosed { session: it, .. }
            | Event::AttachmentChanged { session: it }
            | Event::PersistentSessionEnded { session: it } => it.principal.device(),
            Event::MonitoringChanged { device, .. } => Some(device),
            _ => None,
        });
        for id in affected.collect::<BTreeSet<_>>() {
            self.sessions_of(catalog, id);
            if let Some(device) = catalog.device(id.as_str()) {
                self.activity(catalog, device);
            }
        }
    }

    pub(super) fn derived_state(&mut self, catalog: &Catalog) {
        let (devices, applications) = catalog.device_and_application_totals();
        let (online, offline) = (catalog.applications_online(), catalog.offline_session_count());
        let certificates = catalog.certificate_count();
        self.line("totals", format_args!("{devices} {applications} {online} {offline} {certificates}"));
        self.line("online", format_args!("{:?}", catalog.online()));
        self.line("review", list(catalog.devices_to_review()));
        for registry in ["r1", "r2"].into_iter().filter_map(|id| catalog.registry(id)) {
            self.registry_counts(catalog, registry);
        }
        for device in catalog.devices_of_folder(&FolderId::new("f"), &PageRequest::first(ALL)).items {
            self.activity(catalog, &device);
            self.credentials(catalog, &device);
        }
        self.reads_of_applications(catalog);
        self.revivals(catalog);
    }

    /// From format 8 on: all certificates by expiry, each with the start of the digest that would revoke it.
    pub(super) fn certificate_order(&mut self, catalog: &Catalog) {
        for expires_by_s in [None, Some(TIMES[2].seconds().cast_signed())] {
            let filter = CertificateFilter { expires_by_s, ..CertificateFilter::default() };
            let found = catalog
                .certificates_after(&filter, None)
                .map(|(owner, it)| format!("{}={}/{}", owner.id(), it.fingerprint, identity(it)[0]));
            self.line("by expiry", format_args!("{} {}", catalog.count_certificates(&filter), list(found)));
        }
    }

    fn sessions_of(&mut self, catalog: &Catalog, id: &DeviceId) {
        let filter = SessionFilter { entity: Some(id.as_str().into()), ..SessionFilter::default() };
        let persistent = catalog.persistent_sessions(&filter, &PageRequest::first(ALL)).items;
        self.line("persistent", format_args!("{id} {}", persistent.len()));
        for it in &persistent {
            let found = list(catalog.persistent_session_of_client(&it.principal, &it.client_id));
            let state = catalog.capped_persistence(it.id).map(|state| {
                let left_at = list(state.left_at.map(Timestamp::seconds));
                format!("{} {} {left_at}", state.expiry_s, list(state.connection))
            });
            self.line("session", format_args!("{} {found} {}", session(it), list(state)));
        }
        for it in catalog.sessions(&filter, &PageRequest::first(ALL)).items {
            self.line("connection", format_args!("{} {}", it.id, list(catalog.persistent_session_of(it.id))));
        }
    }

    fn activity(&mut self, catalog: &Catalog, device: &Device) {
        let id = &device.id;
        let times = list(catalog.monitoring(id).map(|it| it.to_json(&device.registry_id, id)));
        let since = [catalog.online_since(device), catalog.offline_since(device)];
        let [online, offline] = since.map(|at| list(at.map(Timestamp::seconds)));
        let (threshold, is_silent) = (list(catalog.silence_threshold_s(device)), catalog.is_silent(id));
        self.line("activity", format_args!("{id} {times} {online} {offline} {threshold} silent={is_silent}"));
    }

    fn credentials(&mut self, catalog: &Catalog, device: &Device) {
        let owner = Owner::Device(device.id.clone());
        let passwords = list(catalog.passwords_of(&owner).unwrap().iter().map(|it| &it.id));
        let certificates = list(catalog.certificates_of(&owner).unwrap().iter().map(|it| {
            let found = catalog.by_certificate(&it.digest).map(|found| found.principal.id().to_owned());
            format!("{}={}", it.fingerprint, list(found))
        }));
        let expiry = list(catalog.certificate_expiry(device).map(|it| it.not_after_s));
        let expiring = list(TIMES.map(|now| catalog.has_expiring_certificate(device, now)));
        let (id, device_type) = (&device.id, device.device_type);
        self.line("credentials", format_args!("{id} {device_type} {passwords} {certificates} {expiry}"));
        self.line("expiring", expiring);
    }

    fn registry_counts(&mut self, catalog: &Catalog, registry: &Registry) {
        let id = &registry.id;
        let counts = [
            catalog.device_count(id),
            catalog.application_count(id),
            catalog.devices_online(id),
            catalog.silent_devices(id) as u64,
            catalog.persistent_sessions_of_space_count(&SpaceId::Registry(id.clone())),
        ];
        self.line("counts", format_args!("{id} {}", list(counts)));
        for now in TIMES {
            let next = list(catalog.next_certificate_expiry_s(registry, now));
            self.line(
                "expiries",
                format_args!("{} {next}", catalog.expiring_certificate_count(registry, now)),
            );
        }
    }

    /// These reads use the label index.
    fn reads_of_applications(&mut self, catalog: &Catalog) {
        let connections = catalog.sessions(&SessionFilter::default(), &PageRequest::first(ALL)).items;
        for it in connections.iter().filter(|it| it.device_type.is_application()) {
            let found = catalog.stored_for_application(it, "$devices/+/state", TopicOptions::default(), ALL);
            self.line("readable", format_args!("{} {}", it.id, list(found.iter().map(|it| &it.topic))));
        }
    }

    /// These lookups use the removal index.
    fn revivals(&mut self, catalog: &Catalog) {
        let after_the_log = START.plus_seconds(365 * 86_400);
        for (number, probe) in revival_probes().iter().enumerate() {
            let found = catalog.revivals(probe, after_the_log, &[]);
            for (what, at) in &found.revived {
                self.line("revived", format_args!("{} {number} {}", variant(what), at.seconds()));
            }
            for certificate in &found.revoked {
                self.line("revoked", format_args!("{number} {}", certificate.fingerprint));
            }
        }
    }
}
