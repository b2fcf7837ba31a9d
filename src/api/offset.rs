//! Offset pagination, for lists that each call sorts by changing values. An entry that moves between calls may be
//! returned twice or skipped.

use rookery_engine::domain::catalog::PageError;

/// Marks page tokens, to distinguish them from those of other listings.
const TOKEN_KIND: &str = "at-";

/// How many entries come before a page.
#[derive(Debug, Clone, Copy)]
pub struct Offset(usize);

impl Offset {
    /// Reads a page token, which is empty for the first page.
    ///
    /// # Errors
    /// [`PageError::BadToken`].
    pub fn decode(token: &str) -> Result<Self, PageError> {
        let number = if token.is_empty() { Some("0") } else { token.strip_prefix(TOKEN_KIND) };
        number.and_then(|number| number.parse().ok()).map(Self).ok_or(PageError::BadToken)
    }

    /// The page, and the token of the next one.
    pub fn page<T>(self, all: &[T], size: usize) -> (&[T], String) {
        let rest = all.get(self.0..).unwrap_or_default();
        match rest.get(..size).filter(|_| rest.len() > size) {
            Some(page) => (page, format!("{TOKEN_KIND}{}", self.0 + size)),
            None => (rest, String::new()),
        }
    }
}
