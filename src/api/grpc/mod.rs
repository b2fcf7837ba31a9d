//! The gRPC services, one module each. A handler validates the request, reads or changes the catalog, and responds.
//! [`request`] has the shared helpers.
//!
//! Reading order, after that:
//! * the Yandex-compatible API: [`registry`], [`device`] and [`broker`], with their shared code in [`owned`];
//!   [`registry_data`], [`device_data`] and [`broker_data`] for publishing; [`operation`] and [`operation_filter`];
//!   [`endpoint`] and [`iam_token`], which Yandex clients call first;
//! * our additions for fleets: [`rule`], [`settings`], [`retained`], [`fleet`], [`message`], [`status`], [`output`],
//!   [`history`]; for their devices: [`command`], [`twin`], [`authority`], [`credential`], [`identity`], [`import`],
//!   [`rollout`], [`alarm`] with [`alarm_listing`] and [`alarm_watch`], [`revocation_report`], [`recent`];
//! * for operators: [`cluster`], [`node`], [`session`], [`shared_subscription`], [`queue`], [`partition`], [`space`],
//!   [`usage`], [`connection_log`], [`backup`], [`token`], [`login`], [`access`], [`audit`], [`health`],
//!   [`client_trace`].

pub mod access;
pub mod alarm;
mod alarm_listing;
mod alarm_watch;
pub mod audit;
pub mod authority;
pub mod backup;
pub mod broker;
pub mod broker_data;
mod client_trace;
pub mod cluster;
pub mod command;
pub mod connection_log;
pub mod credential;
pub mod device;
pub mod device_data;
pub mod endpoint;
pub mod fleet;
pub mod health;
pub mod history;
pub mod iam_token;
pub mod identity;
pub mod import;
pub mod login;
pub mod message;
pub mod node;
pub mod operation;
pub mod operation_filter;
pub mod output;
pub mod owned;
pub mod partition;
mod permission_check;
pub mod queue;
mod recent;
pub mod registry;
pub mod registry_data;
pub mod request;
pub mod retained;
mod revocation_report;
pub mod rollout;
pub mod rule;
pub mod session;
pub mod settings;
pub mod shared_subscription;
pub mod space;
pub mod status;
pub mod token;
pub mod twin;
pub mod usage;
