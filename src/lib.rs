//! Rookery: a self-hosted, clustered MQTT broker for fleets of devices.
//!
//! This package is what people and tools use: configuration, API, console and command line, and the node that they make
//! of [`rookery_engine`].
//!
//! The modules are listed in reading order; each imports modules of lower rank only (see ARCHITECTURE.md).

mod config;
mod console;
mod diagnosis;
mod pki;

mod logging;

mod api;
mod ops;

mod app;
mod cli;

mod demo;

pub mod run;

pub use app::release;
