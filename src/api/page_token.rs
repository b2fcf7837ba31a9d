//! The page tokens of device searches and certificate listings.
//!
//! A token has the sort key of the last entry, and may have the first page's totals. Tokens are not signed, because
//! each request is authorized on its own. Releases up to 0.7.0 read only offsets, so nodes issue those until the
//! cluster supports `Feature::KEYED_PAGE_TOKENS`, and always accept them.

use std::fmt::Display;

use rookery_engine::domain::catalog::PageError;

const OFFSET_PREFIX: &str = "at-";

/// Needs no escaping in a URL, and cannot occur in a name or an ID.
const SEPARATOR: &str = "~";

/// Where a page starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PageStart<Cursor> {
    /// After this many entries.
    Offset(usize),
    After(Cursor),
}

impl<Cursor> PageStart<Cursor> {
    /// Reads a page token, which is empty for the first page. `parse` gets the fields of a [`keyed_token`].
    ///
    /// # Errors
    /// [`PageError::BadToken`].
    pub fn decode(token: &str, parse: impl FnOnce(&[&str]) -> Option<Cursor>) -> Result<Self, PageError> {
        let start = match token.strip_prefix(OFFSET_PREFIX) {
            Some(number) => number.parse().ok().map(Self::Offset),
            None if token.is_empty() => Some(Self::Offset(0)),
            None => parse(&token.split(SEPARATOR).collect::<Vec<_>>()).map(Self::After),
        };
        start.ok_or(PageError::BadToken)
    }

    pub fn cursor(&self) -> Option<&Cursor> {
        match self {
            Self::Offset(_) => None,
            Self::After(cursor) => Some(cursor),
        }
    }

    /// The number of entries to skip.
    pub fn offset(&self) -> usize {
        match self {
            Self::Offset(offset) => *offset,
            Self::After(_) => 0,
        }
    }

    /// The next page's token for a cluster without keyed tokens. `None` after a keyed token, which shows that the
    /// cluster supports them even if this node lags behind.
    pub fn next_offset_token(&self, size: usize) -> Option<String> {
        self.cursor().is_none().then(|| format!("{OFFSET_PREFIX}{}", self.offset().saturating_add(size)))
    }
}

/// Joins the fields of a token. The first field identifies the listing and its order.
pub fn keyed_token(fields: &[&dyn Display]) -> String {
    fields.iter().map(ToString::to_string).collect::<Vec<_>>().join(SEPARATOR)
}
