//! Authenticates clients, and opens and closes their sessions.
//!
//! - [`authenticator`] identifies a client, and [`gate`] decides whether the node admits clients at all.
//! - [`anonymous`] decides which clients are anonymous, and holds their credentials.
//! - [`lease`] opens and closes sessions through the Raft log. [`takeovers`] limits the takeover rate, and a [`reply`]
//!   returns the result to the connection. [`quiet_close`] decides which closes may wait for the next entry.
//! - [`fence`] disconnects the clients of a node that has lost its cluster.
//! - [`event_log`] writes the connection log, and [`repeats`] rate-limits repeated errors in it.
//! - [`displaced_queues`] remembers what a session that is deleted at a quota had queued.
//! - [`certificate_login`] authenticates a client by its certificate, unless that is [`revoked`].
//! - [`provisioner`] provisions devices whose certificate a trusted CA has signed, and [`signer`] finds that CA.
//! - [`quota_disconnects`] keeps a client that exceeds a quota out of a reconnect loop.
//! - [`external`] admits clients through issuers and authenticators, or returns an [`external_refusal`].

pub mod anonymous;
pub mod authenticator;
pub mod certificate_login;
pub mod displaced_queues;
pub mod event_log;
pub mod external;
pub mod external_refusal;
pub mod fence;
pub mod gate;
pub mod lease;
pub mod provisioner;
mod quiet_close;
pub mod quota_disconnects;
mod repeats;
pub mod reply;
pub mod revoked;
pub mod signer;
pub mod takeovers;
