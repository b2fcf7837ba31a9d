//! Streams a fleet export, converting one page of devices at a time.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::{Stream, StreamExt as _, stream};
use rookery_engine::domain::catalog::{Broker, Catalog, Device, Gate, Owner, PageRequest, Registry};
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::output::OutputSizeLimit;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_outputs::definition::queue_size;
use rookery_outputs::gateways::GatewayBinding;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::outputs::v1::output::Target;
use rookery_thresholds::Threshold;
use tonic::Status;

use super::{access_labels, revocations};
use crate::api::access::decision::denied;
use crate::api::convert::authority::entry_to_pb;
use crate::api::convert::fleet::{
    Credentials, broker_to_pb, certificate_to_pb, device_to_pb, password_to_pb, registry_to_pb,
};
use crate::api::convert::identity::{
    authenticator_settings, authenticator_without_header_values, issuer_settings,
};
use crate::api::convert::output::{keys_to_pb, keys_without_header_values};
use crate::api::grpc::request::run_blocking;

/// The number of devices per page.
const DEVICES_AT_ONCE: Threshold = Threshold::new(100, 2);

/// While the cluster can be rolled back, the previous release must be able to apply an export. In format 11, these
/// keys only state what that release does anyway.
fn omit_defaults_of_format_12(object: &mut pb::FleetObject) {
    match &mut object.object {
        Some(pb::fleet_object::Object::Registry(registry)) => registry.recent_messages = None,
        Some(pb::fleet_object::Object::Output(output)) => {
            if let Some(Target::Alarm(alarm)) = &mut output.target {
                alarm.key = None;
            }
            if let Some(queue) = &mut output.queue {
                queue.bytes.take_if(|bytes| *bytes == OutputSizeLimit::UNLIMITED.to_owned().into());
            }
        }
        _ => {}
    }
}

/// The position of a running export.
struct ExportCursor {
    catalog: Catalog,
    without_passwords: bool,
    registries: VecDeque<Arc<Registry>>,
    brokers: VecDeque<Arc<Broker>>,
    /// The next page of devices of the registry that was sent last.
    devices: Option<(Arc<Registry>, PageRequest)>,
    ready: VecDeque<pb::FleetObject>,
}

/// Denies password hashes to a reader. Omitting them silently would make an incomplete export look like a full one.
pub(super) fn check_access(token: &ApiToken, request: &pb::ExportRequest) -> Result<(), Status> {
    let folder = (!request.folder_id.is_empty()).then(|| FolderId::new(request.folder_id.as_str()));
    let is_editor = token.allows(ApiAction::Change)
        || folder.as_ref().is_some_and(|folder| token.allows_in(folder, ApiAction::Change));
    if is_editor || request.without_passwords {
        return Ok(());
    }
    Err(Status::permission_denied(format!(
        "exporting password hashes: {}; omit them with --without-passwords",
        denied(token, ApiAction::Change, folder.as_ref())
    )))
}

/// Streams the catalog's objects in creation order, which is preserved when the export is applied elsewhere.
pub(super) fn objects(
    catalog: Catalog,
    request: &pb::ExportRequest,
    is_global_admin: bool,
) -> impl Stream<Item = Result<pb::FleetObject, Status>> + use<> {
    let is_selected = |folder_id: &str| request.folder_id.is_empty() || request.folder_id == folder_id;
    let mut registries: Vec<_> = catalog
        .all_registries()
        .filter(|entry| is_selected(entry.attributes.folder_id.as_str()))
        .cloned()
        .collect();
    registries.sort_by(|one, other| {
        (one.attributes.created_at, &one.id).cmp(&(other.attributes.created_at, &other.id))
    });
    let mut brokers: Vec<_> = catalog
        .all_brokers()
        .filter(|entry| is_selected(entry.attributes.folder_id.as_str()))
        .cloned()
        .collect();
    brokers.sort_by(|one, other| {
        (one.attributes.created_at, &one.id).cmp(&(other.attributes.created_at, &other.id))
    });
    let identities = if is_global_admin && request.folder_id.is_empty() {
        identities(&catalog, request.without_passwords)
    } else {
        Vec::new()
    };
    let export = ExportCursor {
        without_passwords: request.without_passwords,
        registries: registries.into(),
        brokers: brokers.into(),
        devices: None,
        ready: VecDeque::new(),
        catalog,
    };
    stream::unfold(export, |mut export| async {
        export.next().await.transpose().map(|object| (object, export))
    })
    .chain(stream::iter(identities).map(Ok))
}

fn identities(catalog: &Catalog, without_passwords: bool) -> Vec<pb::FleetObject> {
    let settings =
        if without_passwords { authenticator_without_header_values } else { authenticator_settings };
    let issuers = catalog.issuers().map(issuer_settings).map(pb::fleet_object::Object::Issuer);
    let authenticators = catalog.authenticators().map(settings).map(pb::fleet_object::Object::Authenticator);
    issuers.chain(authenticators).map(|object| pb::FleetObject { object: Some(object) }).collect()
}

