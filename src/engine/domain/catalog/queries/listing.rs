//! Resources in the order in which the API lists them: by creation time, then ID (U-P3).

use std::ops::Bound;

use imbl::OrdSet;
use smol_str::SmolStr;

use super::page::PageRequest;
use crate::domain::timestamp::Timestamp;

/// The container of resources that are listed all together.
pub(in crate::domain::catalog) const ALL: &str = "";

/// The IDs of one kind of resource, for each container: a folder, a registry, or [`ALL`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct Listing(OrdSet<(SmolStr, Timestamp, SmolStr)>);

impl Listing {
    pub(in crate::domain::catalog) fn insert(&mut self, container: &str, created_at: Timestamp, id: &str) {
        self.0.insert((container.into(), created_at, id.into()));
    }

    pub(in crate::domain::catalog) fn remove(&mut self, container: &str, created_at: Timestamp, id: &str) {
        self.0.remove(&(container.into(), created_at, id.into()));
    }

    /// Whether any other container has an entry.
    pub(in crate::domain::catalog) fn has_other_than(&self, container: &str) -> bool {
        self.0.get_min().into_iter().chain(self.0.get_max()).any(|(of, ..)| of != container)
    }

    /// All entries of a container.
    pub(in crate::domain::catalog) fn of<'a>(
        &'a self,
        container: &str,
    ) -> impl Iterator<Item = (Timestamp, &'a SmolStr)> + use<'a> {
        self.starting(container, Bound::Unbounded)
    }

    /// The entries from the start of the requested page to the end of the container.
    pub(in crate::domain::catalog) fn page<'a>(
        &'a self,
        container: &str,
        page: &PageRequest,
    ) -> impl Iterator<Item = (Timestamp, &'a SmolStr)> + use<'a> {
        let after = page.after.as_ref().map(|token| (token.created_at, &token.id));
        self.starting(container, after.map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// The entries from `start` to the end of the container.
    pub(in crate::domain::catalog) fn starting<'a>(
        &'a self,
        container: &str,
        start: Bound<(Timestamp, &SmolStr)>,
    ) -> impl Iterator<Item = (Timestamp, &'a SmolStr)> + use<'a> {
        let container = SmolStr::new(container);
        let start = match start {
            Bound::Unbounded => {
                Bound::Included((container.clone(), Timestamp::default(), SmolStr::default()))
            }
            start => start.map(|(at, id)| (container.clone(), at, id.clone())),
        };
        let entries = self.0.range((start, Bound::Unbounded));
        entries.map_while(move |(of, at, id)| (*of == container).then_some((*at, id)))
    }
}
