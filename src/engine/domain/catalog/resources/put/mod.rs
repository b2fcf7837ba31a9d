//! Creates or updates a registry, device or broker to match a fleet file, in one command.
//!
//! [`Catalog::plan_put`] computes and validates the differences, and [`Catalog::put`] applies them. This split allows
//! dry runs, and an unchanged entity needs no log entry.
//!
//! The input is in [`super::put_command`] and the result in [`super::put_result`]. [`credentials`] are planned alike
//! for all entities, [`authorities`] for registries, [`labels`] for devices, and [`plan`] does the rest.

mod authorities;
mod credentials;
mod labels;
mod plan;
