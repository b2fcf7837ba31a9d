//! Lists the topic aliases of a registry's devices.
//!
//! An alias can be ten times as long as a page token. If a page ends within a device, the token therefore has a hash of
//! each of that device's aliases that were already listed.

use std::ops::Bound;

use sha2::{Digest as _, Sha256};

use super::page::{EntryHash, Page, PageRequest, PageToken};
use crate::domain::catalog::entity::Device;
use crate::domain::catalog::resources::aliases::AliasMatch;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::RegistryId;

impl Catalog {
    /// The aliases of the devices of a registry: by creation time and ID of the device, then by alias.
    pub fn aliases_page(&self, registry: &RegistryId, page: &PageRequest) -> Page<AliasMatch<'_>> {
        let after = page.after.as_ref();
        let start =
            after.map_or(Bound::Unbounded, |token| Bound::Included((token.created_at, token.id.as_str())));
        let devices = self.index.devices_by_registry.starting(registry.as_str(), start);
        let mut aliases = devices.flat_map(|device| {
            let numbered = device.topic_aliases.iter().enumerate();
            let unlisted =
                numbered.filter(move |(ordinal, (alias, _))| !was_listed(after, device, *ordinal, alias));
            unlisted.map(move |(ordinal, (alias, target))| {
                (device, ordinal, AliasMatch { alias, target, device: &device.id })
            })
        });
        let mut items = Vec::new();
        let mut last = None;
        for (device, ordinal, alias) in aliases.by_ref().take(page.size) {
            items.push(alias);
            last = Some((device, ordinal));
        }
        let next = last.zip(aliases.next()).map(|((device, last_ordinal), (next_device, ..))| {
            let token = PageToken::new(device.created_at, device.id.as_str());
            if next_device.id != device.id {
                return PageToken { ordinal: u8::MAX, ..token };
            }
            let listed = device.topic_aliases.keys().enumerate().filter(|(ordinal, alias)| {
                *ordinal <= last_ordinal || was_listed(after, device, *ordinal, alias)
            });
            let listed = listed.map(|(_, alias)| hash(alias)).collect();
            PageToken { ordinal: u8::try_from(last_ordinal).unwrap_or(u8::MAX), listed, ..token }
        });
        Page { items, next }
    }
}

fn was_listed(after: Option<&PageToken>, device: &Device, ordinal: usize, alias: &str) -> bool {
    match after.filter(|token| token.id == device.id.as_str() && token.created_at == device.created_at) {
        None => false,
        Some(token) if token.listed.is_empty() => ordinal <= usize::from(token.ordinal),
        Some(token) => token.listed.contains(&hash(alias)),
    }
}

fn hash(alias: &str) -> EntryHash {
    let digest = Sha256::digest(alias);
    std::array::from_fn(|index| digest[index])
}
