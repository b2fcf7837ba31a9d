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
//! * [`gates`]: the rules that depend on the data format, and [`upgrade`]: what a switch of the format changes;
//! * [`loading`]: from records back to a catalog;
//! * [`resources`]: registries, devices, brokers, credentials, rules and API tokens;
//! * [`fleet_files`]: who wrote what, and what `apply` may therefore change;
//! * [`clients`]: admission, connections and stored messages;
//! * [`session_state`]: persistent sessions, shared subscriptions and last wills;
//! * [`endings`]: the end of many sessions, in pieces;
//! * [`queues`]: the spool, and the placement of partitions;
//! * [`device_commands`] and [`rollouts`];
//! * [`provisioning`]: CAs, issuers and authenticators;
//! * [`outgoing`]: outputs and lifecycle events;
//! * [`silence`]: devices that have stopped reporting;
//! * [`alarms`]: the alarms of devices;
//! * [`fairness`]: fair shares and folder quotas;
//! * [`queries`]: lists, search and their indices.

mod apply;
pub mod command;
pub mod entity;
pub mod event;
mod gates;
mod portable;
pub mod record;
pub mod rejection;
mod state;
mod upgrade;

mod alarms;
mod clients;
mod device_commands;
mod endings;
mod fairness;
mod fleet_files;
mod loading;
mod outgoing;
mod provisioning;
mod queries;
mod queues;
mod resources;
mod rollouts;
mod session_state;
mod silence;

#[cfg(test)]
pub(crate) mod tests;

pub use alarms::alarm_change::{
    AlarmAction, AlarmBatch, AlarmChange, AlarmMark, AlarmMuteChange, ChangedAlarm, ManualAlarmChange,
};
pub use alarms::alarm_query::{AlarmFilter, AlarmPage, ListedAlarm};
pub use alarms::alarm_table::AlarmItem;
pub use alarms::mute_query::{AlarmMutePage, ListedMute};
pub use alarms::mutes::MuteScope;
pub use alarms::rule_alarms::{AlarmCounts, AlarmRuleHead, DueReview, RuleAlarms};
pub use clients::admission;
pub use clients::messages::Selection;
pub use clients::monitoring_reader::{DueDevice, MonitoringReader};
pub use clients::retained::{BackfillSettings, DueMessage, RetainedReader};
pub use clients::session_lookup::SessionRow;
pub use clients::write_order::{Delay, Moment, TopicDigest, YieldsTo};
pub use command::{
    AttributedChange, AttributesPatch, CertificateLocation, Change, ChangeSubscriptions, CleanCertificates,
    CloseSession, Command, CommandPart, ConfigResend, CreateBroker, CreateDevice, CreateRegistry, Edits,
    EntriesPatch, LastSeen, LogPosition, Mutation, NewExport, NewToken, OpenSession, SessionRequest,
    SetPermanent, SetRules, TokenCondition, UpdateBroker, UpdateDevice, UpdateRegistry,
};
pub use device_commands::mailbox_change::{MailboxChange, MailboxStep};
pub use endings::ending_table::{DeferredClose, Sweep, SweepScope};
pub use entity::{
    Broker, Device, Export, Owner, Registry, RegistryRules, RegistryStatus, Resource, SpaceAttributes,
    StoredMessage, StoredPublisher, TopicAliases,
};
pub use event::{Event, Outcome};
pub use fleet_files::file_id::FileId;
pub use fleet_files::file_write::FileWrite;
pub use fleet_files::files::{FileListing, UnlistedFate};
pub use fleet_files::merge::{AccessEffect, ListedRemoval, MergeReport, ObjectState};
pub use fleet_files::merge_options::{MergeOptions, OverwriteScope, SkipRemedy, UnappliedPart};
pub use fleet_files::pruned_table::{PrunedDevice, PrunedOwner};
pub use fleet_files::stated_settings::StatedSettings;
pub use fleet_files::writer_table::{
    CLUSTER_SCOPE, FleetPart, KnownFile, OutsideChange, PartKind, PartWriter, PartWriters, ScopeFiles,
    WriterItem,
};
pub use gates::Gate;
pub use loading::{ImportError, LoadJob};
pub use outgoing::output_table::OutputChange;
pub use portable::PortableRecords;
pub use provisioning::external::ExternalPlan;
pub use provisioning::external_table::{ExternalOwner, ExternalRecord};
pub use provisioning::identity_table::IdentityChange;
pub use provisioning::lineage::{CaLineage, KeySetDigest, RejectedSigners};
pub use provisioning::provisioning_table::{
    NameRecord, Provisioned, ProvisioningBlocks, ProvisioningChange, ProvisioningItem, PutAuthorities,
};
pub use provisioning::revocation_table::{
    Ancestry, CrlIssuer, CrlUpload, IssuerRevocations, RevocationBatch, RevocationChange, RevocationPlan,
    RevocationTable,
};
pub use queries::certificate_order::CertificatePosition;
pub use queries::certificate_query::CertificateFilter;
pub use queries::device_search::{DeviceDirectory, DevicePosition, DeviceSearch, FoundDevices};
pub use queries::page;
pub use queries::page::{Page, PageError, PageRequest, PageToken};
pub use queries::query::{CertificateMatch, Login, Refused};
pub use queries::reference::{SpaceReference, SpaceReferenceError};
pub use queries::session_query::SessionFilter;
pub use queries::stored_query::{StoredPage, StoredQuery};
pub use queues::spool_table::{SPOOL_BYTES_MAX, SpoolEntry, SpoolItem};
pub use record::Record;
pub use rejection::{Limit, Rejection};
pub use resources::aliases::AliasMatch;
pub use resources::deletions::Deletions;
pub use resources::new_credentials::{NewCertificate, NewCredentials, NewPassword};
pub use resources::operation;
pub use resources::operation::{
    IdempotencyKey, IdempotencyRecord, Operation, OperationMetadata, OperationResponse,
};
pub use resources::put_command::{
    PrunableKind, Put, PutAttributes, PutCredentials, PutEntity, RegistryReference,
};
pub use resources::put_result::{Difference, PutChange, PutResult};
pub use resources::revivals::{Revivals, Revived};
pub use resources::setting_table::SpaceSetting;
pub use resources::space_settings::{QueueClass, QueueLimitsPatch, SpaceSettings, SpaceSettingsPatch};
pub use session_state::persistent_table::ExpiryCap;
pub use session_state::shared_subscription_table::SharedSubscription;
pub use session_state::shared_subscriptions::SHARED_SUBSCRIPTION_MEMBERS_MAX;
pub use session_state::will_table::{PendingWill, WillFate, WillKey, WillStage};
pub use silence::silence_change::SilenceChange;
pub use silence::silence_table::SilenceItem;
pub use state::Catalog;
