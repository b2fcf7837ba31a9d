//! Plans the changes that a [`super::Put`] makes to a registry's CAs.

use crate::domain::authority::Authority;
use crate::domain::catalog::gates::Gate;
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
        let stores_lenient = self.has(Gate::LENIENT_AUTHORITIES);
        let planned = |new: &Authority| {
            // An omitted setting keeps its stored value.
            let stored = before.iter().find(|it| it.key_digest == new.key_digest);
            let setting = |of: fn(&Authority) -> Option<bool>| of(new).or(stored.and_then(of));
            let renew_registered = setting(|it| it.renew_registered).filter(|on| *on);
            let default = (stored.is_none() && self.has(Gate::PUT_DEFAULTS)).then_some(true);
            let strict = setting(|it| it.strict).or(default).filter(|on| *on || stores_lenient);
            let new = Authority { renew_registered, strict, ..new.clone() };
            match before.iter().find(|it| it.name == new.name && it.summary() == new.summary()) {
                Some(same) if stores_lenient && wanted.may_add => Ok(Authority { strict, ..same.clone() }),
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
        // The summary is the same for a CA that the upgrade has yet to make strict, and for one that must stay lenient.
        let is_undecided =
            |new: &Authority| before.iter().any(|it| it.key_digest == new.key_digest && it.strict.is_none());
        for new in after.iter().filter(|it| it.strict == Some(false) && is_undecided(it)) {
            Difference::of_value(found, "authority", &new.name, format!("{} with strict: false", new.name));
        }
        Ok((found.len() > known).then_some(after))
    }
}

fn entries<'a>(all: &'a [Authority], summaries: &'a [String]) -> impl Iterator<Item = (&'a str, &'a str)> {
    all.iter().zip(summaries).map(|(authority, summary)| (authority.name.as_str(), summary.as_str()))
}
