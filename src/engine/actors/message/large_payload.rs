//! A payload that packets refer to instead of copying it.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use crate::domain::queue::QueuedMessage;

/// A large payload. All receivers of a message on this node hold the same one, so each weighs only its
/// [share](Self::share).
#[derive(Clone)]
pub struct LargePayload(Arc<dyn AsRef<[u8]> + Send + Sync>);

impl LargePayload {
    /// Copies a payload.
    #[inline(never)]
    pub fn new(payload: &[u8]) -> Self {
        Self(Arc::new(Box::<[u8]>::from(payload)))
    }

    /// The payload of a queued message. It keeps the whole message in memory.
    pub fn of_queued(message: Arc<QueuedMessage>) -> Self {
        Self(message)
    }

    /// The number of holders.
    pub fn references(&self) -> usize {
        Arc::strong_count(&self.0)
    }

    /// One holder's part of the bytes.
    pub fn share(&self) -> usize {
        self.len().div_ceil(self.references())
    }
}

impl Deref for LargePayload {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        (*self.0).as_ref()
    }
}

impl fmt::Debug for LargePayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LargePayload({} bytes)", self.len())
    }
}
