//! The page tokens of device searches and certificate listings.
//!
//! A token has the sort key of the last entry, and may have the first page's totals. Tokens are not signed, because
//! each request is authorized on its own.

use std::fmt::Display;

use rookery_engine::domain::catalog::PageError;

/// Needs no escaping in a URL, and cannot occur in a name or an ID.
const SEPARATOR: &str = "~";

/// Joins the fields of a token. The first field identifies the listing and its order.
pub fn keyed_token(fields: &[&dyn Display]) -> String {
    fields.iter().map(ToString::to_string).collect::<Vec<_>>().join(SEPARATOR)
}

/// Reads the end of the previous page; `None` for the first page. `parse` gets the fields of a [`keyed_token`].
///
/// # Errors
/// [`PageError::BadToken`].
pub fn decode_token<Cursor>(
    token: &str,
    parse: impl FnOnce(&[&str]) -> Option<Cursor>,
) -> Result<Option<Cursor>, PageError> {
    if token.is_empty() {
        return Ok(None);
    }
    parse(&token.split(SEPARATOR).collect::<Vec<_>>()).map(Some).ok_or(PageError::BadToken)
}
