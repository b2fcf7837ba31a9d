//! Finds the credentials of any owner. A device has them in its record, and registries and brokers in a small table.

use super::held_credentials::Credentials;
use crate::domain::catalog::entity::Owner;
use crate::domain::catalog::state::Catalog;

impl Catalog {
    /// `None` if the owner has no credentials.
    pub(in crate::domain::catalog) fn credentials_of(&self, owner: &Owner) -> Option<&Credentials> {
        match owner {
            Owner::Device(id) => {
                self.devices.record(id.as_str()).map(|record| &record.credentials).filter(|it| !it.is_empty())
            }
            Owner::Registry(_) | Owner::Broker(_) => self.space_credentials.get(owner),
        }
    }

    /// The credentials of registries, devices and brokers, in that order. All releases must hash the same order.
    pub(in crate::domain::catalog) fn all_credentials(&self) -> impl Iterator<Item = (Owner, &Credentials)> {
        let spaces = || self.space_credentials.iter().map(|(owner, held)| (owner.clone(), held));
        let is_registry = |(owner, _): &(Owner, &Credentials)| matches!(owner, Owner::Registry(_));
        let devices =
            self.devices.records().map(|(id, record)| (Owner::Device(id.clone()), &record.credentials));
        spaces().take_while(is_registry).chain(devices).chain(spaces().skip_while(is_registry))
    }

    /// Changes the credentials of an owner, who need not have any yet. `None` if the owner does not exist.
    pub(in crate::domain::catalog) fn change_credentials<T>(
        &mut self,
        owner: &Owner,
        change: impl FnOnce(&mut Credentials) -> T,
    ) -> Option<T> {
        if let Owner::Device(id) = owner {
            return self.devices.change(id, |record| change(&mut record.credentials));
        }
        self.check_exists(owner).ok()?;
        let mut held = self.space_credentials.remove(owner).unwrap_or_default();
        let result = change(&mut held);
        if !held.is_empty() {
            self.space_credentials.insert(owner.clone(), held);
        }
        Some(result)
    }
}
