//! The catalog: the deterministic state machine that holds all replicated state except queues.
//!
//! [`Catalog::apply`] checks each [`Command`] against the current state. Commands carry their own timestamps, IDs and
//! password hashes, so nodes that apply the same commands in the same order have the same state. The catalog reads no
//! clock, generates no random numbers, and iterates over no map whose order may differ between nodes. The tables are
//! persistent maps, so a snapshot is a cheap clone.
//!
//! Imports point one way. Values (`*_change`, `*_command`, [`command`], [`event`]) and tables (`*_table`) do not know
//! the [`Catalog`]; [`state`] combines the tables; the remaining files apply commands to it or query it.
//!
//! Reading order:
//! * the state machine: [`entity`] and [`state`] define the data; [`apply`] dispatches a [`command`], which yields an
//!   [`event`] or a [`rejection`]; [`record`] defines the contents of snapshots, and [`portable`] those of backups;
//! * resources: [`registries`], [`devices`] and [`brokers`], with [`attributes`], [`entries`], [`aliases`],
//!   [`credentials`] ([`credential_table`]) and [`rules`]; [`tokens`] with their [`login_index`]; [`put`] for
//!   fleet files; [`parts`] for commands that exceed one log entry; [`operation`] and [`history`] record API
//!   changes;
//! * clients: [`admission`], [`sessions`] in their [`session_table`], [`monitoring`], and stored [`messages`], with
//!   [`retained`] and [`backfill`] for new subscribers;
//! * state that outlives connections: [`persistent`] sessions in their [`persistent_table`], with [`session_settings`]
//!   and [`displacement`] at the quota; [`expiry_caps`] after a lowered setting; [`resubscription`] without a log
//!   entry; shared subscriptions ([`shared_subscriptions`]); last [`wills`];
//! * queues: the [`spool`] passes messages to partitions; [`placement`] tracks their replicas, and [`losses`] their
//!   data losses;
//! * device commands: the [`mailbox`] ([`mailbox_table`]) stores them, [`handover`] assigns them to connections, and
//!   [`mailbox_load`] applies backpressure;
//! * [`rollouts`] in their [`rollout_table`], with the leader's [`rollout_steps`] and [`rollout_query`];
//! * provisioning: CAs ([`authorities`]) and the devices that they register ([`provisioning`]); issuers and
//!   authenticators ([`identities`]) and their clients ([`external`], [`external_table`], [`session_labels`]);
//! * outgoing data: [`outputs`], and [`lifecycle`] events;
//! * fairness: [`accounting`] fills the [`usage_table`], and [`sharing`] enforces shares and folder quotas;
//! * queries: [`query`], [`listing`] and [`record_index`] in [`orders`], by [`page`],
//!   [`device_search`], [`recently_offline`], [`session_query`], [`stored_query`];
//!   `reference` resolves text that may be an ID or a name.

pub mod command;
pub mod entity;
pub mod event;
pub mod operation;
mod orders;
pub mod page;
pub mod record;
mod record_index;
pub mod rejection;

mod accounting;
mod activity_table;
pub mod admission;
mod aliases;
mod apply;
mod attributes;
mod authorities;
mod backfill;
mod brokers;
mod credential_table;
mod credentials;
mod device_search;
mod devices;
mod displacement;
mod entries;
mod expiry_caps;
mod external;
mod external_table;
mod handover;
mod history;
mod identities;
mod identity_table;
mod lifecycle;
mod listing;
mod login_index;
mod losses;
mod mailbox;
mod mailbox_change;
mod mailbox_load;
mod mailbox_table;
mod message_table;
mod messages;
mod monitoring;
mod new_credentials;
mod output_table;
mod outputs;
mod parts;
mod persistent;
mod persistent_table;
mod placement;
mod portable;
mod provisioning;
mod provisioning_table;
mod put;
mod put_command;
mod put_result;
mod query;
mod recently_offline;
mod reference;
mod registries;
mod resubscription;
mod retained;
mod rollout_query;
mod rollout_steps;
mod rollout_table;
mod rollouts;
mod rules;
mod session_labels;
mod session_query;
mod session_settings;
mod session_table;
mod sessions;
mod shared_subscription_table;
mod shared_subscriptions;
mod sharing;
mod spool;
mod spool_table;
mod state;
mod stored_query;
mod tokens;
mod usage_table;
mod will_table;
mod wills;

#[cfg(test)]
mod tests;

pub use aliases::AliasMatch;
pub use backfill::BackfillSettings;
pub use command::{
    AttributesPatch, CertificateLocation, Change, ChangeSubscriptions, CleanCertificates, CloseSession,
    Command, CommandPart, CreateBroker, CreateDevice, CreateRegistry, Edits, EntriesPatch, LastSeen,
    LogPosition, Mutation, NewExport, NewToken, OpenSession, SessionRequest, SetPermanent, SetRules,
    TokenCondition, UpdateBroker, UpdateDevice, UpdateRegistry,
};
pub use device_search::{DeviceDirectory, DevicePosition, DeviceSearch, FoundDevices};
pub use entity::{
    Broker, Device, Export, Owner, Registry, RegistryRules, RegistryStatus, Resource, SpaceAttributes,
    StoredMessage, StoredPublisher, TopicAliases,
};
pub use event::{Event, Outcome};
pub use external::ExternalPlan;
pub use external_table::{ExternalOwner, ExternalRecord};
pub use identity_table::IdentityChange;
pub use mailbox_change::{MailboxChange, MailboxStep};
pub use messages::Selection;
pub use new_credentials::{NewCertificate, NewCredentials, NewPassword};
pub use operation::{IdempotencyKey, IdempotencyRecord, Operation, OperationMetadata, OperationResponse};
pub use output_table::OutputChange;
pub use page::{Page, PageError, PageRequest, PageToken};
pub use persistent_table::ExpiryCap;
pub use portable::PortableRecords;
pub use provisioning_table::{NameRecord, Provisioned, ProvisioningChange, ProvisioningItem, PutAuthorities};
pub use put_command::{Put, PutAttributes, PutCredentials, PutEntity, RegistryReference};
pub use put_result::{Difference, PutChange, PutResult};
pub use query::{CertificateMatch, Login, Refused};
pub use record::{ImportError, Record};
pub use reference::{SpaceReference, SpaceReferenceError};
pub use rejection::{Limit, Rejection};
pub use retained::{DueMessage, RetainedReader};
pub use session_query::SessionFilter;
pub use session_settings::{QueueLimitsPatch, SessionSettings, SessionSettingsPatch};
pub use shared_subscription_table::SharedSubscription;
pub use shared_subscriptions::SHARED_SUBSCRIPTION_MEMBERS_MAX;
pub use spool_table::{SPOOL_BYTES_MAX, SpoolEntry, SpoolItem};
pub use state::Catalog;
pub use stored_query::{StoredPage, StoredQuery};
pub use will_table::{PendingWill, WillFate, WillKey, WillStage};
