//! Exports the revocations that concern a registry, and loads them into another cluster.
//!
//! What is not in force is loaded before the put. So a CA never provisions before its revocations are complete, and an
//! interrupted load is repeated. An `unblock`, the release of a hold, the end of a lock-out and the deletion of a CA's
//! revocations are outside changes, and stay.

use std::collections::BTreeMap;

use super::put::ApplyContext;
use prost::Message as _;
use rookery_engine::clock;
use rookery_engine::domain::authority::Authority;
use rookery_engine::domain::catalog::{
    Ancestry, Catalog, Command, CrlUpload, FleetPart, IssuerRevocations, MergeOptions, PartKind,
    ProvisioningBlocks, ProvisioningChange, Put, PutEntity, Registry, Rejection, Resource, SkipRemedy,
    UnappliedPart,
};
use rookery_engine::domain::hex;
use rookery_engine::domain::id::{FolderId, RegistryId};
use rookery_engine::domain::name::check_name;
use rookery_engine::domain::revocation::{CrlKind, IssuerHint, RevocationList, SerialNumber};
use rookery_engine::domain::token::ApiAction;
use rookery_engine::store::CatalogHandle;
use rookery_proto::rookery::fleet::v1 as pb;

use super::target::PutTarget;
use crate::api::convert::authority::{authority, time_text};
use crate::api::error::ApiError;
use crate::api::validate::FieldViolation;

/// The key in a fleet file.
const FIELD: &str = "revocations";

/// The most values in one message or log entry, which then has at most 160 KiB.
const VALUES_MAX: usize = 2000;
/// The memory limit for the revocations of one call: about four million certificates.
const CALL_BYTES_MAX: usize = 256 * 1024 * 1024;
/// A CA's key rarely has more than one name.
const SUBJECTS_MAX: usize = 100;

/// The messages that precede a registry in an export. This may visit every device of the registry.
pub(super) fn export(catalog: &Catalog, registry: &Registry) -> Vec<pb::Revocations> {
    let ProvisioningBlocks { certificates, names, dates } = catalog.provisioning_blocks(&registry.id);
    let mut parts = Vec::new();
    for chunk in certificates.chunks(VALUES_MAX) {
        let certificates = chunk.iter().map(|it| hex::encode(it)).collect();
        parts.push(pb::Revocations { certificates, ..pb::Revocations::default() });
    }
    for chunk in names.chunks(VALUES_MAX) {
        let blocked_names = chunk.iter().map(ToString::to_string).collect();
        parts.push(pb::Revocations { blocked_names, ..pb::Revocations::default() });
    }
    for chunk in dates.chunks(VALUES_MAX) {
        let name_dates = chunk
            .iter()
            .map(|(name, at)| pb::revocations::NameDate {
                name: name.to_string(),
                not_before: time_text(*at),
            })
            .collect();
        parts.push(pb::Revocations { name_dates, ..pb::Revocations::default() });
    }
    for stored in catalog.revocations().issuers().filter(|it| belongs_to(catalog, it, registry)) {
        let (issuer, lists) = (issuer_to_pb(stored), stored.revocations.lists());
        parts.extend(lists.iter().flat_map(|list| list_to_pb(&issuer, list)));
        let is_needed = stored.issuer.is_locked_out
            || catalog.revocations().lineage(&stored.issuer.key_digest).is_linked();
        parts.extend((lists.is_empty() && is_needed).then_some(issuer));
    }
    parts
}

/// CRLs belong to the registry that has their CA. Those of a removed CA still reject registered certificates, so they
/// go with the registry that stored them, or else with the first one of its folder.
fn belongs_to(catalog: &Catalog, stored: &IssuerRevocations, registry: &Registry) -> bool {
    let issuer = &stored.issuer;
    if catalog.authorities_of(&registry.id).iter().any(|it| it.key_digest == issuer.key_digest) {
        return true;
    }
    if registry.attributes.folder_id != issuer.folder
        || catalog.all_authorities().any(|(_, it)| it.key_digest == issuer.key_digest)
    {
        return false;
    }
    let of_folder = || catalog.all_registries().filter(|it| it.attributes.folder_id == issuer.folder);
    let holder = of_folder().find(|it| it.id == issuer.registry).or_else(|| of_folder().next());
    holder.is_some_and(|it| it.id == registry.id)
}

fn issuer_to_pb(IssuerRevocations { issuer, .. }: &IssuerRevocations) -> pb::Revocations {
    pb::Revocations {
        authority: issuer.certificate.to_string(),
        subjects: issuer.subjects.iter().map(|it| hex::encode(it)).collect(),
        locked_out: issuer.is_locked_out,
        continues_key: match issuer.ancestry {
            Ancestry::Continues(predecessor) => hex::encode(&predecessor),
            Ancestry::Undecided | Ancestry::Unrelated => String::new(),
        },
        ..pb::Revocations::default()
    }
}

