//! Rookery's engine: all code that a connection or message passes through. It does not depend on configuration files,
//! the API or the CLI.
//!
//! The modules are in reading order; each imports modules of lower rank only (see ARCHITECTURE.md).
//!
//! Log events set an explicit target, `rookery::<module>`, so that operators' log filters do not depend on how the code
//! is divided into packages.

pub mod mqtt;

pub mod budget;
pub mod domain;
pub mod input;
pub mod message_properties;

pub mod clock;
pub mod observe;
pub mod verify;

pub mod store;

pub mod actors;

pub mod net;
