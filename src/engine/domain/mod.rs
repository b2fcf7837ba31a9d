//! Business rules as pure code: IDs, principals, topics, permissions, credentials and the catalog.
//!
//! Reading order:
//! * identity and time: [`id`], [`principal`], [`timestamp`], [`cluster_time`], [`running_time`], [`stamp`],
//!   [`last_backup`],
//!   [`stable_hash`];
//! * topics: [`kind`] and [`address`] define the canonical form, and [`resolve`] converts to it using [`names`],
//!   [`alias`] and the registry's [`topic_settings`];
//! * authorization: [`permission`] decides on an `action`, using the [`device_type`] and the [`rights`] that each
//!   [`pattern`] of a topic [`rule`] grants; [`rule_warnings`] and [`obstacle`] explain rules; [`refused_publish`] is
//!   the policy for rejected messages;
//! * subscriptions: [`narrow`] reduces a [`session`]'s [`subscription`] to an [`interest`], and the rules reduce it
//!   to a [`rule_selection`]; the [`index`] stores both;
//! * flow control: the in-flight [`window`], and [`rate`] limits;
//! * persistent sessions: each has a [`queue`], and [`placement`] assigns the queues' partitions to nodes;
//! * resources: [`name`], [`labels`], [`imported_label`], [`credential`] with its [`certificate_text`],
//!   [`log_options`], [`token`], [`output`], [`quota`], and the [`catalog`] that holds them;
//! * silent devices: the [`listening_clock`]; conditions on messages: the [`alarm`]; support: [`recent_messages`];
//! * shared resources: the [`fairness`] rule, [`memory`] thresholds, [`shedding`], and a node's [`memory_parts`];
//! * device management: [`device_command`], [`device_call`] with [`not_sent`], [`twin`], the thresholds of
//!   [`silent_after`], and provisioning by a CA ([`authority`], [`device_naming`]), with the [`revocation`] of its
//!   certificates;
//! * the commands that support staff may send: [`support_commands`];
//! * external authentication: an [`identity`] source supplies [`claims`], which map to an [`external_identity`], whose
//!   session has an [`external_credential`] with a [`label_source`] and a [`topic_list`];
//! * reporting and formatting: [`monitoring`], [`lifecycle`], [`connection_event`], [`client_limit`], [`missing_rule`],
//!   [`certificate_expiry`], [`plain_text`], [`amount`], [`hex`], [`der`], [`json_scanner`], [`json_text`],
//!   [`json_value`];
//! * memory layout: large tables keep their idle records [`packed`];
//! * for tests: [`visits`] counts the work that must not grow with the fleet.
//!
//! "Format N" in comments is the cluster's data format version. "Broker" is a broker namespace, and an "entity" is a
//! registry, device or broker.
//!
//! Invariants: this module uses no `async`, actors, sockets, disk, wire formats or logging. Time, IDs and randomness
//! are passed as arguments, so that every node computes the same result from the same input.

pub mod id;
pub mod principal;
pub mod stable_hash;
pub mod stamp;
pub mod timestamp;

mod action;
pub mod address;
pub mod alias;
pub mod amount;
#[cfg(test)]
mod delivery_tests;
#[cfg(test)]
mod fixture;
pub mod hex;
pub mod imported_label;
pub mod index;
pub mod interest;
pub mod interest_cache;
pub mod json_scanner;
pub mod json_text;
pub mod json_value;
pub mod kind;
pub mod last_backup;
pub mod lifecycle;
pub mod listening_clock;
pub mod monitoring;
pub mod names;
mod narrow;
pub mod obstacle;
mod packed;
pub mod pattern;
pub mod permission;
pub mod placement;
pub mod plain_text;
pub mod queue;
pub mod resolve;
pub mod rights;
pub mod rule;
pub mod rule_selection;
pub mod rule_warnings;
pub mod running_time;
pub mod session;
pub mod subscription;
pub mod support_commands;
pub mod topic_settings;

pub mod alarm;
pub mod authority;
pub mod certificate_expiry;
pub mod certificate_text;
pub mod claims;
pub mod credential;
mod der;
pub mod device_call;
pub mod device_command;
pub mod device_naming;
pub mod device_type;
pub mod external_credential;
pub mod external_identity;
pub mod fairness;
pub mod identity;
pub mod label_source;
pub mod labels;
pub mod log_options;
pub mod memory;
pub mod memory_parts;
pub mod name;
pub mod not_sent;
pub mod output;
pub mod quota;
pub mod rate;
pub mod recent_messages;
pub mod refused_publish;
pub mod revocation;
pub mod rollout;
pub mod shedding;
pub mod silent_after;
pub mod token;
pub mod topic_list;
pub mod twin;

pub mod catalog;
pub mod cluster_time;

pub mod client_limit;
pub mod connection_event;
pub mod missing_rule;

#[cfg(test)]
pub(crate) mod sleeping_fleet;
pub(crate) mod visits;
pub mod window;