fn list_to_pb(issuer: &pb::Revocations, list: &RevocationList) -> Vec<pb::Revocations> {
    let empty = pb::Revocations {
        delta: list.kind.is_delta(),
        distribution_point: hex::encode(&list.distribution_point),
        this_update: time_text(list.this_update_s),
        next_update: list.next_update_s.map(time_text).unwrap_or_default(),
        ..issuer.clone()
    };
    let texts = |numbers: &[SerialNumber]| -> Vec<String> {
        let digits = numbers.iter().map(|it| if it.as_bytes().is_empty() { &[0][..] } else { it.as_bytes() });
        digits.map(hex::encode).collect()
    };
    let revoked = list.revoked.chunks(VALUES_MAX);
    let revoked = revoked.map(|it| pb::Revocations { revoked_serial_numbers: texts(it), ..empty.clone() });
    let held = list.held.chunks(VALUES_MAX);
    let held = held.map(|it| pb::Revocations { held_serial_numbers: texts(it), ..empty.clone() });
    let parts: Vec<_> = revoked.chain(held).collect();
    if parts.is_empty() { vec![empty] } else { parts }
}

/// The revocations that precede one registry.
#[derive(Default)]
pub(super) struct ListedRevocations {
    blocks: ProvisioningBlocks,
    /// By the CA's key digest.
    crls: BTreeMap<[u8; 32], ListedCrls>,
}

#[derive(Clone)]
struct ListedCrls {
    authority: Authority,
    subjects: Vec<IssuerHint>,
    lists: Vec<RevocationList>,
    is_locked_out: bool,
    continues: Option<[u8; 32]>,
}

/// What a load has stored, for the plan, and what it has not.
#[derive(Default)]
pub(super) struct LoadedRevocations {
    pub details: Vec<String>,
    pub unapplied: Vec<UnappliedPart>,
}

/// Collects revocations until their registry arrives.
#[derive(Default)]
pub(super) struct PendingRevocations {
    listed: Option<Result<Box<ListedRevocations>, FieldViolation>>,
    call_bytes: usize,
}

impl PendingRevocations {
    pub fn add(&mut self, part: &pb::Revocations) {
        self.call_bytes += part.encoded_len();
        let Ok(listed) = self.listed.get_or_insert_with(|| Ok(Box::default())) else { return };
        let added = match self.call_bytes > CALL_BYTES_MAX {
            true => Err(format!("must have at most {CALL_BYTES_MAX} bytes in one call")),
            false => listed.add(part),
        };
        if let Err(rule) = added {
            self.listed = Some(Err(FieldViolation::new(FIELD, rule)));
        }
    }

    /// The revocations for the next object, or the first error in them.
    pub fn take(&mut self, is_registry: bool) -> Result<Option<Box<ListedRevocations>>, FieldViolation> {
        match self.listed.take() {
            Some(_) if !is_registry => Err(FieldViolation::new(FIELD, "must be followed by a registry")),
            listed => listed.transpose(),
        }
    }
}

impl ListedRevocations {
    fn add(&mut self, part: &pb::Revocations) -> Result<(), String> {
        for text in &part.certificates {
            self.blocks.certificates.push(bytes("certificates", text)?);
        }
        for name in part.blocked_names.iter().filter(|it| !it.is_empty()) {
            check_name(name).map_err(|error| format!("blocked_names: {error}"))?;
            self.blocks.names.push(name.into());
        }
        for date in &part.name_dates {
            check_name(&date.name).map_err(|error| format!("name_dates: {error}"))?;
            self.blocks.dates.push((date.name.as_str().into(), seconds("not_before", &date.not_before)?));
        }
        let serial_numbers = part.revoked_serial_numbers.len() + part.held_serial_numbers.len();
        if part.authority.is_empty() && serial_numbers == 0 {
            return Ok(());
        }
        let (name, certificate) = (FIELD.to_owned(), part.authority.clone());
        let entry = pb::authority_list::Entry { name, certificate, ..Default::default() };
        let authority = authority(&entry, clock::now()).map_err(|error| format!("authority: {error}"))?;
        if !(1..=SUBJECTS_MAX).contains(&part.subjects.len()) {
            return Err(format!("subjects must have 1 to {SUBJECTS_MAX} entries"));
        }
        let subjects = part.subjects.iter().map(|it| bytes("subjects", it)).collect::<Result<_, _>>()?;
        let crls = self.crls.entry(authority.key_digest).or_insert(ListedCrls {
            authority,
            subjects,
            lists: Vec::new(),
            is_locked_out: false,
            continues: None,
        });
        crls.is_locked_out |= part.locked_out;
        if !part.continues_key.is_empty() {
            crls.continues = Some(bytes("continues_key", &part.continues_key)?);
        }
        if part.this_update.is_empty() && serial_numbers == 0 {
            return Ok(());
        }
        let next_update = Some(&part.next_update).filter(|it| !it.is_empty());
        crls.lists.push(RevocationList {
            kind: if part.delta { CrlKind::Delta { released: Vec::new() } } else { CrlKind::PLAIN },
            distribution_point: bytes("distribution_point", &part.distribution_point)?,
            this_update_s: seconds("this_update", &part.this_update)?,
            next_update_s: next_update.map(|it| seconds("next_update", it)).transpose()?,
            revoked: serial_numbers_of(&part.revoked_serial_numbers)?,
            held: serial_numbers_of(&part.held_serial_numbers)?,
        });
        Ok(())
    }

