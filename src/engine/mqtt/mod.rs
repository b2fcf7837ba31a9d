//! The MQTT 3.1.1 and 5 codec: zero-copy decoding, encoding, and topic names and filters.
//!
//! Supports protocol name `MQTT` at levels 4 and 5, and `MQIsdp` at level 3 as a superset (U-M1). Every violation names
//! the normative clause that it breaks, and no input causes a panic.
//!
//! Invariants:
//! * knows nothing of devices, registries, aliases, permissions, sockets, actors or time;
//! * decoding never allocates; encoding only appends to the buffer it is given;
//! * limits that depend on the client (payload size, filters per session, client identifier rules) are the caller's:
//!   this module offers the checks, the session applies them.
//!
//! To read from a connection, call [`frame::next_frame`] for each packet. Decode the first with
//! [`packet::connect::decode_first`], and the rest with [`packet::decode_client_packet`].
//!
//! Reading order: the vocabulary ([`version`], [`packet_type`], [`qos`], [`reason`], [`property_identifier`]) and the
//! errors ([`violation`], [`encode_error`]); then [`frame`], [`field`], [`characters`], [`properties`], [`packet`] and
//! [`topic`]. [`client_side`] and [`receive_buffer`] are the other half of the protocol, for our own clients.

pub mod characters;
pub mod packet_type;
pub mod property_identifier;
pub mod qos;
pub mod reason;
pub mod version;
pub mod violation;

pub mod encode_error;
pub mod frame;
pub mod packet;
pub mod properties;

pub mod topic;

pub mod client_side;
pub mod receive_buffer;

mod field;

#[cfg(test)]
mod oracle_5_tests;
#[cfg(test)]
mod oracle_tests;
