//! The [`machine`] of a partition alone, and a [`simulation`] of everything together.

mod machine;
mod simulation;
