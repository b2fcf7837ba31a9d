//! The [`machine`] and the [`leader`] of a partition alone, and a [`simulation`] of everything together.
//! [`fleet_size`] checks that the work of a turn is bounded.

mod fleet_size;
mod leader;
mod machine;
mod simulation;
