//! Warnings: conditions that harm some clients while the cluster itself may be healthy.
//!
//! [`kind`] lists the kinds with their advice, and [`set`] collects the cases that a caller may see. `ListWarnings`
//! gathers them from the catalog, the partitions and every node. Warnings are computed on request, and never stored.
//! [`clients`] finds the clients that miss messages or reach a limit.
//! [`backlogs`] finds the registries and brokers whose queues accept no messages.
//! [`alarms`] finds the rules that may miss alarms.
//! [`silence`] finds the registries with many silent devices.
//! [`usage`] checks shared resources and memory, and [`rollouts`] finds the rollouts that have paused themselves.
//! [`certificates`] finds the registries whose devices are about to be locked out.
//! [`dropped`] gives notices, which have the form of a warning, but may be intended, and so are listed separately.
//! [`spool`] gives the notice about a lagging spool, and [`memory`] those about work that waits for memory.
//! [`anonymous`] gives the notice about nodes that differ in their anonymous access.

pub mod alarms;
pub mod anonymous;
pub mod backlogs;
pub mod calls;
pub mod certificates;
pub mod clients;
pub mod dropped;
pub mod kind;
pub mod memory;
pub mod rollouts;
pub mod set;
pub mod silence;
pub mod spool;
pub mod usage;
