//! Shared implementation of the `list` commands.

use serde_json::Value as Json;

use super::CommandContext;
use crate::error::CliError;
use crate::output::table::Column;
use crate::output::{note, print_list};
use crate::resource::{Pages, ResourceKind, entries};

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

    /// Lists the resources of a kind.
    pub(super) async fn list_resources(
        &mut self,
        kind: &'static ResourceKind,
        request: Json,
        limit: u32,
        columns: &[Column],
    ) -> Result<(), CliError> {
        let pages = Pages::new(kind, "List", kind.list_field, request);
        self.list_pages(pages, limit, kind.page_size_max, columns).await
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
