//! The engine of Rookery: all that a connection or a message passes through. It knows no configuration file, no API and
//! no command line.
//!
//! The modules are in reading order; each imports modules of lower rank only (see ARCHITECTURE.md).
//!
//! Log events name their target, `rookery::<module>`: the filters of operators must not depend on how the code is
//! divided into packages.

pub mod mqtt;

pub mod domain;
pub mod input;
pub mod message_properties;

pub mod clock;
pub mod observe;
pub mod verify;

pub mod store;

pub mod actors;

pub mod net;
