//! Limits the work and the memory that decoding and expressions may use for one message, or for one device of a search.
//!
//! The budget counts and never reads a clock, so a message has the same outcome on every node and under any load.

use std::cell::Cell;

/// The steps in a budget. One step is roughly the work of comparing two numbers.
pub const STEPS_MAX: usize = 10_000_000;
/// The bytes in a budget. Freed memory is not refunded.
pub const BYTES_MAX: usize = 64 << 20;
/// The bytes of text that one step scans.
const BYTES_PER_STEP: usize = 32;

thread_local! {
    /// The most bytes that a finished budget of this thread has used.
    static PEAK_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Runs `work`, and also returns the most bytes that one of its budgets has used.
pub(crate) fn with_peak_bytes<T>(work: impl FnOnce() -> T) -> (T, usize) {
    PEAK_BYTES.set(0);
    let result = work();
    (result, PEAK_BYTES.get().min(BYTES_MAX))
}

/// The limit that was exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OverBudget {
    #[error("the budget of {STEPS_MAX} steps is exceeded")]
    Steps,
    #[error("the budget of {} MiB of values is exceeded", BYTES_MAX >> 20)]
    Bytes,
}

/// The steps and bytes used so far. Callers charge the budget before they do the work or allocate the memory.
#[derive(Debug, Default)]
pub struct Budget {
    steps: Cell<usize>,
    bytes: Cell<usize>,
}

impl Drop for Budget {
    fn drop(&mut self) {
        PEAK_BYTES.set(PEAK_BYTES.get().max(self.bytes.get()));
    }
}

impl Budget {
    /// Once a limit is exceeded, this and every further charge fails.
    pub(crate) fn check(&self) -> Result<(), OverBudget> {
        if self.bytes.get() > BYTES_MAX {
            Err(OverBudget::Bytes)
        } else if self.steps.get() > STEPS_MAX {
            Err(OverBudget::Steps)
        } else {
            Ok(())
        }
    }

    pub(crate) fn step(&self, steps: usize) -> Result<(), OverBudget> {
        self.steps.set(self.steps.get().saturating_add(steps));
        self.check()
    }

    /// Charges for reading a text of this length.
    pub(crate) fn scan(&self, bytes: usize) -> Result<(), OverBudget> {
        self.step(1 + bytes / BYTES_PER_STEP)
    }

    pub(crate) fn allocate(&self, bytes: usize) -> Result<(), OverBudget> {
        self.bytes.set(self.bytes.get().saturating_add(bytes));
        self.check()
    }

    /// Appends an item, and charges for the growth of the vector.
    pub(crate) fn push<T>(&self, items: &mut Vec<T>, item: T) -> Result<(), OverBudget> {
        if items.len() == items.capacity() {
            let additional = items.len().max(2);
            self.allocate(additional * size_of::<T>())?;
            items.reserve_exact(additional);
        }
        items.push(item);
        Ok(())
    }
}
