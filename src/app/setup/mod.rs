//! Startup steps: data directory, runtimes, file descriptors, peer listener, secrets and preflight checks.

pub mod admin_token;
pub mod anonymous;
pub mod certificates;
pub mod departure;
pub mod descriptors;
pub mod first_start;
pub mod peers;
pub mod preflight;
pub mod rejoin;
pub mod release;
pub mod secret_file;
pub mod threads;
pub mod token_file;
