//! Listeners for TCP, TLS and WebSocket. This module yields a byte stream and the
//! certificate of the peer; it knows neither the packets of MQTT nor who a certificate belongs to.
//!
//! Reading order: [`listener`] accepts, [`socket`] sets options, [`pending`] bounds the connections still in their
//! handshake, [`proxy_header`] learns from a load balancer who the client is, [`tls`] runs the handshake,
//! [`client_hello`] and [`transcript`] help it with what small clients need and the TLS library does not offer,
//! [`client_certificate`] checks that the peer holds its key, [`transport`] carries the finished stream to the thread
//! that will serve it, [`websocket`] unwraps what browsers send, [`records`] splits output into TLS records,
//! [`handover`] gives all that to an actor, and [`refusal`] says why a client was refused.
//!
//! Invariants: nothing here reads more of MQTT than the fixed header, looks anything up in the catalog, or decides that
//! a certificate is good or bad.

pub mod client_certificate;
pub mod client_hello;
pub mod handover;
pub mod listener;
pub mod pending;
pub mod proxy_header;
pub mod records;
pub mod refusal;
pub mod socket;
pub mod tls;
pub mod transcript;
pub mod transport;
pub mod websocket;