    /// Stores the revocations that are not in force. `has_seen` says that the export is from format 12 or later.
    pub async fn load(
        &self,
        context: &ApplyContext,
        put: &Put,
        options: &MergeOptions,
        has_seen: bool,
    ) -> Result<LoadedRevocations, ApiError> {
        let (target, cluster, mut loaded) =
            (&context.machine, &context.catalog, LoadedRevocations::default());
        let view = target.read(Catalog::clone);
        let registry = RegistryId::new(view.plan_put(put)?.into_result().id.as_str());
        let PutEntity::Registry { folder_id, .. } = &put.entity else { return Ok(loaded) };
        let blocks = view.missing_blocks(&registry, &self.blocks);
        // This includes removed CAs, whose lists, links and lock-outs still apply to registered certificates.
        let missing = self
            .crls
            .values()
            .filter_map(|it| it.missing(&view, &registry, (options, has_seen), &mut loaded.unapplied));
        let missing: Vec<ListedCrls> = missing.collect();
        if blocks == ProvisioningBlocks::default() && missing.is_empty() {
            return Ok(loaded);
        }
        // They are not signed, and a CRL rejects certificates in every folder.
        if !context.author.token.allows(ApiAction::Administer) {
            // Without them, a new registry would admit the revoked certificates of its devices.
            if view.registry(registry.as_str()).is_none() {
                return Err(ApiError::NeedsGlobalAdmin("the revocations of a new registry"));
            }
            let reason = ApiError::NeedsGlobalAdmin("revocations that are not in force").to_string();
            loaded.unapplied.push(UnappliedPart::skipped(FIELD, reason, SkipRemedy::GlobalAdmin));
            return Ok(loaded);
        }
        for batch in block_batches(&blocks) {
            let command = Command::ChangeOnboarding(registry.clone(), ProvisioningChange::Block(batch));
            cluster.until_writable(&command).await?;
            target.make(&command).await?;
        }
        for crls in &missing {
            crls.store(&registry, folder_id, target, cluster).await?;
        }
        let lists = missing.iter().flat_map(|it| &it.lists);
        for (what, count) in [
            ("revoked serial numbers", lists.map(|it| it.revoked.len() + it.held.len()).sum()),
            ("revoked certificates", blocks.certificates.len()),
            ("blocked names", blocks.names.len()),
            ("locked-out CAs", missing.iter().filter(|it| it.is_locked_out).count()),
        ] {
            loaded.details.extend((count > 0).then(|| format!("{what}: {count}")));
        }
        if loaded.details.is_empty() {
            loaded.details.push(FIELD.to_owned());
        }
        Ok(loaded)
    }
}

fn block_batches(blocks: &ProvisioningBlocks) -> Vec<ProvisioningBlocks> {
    let empty = ProvisioningBlocks::default;
    let certificates = blocks
        .certificates
        .chunks(VALUES_MAX)
        .map(|it| ProvisioningBlocks { certificates: it.to_vec(), ..empty() });
    let names =
        blocks.names.chunks(VALUES_MAX).map(|it| ProvisioningBlocks { names: it.to_vec(), ..empty() });
    let dates =
        blocks.dates.chunks(VALUES_MAX).map(|it| ProvisioningBlocks { dates: it.to_vec(), ..empty() });
    certificates.chain(names).chain(dates).collect()
}

