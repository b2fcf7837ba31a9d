//! Shared implementation of the `list` commands.

use rookery_proto::rookery::admin::v1::FolderSummary;
use serde_json::{Value as Json, json};

use super::CommandContext;
use crate::arguments::{FolderListArguments, Format};
use crate::error::{CliError, folder_list};
use crate::output::table::Column;
use crate::output::value::Value;
use crate::output::{note, print_list, remark};
use crate::resource::{BROKER, DEVICE, Pages, ResourceKind, entries, id_in};

/// The column that `--all-folders` adds.
pub(super) const FOLDER: Column = Column::new("FOLDER", "folder_id");

/// The IDs of the folders that contain resources of this kind.
fn folders_with(kind: &ResourceKind, folders: Vec<FolderSummary>) -> Vec<String> {
    let count = |folder: &FolderSummary| match kind.word {
        word if word == DEVICE.word => folder.devices,
        word if word == BROKER.word => folder.brokers,
        _ => folder.registries,
    };
    folders.into_iter().filter(|folder| count(folder) > 0).map(|folder| folder.id).collect()
}

/// Notes that `--limit` truncated a list.
pub(super) fn note_more(limit: u32) {
    note(&format!("note: there are more than {limit}; list them with a higher --limit"));
}

impl CommandContext {
    /// Prints up to `limit` entries of a paginated method, with a note if there are more.
    pub(super) async fn list_pages(
        &mut self,
        pages: Pages,
        limit: u32,
        page_size_max: u32,
        columns: &[Column],
    ) -> Result<(), CliError> {
        let (messages, more) = pages.take(&mut self.client, limit, page_size_max).await?;
        print_list(self.format, columns, &messages)?;
        if more {
            note_more(limit);
        }
        Ok(())
    }

    /// Lists the resources of a kind in the selected folder, or in all folders.
    pub(super) async fn list_resources(
        &mut self,
        kind: &'static ResourceKind,
        list: FolderListArguments,
        columns: &[Column],
    ) -> Result<(), CliError> {
        let (limit, mut rows, mut is_truncated) = (list.limit.limit, Vec::new(), false);
        for folder in self.folders_to_list(kind, list).await? {
            let pages = Pages::new(kind, "List", kind.list_field, json!({ "folder_id": folder }));
            let (resources, more) =
                pages.take(&mut self.client, limit - rows.len() as u32, kind.page_size_max).await?;
            for resource in &resources {
                let row = Value::from_message(resource, self.format.spelling())?;
                rows.push(self.with_folder(row, &folder, list));
            }
            if more {
                is_truncated = true;
                break;
            }
        }
        let columns: Vec<_> = columns.iter().copied().chain(list.all_folders.then_some(FOLDER)).collect();
        self.print_rows(&columns, rows)?;
        if is_truncated {
            note_more(limit);
        }
        self.mention_other_folders(kind, list).await
    }

    /// The selected folder, or with `--all-folders`, every readable folder that has resources of this kind.
    pub(super) async fn folders_to_list(
        &mut self,
        kind: &ResourceKind,
        list: FolderListArguments,
    ) -> Result<Vec<String>, CliError> {
        if !list.all_folders {
            return Ok(vec![self.client.folder_id().await?]);
        }
        Ok(folders_with(kind, self.client.readable_folders().await?))
    }

    /// Adds the folder to a row of `--all-folders`. The API's devices have no such field.
    pub(super) fn with_folder(&self, mut row: Value, folder: &str, list: FolderListArguments) -> Value {
        let field = if self.format == Format::JsonRest { "folderId" } else { FOLDER.field };
        if list.all_folders && row.get(field).is_none() {
            row.push_text(field, folder);
        }
        row
    }

    /// Names the folders that a list omitted. Scripts that select a folder or an output format get no such note.
    pub(super) async fn mention_other_folders(
        &mut self,
        kind: &ResourceKind,
        list: FolderListArguments,
    ) -> Result<(), CliError> {
        if list.all_folders {
            return Ok(());
        }
        let selected = self.client.folder_id().await?;
        // The list is already printed, so a failure here must not fail the command.
        let mut others = folders_with(kind, self.client.readable_folders().await.unwrap_or_default());
        others.retain(|folder| *folder != selected);
        if !others.is_empty() {
            let print =
                if self.format == Format::Text && !self.client.has_explicit_folder() { note } else { remark };
            let (plural, others) = (kind.list_field, folder_list(&others));
            print(&format!("note: {plural} in {others} are not listed; use --all-folders or --folder-id"));
        }
        Ok(())
    }

    /// The IDs of all registries or all brokers in a folder.
    pub(super) async fn ids_in_folder(
        &mut self,
        kind: &ResourceKind,
        folder: &str,
    ) -> Result<Vec<String>, CliError> {
        let pages = Pages::new(kind, "List", kind.list_field, json!({ "folder_id": folder }));
        let (resources, _) = pages.take(&mut self.client, u32::MAX, kind.page_size_max).await?;
        resources.iter().map(id_in).collect()
    }

    /// Prints all entries of an unpaginated method.
    pub(super) async fn list_all(
        &mut self,
        kind: &'static ResourceKind,
        method: &str,
        field: &str,
        request: Json,
        columns: &[Column],
    ) -> Result<(), CliError> {
        let answer = self.client.call(kind.service, method, request).await?;
        print_list(self.format, columns, &entries(&answer, field))
    }
}