impl ExportCursor {
    async fn next(&mut self) -> Result<Option<pb::FleetObject>, Status> {
        loop {
            if let Some(mut object) = self.ready.pop_front() {
                if !self.catalog.has(Gate::RECENT_MESSAGES) {
                    omit_defaults_of_format_12(&mut object);
                }
                return Ok(Some(object));
            }
            if let Some((registry, page)) = self.devices.take() {
                self.take_devices(registry, &page);
            } else if let Some(registry) = self.registries.pop_front() {
                self.take_revocations(&registry).await?;
                let credentials = self.credentials(&Owner::Registry(registry.id.clone()));
                let rules = self.catalog.rules(&registry.id);
                let rules = rules.map_or(&[][..], |known| known.rules.list());
                let (authorities, table) =
                    (self.catalog.authorities_of(&registry.id), self.catalog.revocations());
                self.ready.push_back(registry_to_pb(
                    &registry,
                    rules,
                    authorities.iter().map(|it| entry_to_pb(it, authorities, table)).collect(),
                    self.catalog.seen_mark(
                        registry.id.as_str(),
                        !access_labels::keys_of(&self.catalog, &registry.id).is_empty(),
                    ),
                    self.without_passwords,
                    credentials,
                ));
                self.take_outputs(&SpaceId::Registry(registry.id.clone()));
                self.devices = Some((registry, PageRequest::first(DEVICES_AT_ONCE.get())));
            } else {
                let Some(broker) = self.brokers.pop_front() else { return Ok(None) };
                let credentials = self.credentials(&Owner::Broker(broker.id.clone()));
                self.ready.push_back(broker_to_pb(
                    &broker,
                    self.catalog.seen_mark(broker.id.as_str(), false),
                    credentials,
                ));
                self.take_outputs(&SpaceId::Broker(broker.id.clone()));
            }
        }
    }

    async fn take_revocations(&mut self, registry: &Arc<Registry>) -> Result<(), Status> {
        let (catalog, registry) = (self.catalog.clone(), Arc::clone(registry));
        let parts = run_blocking(move || revocations::export(&catalog, &registry)).await?;
        let objects = parts.into_iter().map(pb::fleet_object::Object::Revocations);
        self.ready.extend(objects.map(|object| pb::FleetObject { object: Some(object) }));
        Ok(())
    }

    fn take_outputs(&mut self, space: &SpaceId) {
        let settings = if self.without_passwords { keys_without_header_values } else { keys_to_pb };
        for output in self.catalog.outputs_of(space) {
            let mut keys = settings(output);
            // On another cluster, the output would otherwise get `auto`, and drop messages.
            if let Some(queue) = keys.queue.as_mut().filter(|_| queue_size::has_only_age(&output.settings()))
            {
                queue.bytes = Some(OutputSizeLimit::UNLIMITED.to_owned().into());
            }
            self.ready.push_back(pb::FleetObject { object: Some(pb::fleet_object::Object::Output(keys)) });
        }
    }

    fn take_devices(&mut self, registry: Arc<Registry>, page: &PageRequest) {
        let found = self.catalog.devices_of_registry(&registry.id, page);
        let labels_grant_access =
            self.catalog.may_have_other_senders(&SpaceId::Registry(registry.id.clone()))
                || GatewayBinding::all_of(&self.catalog, &registry.id)
                    .iter()
                    .any(|it| it.child_label().is_some());
        for device in &found.items {
            let credentials = self.credentials(&Owner::Device(device.id.clone()));
            self.ready.push_back(device_to_pb(&self.exported(device, labels_grant_access), credentials));
        }
        let after = found.next.map(|next| PageRequest { size: DEVICES_AT_ONCE.get(), after: Some(next) });
        self.devices = after.map(|page| (registry, page));
    }

    /// Applying an export makes its labels the operator's. Where labels can grant built-in topics or assign children to
    /// gateways, copies of claims are therefore left out.
    fn exported(&self, device: &Device, labels_grant_access: bool) -> Device {
        let mut exported = device.clone();
        if labels_grant_access {
            let own = device
                .labels
                .iter()
                .filter(|(key, value)| !self.catalog.may_be_copied_label(device, key, value));
            exported.labels = Labels::from_checked(own.map(|(key, value)| (key.into(), value.into())));
        }
        exported
    }

    fn credentials(&self, owner: &Owner) -> Credentials {
        let certificates = self.catalog.certificates_of(owner).unwrap_or_default();
        let passwords = self.catalog.passwords_of(owner).unwrap_or_default();
        let passwords = passwords.iter().filter(|_| !self.without_passwords);
        (
            certificates.iter().map(|certificate| certificate_to_pb(certificate)).collect(),
            passwords.map(password_to_pb).collect(),
        )
    }
}
