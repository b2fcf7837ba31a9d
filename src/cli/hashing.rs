//! Decides how many passwords the CLI hashes at once.

use rookery_engine::observe::memory;
use rookery_engine::verify::hash::HashCost;

/// Hashing takes at most this fraction of the free memory. Under `kubectl exec`, a node needs the rest.
const FREE_MEMORY_FRACTION: u64 = 4;

/// One thread per core, as far as their hashes fit into the free memory, and at least one.
pub fn thread_count(cost: HashCost) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    fitting_threads(cores, memory::available_bytes(), cost)
}

fn fitting_threads(cores: usize, available_bytes: u64, cost: HashCost) -> usize {
    let fitting = available_bytes / FREE_MEMORY_FRACTION / cost.memory_bytes();
    usize::try_from(fitting).unwrap_or(usize::MAX).clamp(1, cores)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_free_memory_limits_the_threads() {
        // `import csv` took 857 MiB on 64 cores, whatever the container's limit.
        for (available_mib, threads) in [(0, 1), (400, 5), (16_000, 64)] {
            assert_eq!(fitting_threads(64, available_mib << 20, HashCost::default()), threads);
        }
    }
}
