//! Counts and sizes that select another code path: pieces, pages, batches, background work, deferral and spilling.
//!
//! Each [`Threshold`] has a second, tiny value, so that a test with ten clients takes the paths of a million. The tiny
//! values exist only with the Cargo feature `tiny`. Without that feature, [`Threshold::get`] is a constant.
//!
//! Many thresholds decide how a log entry is applied. All nodes of a cluster must therefore use the same values, for
//! as long as their data exists. A limit that users can observe, such as a quota, is not a threshold.
//!
//! This package depends on no other, so every package can use it.

#[cfg(feature = "tiny")]
mod selection;

#[cfg(feature = "tiny")]
pub use selection::{ThreadSelection, are_tiny, select_on_this_thread};

/// Whether the tiny values are in use.
#[cfg(not(feature = "tiny"))]
#[inline(always)]
pub const fn are_tiny() -> bool {
    false
}

/// A count or size beyond which the code takes another path.
#[derive(Debug, Clone, Copy)]
pub struct Threshold<T = usize> {
    normal: T,
    tiny: T,
}

impl<T: Copy> Threshold<T> {
    /// Every guarantee must hold with both values.
    pub const fn new(normal: T, tiny: T) -> Self {
        Self { normal, tiny }
    }

    #[inline(always)]
    pub fn get(self) -> T {
        if are_tiny() { self.tiny } else { self.normal }
    }

    /// The value in production, for constants that are derived from it.
    pub const fn normal(self) -> T {
        self.normal
    }
}
