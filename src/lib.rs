//! Rookery: a self-hosted, clustered MQTT broker for fleets of devices.
//!
//! This package builds a node from [`rookery_engine`], adds the configuration, API and console, and provides the entry
//! point. Argument parsing and the client commands are in [`rookery_cli`].
//!
//! The modules are listed in reading order; each imports modules of lower rank only (see ARCHITECTURE.md).

mod config;
mod console;
mod diagnosis;
mod pki;

mod logging;

mod fleet;
mod ops;

mod api;

mod app;

mod demo;
mod doctor;
mod founding;

pub mod run;

pub use app::release;
