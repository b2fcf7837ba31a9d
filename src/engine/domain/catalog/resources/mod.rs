//! Resources that the API manages, and the changes to them.
//!
//! Reading order: [`registries`], [`devices`] in their [`device_table`] and [`brokers`], with their [`attributes`],
//! [`entries`], [`aliases`] and [`rules`]; [`credentials`], added as [`new_credentials`], kept as [`held_credentials`]
//! and found by [`credential_lookup`]; API [`tokens`] with their [`login_index`]; [`put`] for fleet files
//! ([`put_command`], [`put_result`]); [`parts`] for commands that exceed one log entry. [`operation`] and [`history`]
//! record API changes. [`applications`] and the [`label_index`] serve rules for users and services. Registries and
//! brokers have [`space_settings`], which the [`setting_table`] lists.
//! The [`operation_table`] holds the history, with a [`device_version`] for each change of a device.
//! Operations describe their [`removals`], and the [`removal_index`] finds the [`revivals`] of a fleet file.
//! Explicit [`deletions`] outlast the history in the [`tombstone_table`].
//! The [`restorable_table`] lets a fleet file rebuild a registry whose deletion has left the history.
//! [`expiries`] and the [`expiry_index`] count expiring device certificates.

pub(super) mod aliases;
pub(super) mod applications;
pub(super) mod attributes;
pub(super) mod brokers;
pub(super) mod credential_lookup;
pub(super) mod credentials;
pub(super) mod deletions;
pub(super) mod device_table;
mod device_version;
pub(super) mod devices;
pub(super) mod entries;
pub(super) mod expiries;
pub(super) mod expiry_index;
pub(super) mod held_credentials;
pub(super) mod history;
pub(super) mod label_index;
pub(super) mod login_index;
pub(super) mod new_credentials;
pub mod operation;
pub(super) mod operation_table;
pub(super) mod parts;
pub(super) mod put;
pub(super) mod put_command;
pub(super) mod put_result;
pub(super) mod registries;
pub(super) mod removal_index;
pub(super) mod removals;
pub(super) mod restorable_table;
pub(super) mod revivals;
pub(super) mod rules;
pub(super) mod setting_table;
pub(super) mod space_settings;
pub(super) mod tokens;
pub(super) mod tombstone_table;
