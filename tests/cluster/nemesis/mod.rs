//! Injects faults on a seeded schedule.

mod runner;
mod schedule;
pub mod sickness;

pub use runner::Nemesis;
pub use schedule::Limits;