impl ListedCrls {
    /// What must be stored for the CA, without what was ended outside; `None` if nothing.
    fn missing(
        &self,
        catalog: &Catalog,
        registry: &RegistryId,
        (options, has_seen): (&MergeOptions, bool),
        unapplied: &mut Vec<UnappliedPart>,
    ) -> Option<Self> {
        let key = &self.authority.key_digest;
        let (stored, mut missing) = (catalog.revocations().of_key(key), self.clone());
        let held = catalog.authorities_of(registry).iter().find(|it| it.key_digest == *key);
        let title = |what: &str| match held {
            Some(authority) => format!("the {what} of CA {}", authority.name),
            None => format!("the {what} of CA {}", self.authority.certificate.fingerprint),
        };
        if let Some(skipped) = catalog.skipped_addition(
            &FleetPart::of_digest(PartKind::Revocations, key),
            &title(FIELD),
            options,
        ) && self.lists.iter().any(|it| !it.revoked.is_empty())
        {
            unapplied.push(skipped);
            missing.lists.clear();
        }
        if self.is_locked_out && !catalog.revocations().is_locked_out(key) {
            // Earlier formats did not record the end of a lock-out.
            let may_have_ended = !has_seen && held.is_some() && stored.is_some() && !options.restores(None);
            let obstacle = catalog
                .skipped_addition(&FleetPart::of_digest(PartKind::LockOut, key), &title("lock-out"), options)
                .or_else(|| {
                    let reason = "it may have been ended since the export";
                    may_have_ended.then(|| {
                        UnappliedPart::skipped(title("lock-out"), reason, SkipRemedy::RestoreRevoked)
                    })
                });
            missing.is_locked_out = obstacle.is_none();
            unapplied.extend(obstacle);
        }
        // An entry that lists nothing is still needed, because a link has no effect without its predecessor.
        let is_empty = |it: &Self| it.lists.is_empty() && !it.is_locked_out && it.continues.is_none();
        let is_withheld = is_empty(&missing) && !is_empty(self);
        (!stored.map_or(is_withheld, |stored| missing.are_part_of(stored))).then_some(missing)
    }

    /// Whether `stored` already rejects every certificate that these lists, their lock-out and their link reject.
    fn are_part_of(&self, stored: &IssuerRevocations) -> bool {
        let IssuerRevocations { issuer, revocations, .. } = stored;
        // The dates decide whether a hold was released since.
        let merged = revocations.merged(&self.lists, true, clock::now().seconds().cast_signed());
        let is_stored = |list: &RevocationList| {
            list.revoked.iter().all(|it| revocations.rejects_where(*it, |_| false))
                && list.held.iter().all(|it| revocations.rejects(*it) || !merged.rejects(*it))
        };
        self.subjects.iter().all(|it| issuer.subjects.contains(it))
            && (issuer.is_locked_out || !self.is_locked_out)
            && (self.continues.is_none() || issuer.ancestry != Ancestry::Undecided)
            && self.lists.iter().all(is_stored)
    }

    /// Merges the lists into what is stored for the CA's key, like uploaded CRLs.
    async fn store(
        &self,
        registry: &RegistryId,
        folder: &FolderId,
        target: &PutTarget,
        cluster: &CatalogHandle,
    ) -> Result<(), ApiError> {
        for subject in &self.subjects {
            let (table, folder) = (target.read(|it| it.revocations().clone()), folder.clone());
            let is_undecided = table.ancestry(&self.authority.key_digest) == Ancestry::Undecided;
            let upload = CrlUpload {
                lists: self.lists.clone(),
                is_locked_out: self.is_locked_out.then_some(true),
                ancestry: self.continues.filter(|_| is_undecided).map(Ancestry::Continues),
                ..CrlUpload::new(registry.clone(), self.authority.clone(), *subject)
            };
            let now_s = clock::now().seconds().cast_signed();
            let planning = tokio::task::spawn_blocking(move || table.plan(&upload, folder, now_s));
            // Only a shutdown cancels the task.
            let interrupted = || Rejection::ChangedConcurrently {
                resource: Resource::Registry,
                name: registry.as_str().into(),
            };
            for change in planning.await.map_err(|_| interrupted())??.changes {
                let command = Command::ChangeRevocations(change);
                cluster.until_writable(&command).await?;
                target.make(&command).await?;
            }
        }
        Ok(())
    }
}

fn bytes<const COUNT: usize>(key: &str, text: &str) -> Result<[u8; COUNT], String> {
    hex::decode(text).ok_or_else(|| format!("{key}: must be {} lower-case hex digits", 2 * COUNT))
}

fn seconds(key: &str, text: &str) -> Result<i64, String> {
    let time = text.parse::<prost_types::Timestamp>();
    time.map(|it| it.seconds).map_err(|_| format!("{key}: must be a time such as 2026-03-24T09:55:21Z"))
}

fn serial_numbers_of(texts: &[String]) -> Result<Vec<SerialNumber>, String> {
    let number = |text: &String| {
        let digits = hex::decode::<20>(&format!("{text:0>40}")).filter(|_| !text.is_empty());
        digits.map(|it| SerialNumber::new(&it))
    };
    let numbers: Option<_> = texts.iter().map(number).collect();
    numbers.ok_or_else(|| "a serial number must be 1 to 40 lower-case hex digits".to_owned())
}
