//! Plans the changes that a [`super::Put`] makes to a registry's CAs.

use crate::domain::authority::Authority;
use crate::domain::catalog::provisioning::provisioning_table::PutAuthorities;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::resources::put_result::Difference;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::RegistryId;

impl Catalog {
    /// The registry's new list of CAs; `None` if nothing differs. An unchanged CA keeps its existing record.
    pub(super) fn plan_authorities(
        &self,
        registry: &RegistryId,
        wanted: &PutAuthorities,
        found: &mut Vec<Difference>,
    ) -> Result<Option<Vec<Authority>>, Rejection> {
        let before = self.authorities_of(registry);
        let planned = |new: &Authority| {
            // An older CLI neither exports nor sends these settings, and must not turn them off.
            let stored = before.iter().find(|it| it.key_digest == new.key_digest);
            let setting =
                |of: fn(&Authority) -> Option<bool>| of(new).or(stored.and_then(of)).filter(|on| *on);
            let (renew_registered, strict) = (setting(|it| it.renew_registered), setting(|it| it.strict));
            let new = Authority { renew_registered, strict, ..new.clone() };
            match before.iter().find(|it| it.name == new.name && it.summary() == new.summary()) {
                Some(same) => Ok(same.clone()),
                None if wanted.may_add => Ok(new),
                None => Err(Rejection::AuthorityDenied { name: new.name }),
            }
        };
        let after = wanted.list.iter().map(planned).collect::<Result<Vec<_>, _>>()?;
        self.check_authorities(registry, &after)?;
        let summaries = |all: &[Authority]| all.iter().map(Authority::summary).collect::<Vec<_>>();
        let (old, new, known) = (summaries(before), summaries(&after), found.len());
        Difference::of_entries(found, "authority", entries(before, &old), entries(&after, &new));
        Ok((found.len() > known).then_some(after))
    }
}

fn entries<'a>(all: &'a [Authority], summaries: &'a [String]) -> impl Iterator<Item = (&'a str, &'a str)> {
    all.iter().zip(summaries).map(|(authority, summary)| (authority.name.as_str(), summary.as_str()))
}
