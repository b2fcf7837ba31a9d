//! Encodes and decodes folder quotas.

use rookery_proto::rookery::storage::v1 as pb;

use super::resource::{limits_from_wire, limits_to_wire};
use super::{WireError, required};
use crate::domain::catalog::{Command, Record};
use crate::domain::fairness::SharedResource;
use crate::domain::id::FolderId;
use crate::domain::quota::{CatalogLimits, QuotaKeys};

/// Encodes either the quotas of a folder or changes to them.
pub(super) fn quotas_to_wire<'a, Max: Copy + Into<Option<u64>> + 'a>(
    folder: &FolderId,
    quotas: impl IntoIterator<Item = (&'a SharedResource, &'a Max)>,
) -> pb::FolderQuotas {
    let quotas = quotas.into_iter().map(|(resource, max)| pb::ResourceQuota {
        resource: resource.as_str().to_owned(),
        max: (*max).into(),
    });
    pb::FolderQuotas { folder_id: folder.to_string(), quotas: quotas.collect() }
}

pub(super) fn quota_changes_from_wire(wire: &pb::FolderQuotas) -> Result<Command, WireError> {
    let changes = wire.quotas.iter().map(|quota| Ok((resource(quota)?, quota.max)));
    Ok(Command::ChangeQuotas(FolderId::new(&wire.folder_id), changes.collect::<Result<_, WireError>>()?))
}

pub(super) fn quotas_from_wire(wire: &pb::FolderQuotas) -> Result<Record, WireError> {
    let quotas = wire.quotas.iter().map(|quota| Ok((resource(quota)?, required(quota.max, "quota")?)));
    Ok(Record::Quotas(FolderId::new(&wire.folder_id), quotas.collect::<Result<_, WireError>>()?))
}

fn resource(quota: &pb::ResourceQuota) -> Result<SharedResource, WireError> {
    required(SharedResource::parse(&quota.resource), "resource of a quota")
}

pub(super) fn limit_changes_to_wire(limits: &CatalogLimits, keys: &QuotaKeys) -> pb::LimitChanges {
    pb::LimitChanges { limits: Some(limits_to_wire(limits)), keys: keys.iter().cloned().collect() }
}

pub(super) fn limit_changes_from_wire(changes: pb::LimitChanges) -> Result<Command, WireError> {
    let limits = limits_from_wire(required(changes.limits, "limits")?);
    Ok(Command::ChangeLimits(Box::new(limits), changes.keys.into_iter().collect()))
}
