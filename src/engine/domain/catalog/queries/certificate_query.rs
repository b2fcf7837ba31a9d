//! Lists and counts certificates by expiry. A listing reads only the certificates that it returns.

use std::sync::Arc;

use super::certificate_order::{CertificateBucket, CertificatePosition, SpaceCertificates};
use super::merge::merge_by_key;
use super::query::owner_of;
use crate::domain::catalog::state::Catalog;
use crate::domain::credential::Certificate;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::token::{ApiAction, ApiToken};
use crate::domain::visits;

/// Criteria for listing certificates. A certificate must match all criteria that are set.
#[derive(Debug, Clone, Default)]
pub struct CertificateFilter {
    /// A registry including its devices, or a broker.
    pub space: Option<SpaceId>,
    pub owner: Option<Principal>,
    /// The latest expiry, in seconds since 1970.
    pub expires_by_s: Option<i64>,
    /// Restricts the list to folders that this token may read.
    pub reader: Option<Arc<ApiToken>>,
}

impl CertificateFilter {
    fn selects_space(&self, space: &SpaceId, catalog: &Catalog) -> bool {
        self.space.as_ref().is_none_or(|wanted| wanted == space)
            && self.reader.as_ref().is_none_or(|token| {
                catalog
                    .folder_of(&space.owner())
                    .is_some_and(|folder| token.allows_in(folder, ApiAction::Read))
            })
    }
}

impl Catalog {
    /// The matching certificates after a position, with their owners, earliest expiry first.
    pub fn certificates_after<'a>(
        &'a self,
        filter: &'a CertificateFilter,
        after: Option<CertificatePosition>,
    ) -> Box<dyn Iterator<Item = (Principal, &'a Certificate)> + 'a> {
        let is_later = move |(_, it): &(Principal, &Certificate)| Some(CertificatePosition::of(it)) > after;
        if let Some(owner) = &filter.owner {
            let owned = self.owned_certificates(owner, filter).into_iter();
            return Box::new(owned.map(|it| (owner.clone(), it)).filter(is_later));
        }
        let lists = self.selected_spaces(filter).map(move |space| space.buckets(after, filter.expires_by_s));
        // Several spaces can have the same bucket.
        let mut previous = None;
        let found = merge_by_key(lists, |(bucket, _)| *bucket)
            .filter(move |(bucket, _)| previous.replace(*bucket) != Some(*bucket))
            .flat_map(move |(bucket, _)| self.certificates_in(bucket, after));
        Box::new(found.filter(is_later).filter(|(owner, _)| filter.selects_space(&owner.space(), self)))
    }

    /// The number of matching certificates.
    pub fn count_certificates(&self, filter: &CertificateFilter) -> u64 {
        match &filter.owner {
            Some(owner) => self.owned_certificates(owner, filter).len() as u64,
            None => self.selected_spaces(filter).map(|space| space.count(filter.expires_by_s)).sum(),
        }
    }

    fn selected_spaces<'a>(
        &'a self,
        filter: &'a CertificateFilter,
    ) -> impl Iterator<Item = &'a SpaceCertificates> {
        let spaces = self.index.certificate_order.spaces();
        spaces.filter(|(id, _)| filter.selects_space(id, self)).map(|(_, certificates)| certificates)
    }

    fn owned_certificates(&self, owner: &Principal, filter: &CertificateFilter) -> Vec<&Certificate> {
        let held =
            self.credentials_of(&owner_of(owner)).filter(|_| filter.selects_space(&owner.space(), self));
        let mut found: Vec<&Certificate> =
            held.iter().flat_map(|held| &held.certificates).map(Arc::as_ref).collect();
        found.retain(|it| CertificatePosition::of(it).expiry_s <= filter.expires_by_s.unwrap_or(i64::MAX));
        found.sort_unstable_by_key(|it| CertificatePosition::of(it));
        found
    }

    /// A bucket's certificates in all spaces, from `start` on. `start` must not be in a later bucket.
    fn certificates_in(
        &self,
        bucket: CertificateBucket,
        start: Option<CertificatePosition>,
    ) -> impl Iterator<Item = (Principal, &Certificate)> {
        let (first, last) = bucket.positions().into_inner();
        let first = start.map_or(first, |start| start.max(first));
        self.index.certificates.range(first.digest..=last.digest).filter_map(move |(digest, owner)| {
            visits::note();
            let position = CertificatePosition { expiry_s: last.expiry_s, digest };
            let held = &self.credentials_of(&owner)?.certificates;
            let certificate = held.iter().find(|it| CertificatePosition::of(it) == position)?;
            Some((self.principal(owner.id())?, &**certificate))
        })
    }
}
