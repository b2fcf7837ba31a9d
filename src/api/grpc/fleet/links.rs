//! Stores the keys `continues` and `unrelated` of a registry's CAs.
//!
//! They are stored before the put, so that a new key never provisions a certificate that its predecessor's lists
//! revoke.

use rookery_engine::clock;
use rookery_engine::domain::authority::Authority;
use rookery_engine::domain::catalog::{
    Ancestry, Catalog, Command, CrlUpload, Difference, Put, PutChange, PutEntity, PutResult, RevocationTable,
    SkipRemedy, UnappliedPart,
};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::store::CatalogHandle;
use rookery_proto::rookery::fleet::v1 as pb;

use super::target::PutTarget;
use crate::api::error::ApiError;
use crate::api::namesakes;
use crate::api::validate::FieldViolation;

/// The key in a fleet file.
const FIELD: &str = "authorities";

/// The values of `continues` and `unrelated`, in the order of a registry's CAs.
#[derive(Default)]
pub(super) struct ListedLinks(Vec<(String, bool)>);

/// The decisions that differed from the stored ones.
#[derive(Default)]
pub(super) struct ChangedLinks {
    stored: Vec<Difference>,
    /// Set if the caller may not store them.
    pub skipped: Option<UnappliedPart>,
}

impl ListedLinks {
    pub fn of(request: &pb::ApplyRequest) -> Self {
        let Some(pb::fleet_object::Object::Registry(registry)) =
            request.object.as_ref().and_then(|it| it.object.as_ref())
        else {
            return Self::default();
        };
        let entries = registry.authorities.iter().flat_map(|it| &it.authorities);
        Self(entries.map(|it| (it.continues.clone(), it.unrelated)).collect())
    }

    /// Checks the CAs that the merge has left in `put`, and stores the new decisions of `stated` for them. `cluster` is
    /// the real catalog, even in a dry run.
    pub async fn store(
        &self,
        (stated, put): (&Put, &Put),
        target: &PutTarget,
        cluster: &CatalogHandle,
        is_global_admin: bool,
    ) -> Result<ChangedLinks, ApiError> {
        let (
            PutEntity::Registry { authorities: Some(listed), .. },
            PutEntity::Registry { folder_id, authorities: Some(wanted), .. },
        ) = (&stated.entity, &put.entity)
        else {
            return Ok(ChangedLinks::default());
        };
        let view = target.read(Catalog::clone);
        let registry = RegistryId::new(view.plan_put(put)?.into_result().id.as_str());
        let mut uploads = self.new_decisions(&registry, &listed.list, view.revocations())?;
        uploads.retain(|upload| wanted.list.iter().any(|it| it.key_digest == upload.authority.key_digest));
        if !uploads.is_empty() && !is_global_admin {
            let reason = ApiError::NeedsGlobalAdmin("changes of continues and unrelated").to_string();
            let skipped = Some(UnappliedPart::skipped("the links of CAs", reason, SkipRemedy::GlobalAdmin));
            return Ok(ChangedLinks { stored: Vec::new(), skipped });
        }
        let (mut table, mut commands) = (view.revocations().clone(), Vec::new());
        for upload in &uploads {
            let plan = table.plan(upload, folder_id.clone(), clock::now().seconds().cast_signed())?;
            commands.extend(plan.changes.into_iter().map(Command::ChangeRevocations));
            table = plan.after;
        }
        check_additions(&table, &wanted.list, view.authorities_of(&registry))?;
        for command in &commands {
            cluster.until_writable(command).await?;
        }
        for command in &commands {
            target.make(command).await?;
        }
        Ok(ChangedLinks { stored: uploads.iter().map(difference).collect(), skipped: None })
    }

    fn new_decisions(
        &self,
        registry: &RegistryId,
        all: &[Authority],
        table: &RevocationTable,
    ) -> Result<Vec<CrlUpload>, FieldViolation> {
        let mut uploads = Vec::new();
        for (authority, (continues, is_unrelated)) in all.iter().zip(&self.0) {
            let mut upload = namesakes::empty_upload(registry.clone(), authority.clone());
            namesakes::decide(&mut upload, continues, *is_unrelated, all).map_err(|violation| {
                FieldViolation::new(FIELD, format!("{:?}: {violation}", authority.name))
            })?;
            if upload.ancestry.is_some_and(|it| it != table.ancestry(&authority.key_digest)) {
                uploads.push(upload);
            }
        }
        Ok(uploads)
    }
}

/// Of several new namesakes, all but one need a decision.
fn check_additions(
    table: &RevocationTable,
    all: &[Authority],
    held: &[Authority],
) -> Result<(), FieldViolation> {
    let (mut known, new): (Vec<_>, Vec<_>) =
        all.iter().cloned().partition(|wanted| held.iter().any(|it| it.key_digest == wanted.key_digest));
    for authority in new.into_iter().filter(|it| table.ancestry(&it.key_digest) == Ancestry::Undecided) {
        namesakes::require_decision(table, &authority, &known)
            .map_err(|violation| FieldViolation::new(FIELD, violation.to_string()))?;
        known.push(authority);
    }
    Ok(())
}

fn difference(upload: &CrlUpload) -> Difference {
    let name = &upload.authority.name;
    let key = match &upload.predecessor {
        Some(predecessor) => format!("{name} continues {}", predecessor.name),
        None => format!("{name} is unrelated"),
    };
    Difference::Entry { word: "authority", key: key.into(), before: None, after: None }
}

impl ChangedLinks {
    pub fn add_to(self, mut result: PutResult) -> PutResult {
        if !self.stored.is_empty() && result.change == PutChange::Unchanged {
            result.change = PutChange::Updated;
        }
        result.differences.extend(self.stored);
        result
    }
}
