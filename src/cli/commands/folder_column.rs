//! Adds a folder column to the tables that span folders. Scripts parse tables, so only a terminal gets the column.

use std::collections::{BTreeSet, HashMap};

use futures::{StreamExt as _, stream};

use super::CommandContext;
use super::list::FOLDER;
use crate::arguments::Format;
use crate::entity::SPACES;
use crate::error::CliError;
use crate::output::table::Column;
use crate::output::value::Value;
use crate::output::{remark, terminal};

/// A table can have a thousand registries, and each lookup takes a round trip.
const CONCURRENT_LOOKUPS_MAX: usize = 16;

impl CommandContext {
    /// Prints rows whose field `space_field` has the ID of a registry or broker.
    pub(super) async fn print_with_folders(
        &mut self,
        columns: &[Column],
        mut rows: Vec<Value>,
        space_field: &str,
    ) -> Result<(), CliError> {
        let folder = self.add_folders(&mut rows, space_field).await;
        self.print_rows(&columns.iter().copied().chain(folder).collect::<Vec<_>>(), rows)
    }

    /// Adds the folder to each row and returns its column, if the caller sees several folders. A failed lookup leaves
    /// the table as it is.
    pub(super) async fn add_folders(&mut self, rows: &mut [Value], space_field: &str) -> Option<Column> {
        let spaces: BTreeSet<_> = rows.iter().map(|row| row.text(space_field).to_owned()).collect();
        if self.format != Format::Text || terminal::width().is_none() || spaces.iter().all(String::is_empty) {
            return None;
        }
        // These lists must work on a node without a quorum, and a registry never changes its folder.
        let stale = self.client.set_stale(true);
        let folders = Box::pin(self.folders_of(spaces)).await;
        self.client.set_stale(stale);
        let folders = folders?;
        for row in rows {
            let folder = folders.get(row.text(space_field)).cloned().unwrap_or_default();
            row.push_text(FOLDER.field, &folder);
        }
        if self.client.has_explicit_folder()
            && let Ok(selected) = self.client.folder_id().await
            && folders.values().any(|folder| *folder != selected)
        {
            remark(&format!("note: this list is not limited to the selected folder {selected:?}"));
        }
        Some(FOLDER)
    }

    /// The folder of each registry or broker; `None` if the caller sees only one folder.
    async fn folders_of(&mut self, spaces: BTreeSet<String>) -> Option<HashMap<String, String>> {
        self.client.readable_folders().await.ok().filter(|folders| folders.len() > 1)?;
        let lookups = stream::iter(spaces).map(|id| {
            let mut client = self.client.clone();
            async move { (client.matching_resources(&id).await, id) }
        });
        let (mut lookups, mut folders) = (lookups.buffer_unordered(CONCURRENT_LOOKUPS_MAX), HashMap::new());
        while let Some((matches, id)) = lookups.next().await {
            let found = matches
                .ok()?
                .into_iter()
                .find(|it| it.id == id && SPACES.iter().any(|kind| kind.word == it.kind));
            folders.extend(found.map(|found| (id, found.folder_id)));
        }
        Some(folders)
    }
}
