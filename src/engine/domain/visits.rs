//! Counts the records that code visits in the tables that grow with the fleet, so that tests can compare the work at
//! two fleet sizes without measuring time. Outside unit tests, nothing is counted and [`note`] compiles to nothing.

#[cfg(test)]
thread_local! {
    static VISITS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Counts one visited record.
#[inline(always)]
pub(super) fn note() {
    #[cfg(test)]
    VISITS.set(VISITS.get() + 1);
}

/// The number of records that `work` visits on this thread, and its result.
#[cfg(test)]
pub(crate) fn during<T>(work: impl FnOnce() -> T) -> (u64, T) {
    let before = VISITS.get();
    let result = work();
    (VISITS.get() - before, result)
}
