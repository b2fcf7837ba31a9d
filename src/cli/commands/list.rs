//! Shared implementation of the `list` commands.

use prost_reflect::DynamicMessage;
use rookery_proto::rookery::admin::v1::FolderSummary;
use serde_json::{Value as Json, json};

use super::CommandContext;
use super::listing::Listing;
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

/// Adds the folder to a row of `--all-folders`. The API's devices have no such field.
pub(super) fn with_folder(format: Format, mut row: Value, folder: &str, list: FolderListArguments) -> Value {
    let field = if format == Format::JsonRest { "folderId" } else { FOLDER.field };
    if list.all_folders && row.get(field).is_none() {
        row.push_text(field, folder);
    }
    row
}

impl CommandContext {
    /// Prints the entries of a paginated method.
    pub(super) async fn list_pages(
        &mut self,
        pages: Pages,
        limit: Option<u32>,
        columns: &[Column],
    ) -> Result<(), CliError> {
        let spelling = self.format.spelling();
        Listing::new(self.format, columns, limit)
            .print(self, pages, |it| Value::from_message(it, spelling))
            .await
    }

    /// Lists the resources of a kind in the selected folder, or in all folders.
    pub(super) async fn list_resources(
        &mut self,
        kind: &'static ResourceKind,
        list: FolderListArguments,
        columns: &[Column],
    ) -> Result<(), CliError> {
        let columns: Vec<_> = columns.iter().copied().chain(list.all_folders.then_some(FOLDER)).collect();
        let (format, mut listing) = (self.format, Listing::new(self.format, &columns, list.limit.limit));
        for folder in self.folders_to_list(kind, list).await? {
            let pages = Pages::new(kind, "List", kind.list_field, json!({ "folder_id": folder }));
            let row = |resource: &DynamicMessage| -> Result<Value, CliError> {
                Ok(with_folder(format, Value::from_message(resource, format.spelling())?, &folder, list))
            };
            listing.add(self, pages, row).await?;
        }
        listing.finish(self).await?;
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
