//! Prints a paginated list of any length in bounded memory.

use prost_reflect::DynamicMessage;

use super::CommandContext;
use crate::arguments::Format;
use crate::error::CliError;
use crate::output::parts::ListParts;
use crate::output::table::Column;
use crate::output::value::Value;
use crate::output::{note, write_while_read};
use crate::resource::Pages;

/// The largest page of every list method, and the number of rows that are printed together.
const PART_ROWS: u32 = 1000;

/// A list that is being printed. Its entries can come from several sequences of pages.
pub(super) struct Listing {
    columns: Vec<Column>,
    /// The field with the ID of a row's registry or broker, if a terminal should show its folder.
    space_field: Option<&'static str>,
    limit: Option<u32>,
    count: u32,
    is_truncated: bool,
    /// False once the reader has closed the pipe.
    is_read: bool,
    unprinted: Vec<Value>,
    parts: ListParts,
}

impl Listing {
    pub(super) fn new(format: Format, columns: &[Column], limit: Option<u32>) -> Self {
        Self {
            columns: columns.to_vec(),
            space_field: None,
            limit,
            count: 0,
            is_truncated: false,
            is_read: true,
            unprinted: Vec::new(),
            parts: ListParts::new(format),
        }
    }

    /// Shows the folder of the registry or broker whose ID is in `space_field`.
    pub(super) fn with_folders(self, space_field: &'static str) -> Self {
        Self { space_field: Some(space_field), ..self }
    }

    /// Prints a list that has one sequence of pages.
    pub(super) async fn print(
        mut self,
        context: &mut CommandContext,
        pages: Pages,
        row: impl Fn(&DynamicMessage) -> Result<Value, CliError>,
    ) -> Result<(), CliError> {
        self.add(context, pages, row).await?;
        self.finish(context).await
    }

    /// Adds a row for each entry of the pages, up to the limit.
    pub(super) async fn add(
        &mut self,
        context: &mut CommandContext,
        mut pages: Pages,
        row: impl Fn(&DynamicMessage) -> Result<Value, CliError>,
    ) -> Result<(), CliError> {
        while self.is_read && pages.has_more() {
            let missing = self.limit.map_or(u32::MAX, |limit| limit - self.count);
            if missing == 0 {
                self.is_truncated = true;
                break;
            }
            let page = pages.next(&mut context.client, missing.min(PART_ROWS)).await?.unwrap_or_default();
            self.is_truncated |= page.len() > missing as usize;
            for entry in page.iter().take(missing as usize) {
                // A full part waits for another row, because the last part is rendered differently.
                if self.unprinted.len() == PART_ROWS as usize {
                    self.print_part(context, false).await?;
                }
                self.unprinted.push(row(entry)?);
                self.count += 1;
            }
        }
        pages.finish()
    }

    /// Prints the remaining rows, and a note if the limit has omitted any.
    pub(super) async fn finish(mut self, context: &mut CommandContext) -> Result<(), CliError> {
        self.print_part(context, true).await?;
        if self.is_truncated {
            note_more(self.count);
        }
        Ok(())
    }

    async fn print_part(&mut self, context: &mut CommandContext, is_last: bool) -> Result<(), CliError> {
        let (mut rows, mut columns) = (std::mem::take(&mut self.unprinted), self.columns.clone());
        if let Some(field) = self.space_field {
            columns.extend(context.add_folders(&mut rows, field).await);
        }
        self.is_read = write_while_read(&self.parts.next(&columns, rows, is_last))?;
        Ok(())
    }
}

/// Notes that `--limit` truncated a list.
pub(super) fn note_more(limit: u32) {
    note(&format!("note: there are more than {limit}; list them with a higher --limit"));
}
