//! The number by which the catalog refers to a fleet file.

/// Identifies a fleet file within one scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct FileId(pub u32);

impl FileId {
    /// No file is known to have written a part.
    pub const NONE: Self = Self(0);
}
