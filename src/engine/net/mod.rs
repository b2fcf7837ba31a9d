//! Listeners for TCP, TLS and WebSocket. They produce a byte stream and the client's certificate.
//!
//! Reading order:
//!
//! - [`listener`] accepts connections, [`socket`] sets their options, and [`pending`] limits unfinished handshakes.
//! - [`proxy_header`] reads the client's address from a load balancer.
//! - `plain_http` tells a browser that the port requires HTTPS.
//! - [`tls`] runs the handshake. [`client_hello`] and [`transcript`] add workarounds for embedded clients, and
//!   [`client_certificate`] checks that the client holds its key. [`server_keys`] chooses the server's certificate.
//! - [`transport`] moves the stream to the thread that will serve it.
//! - [`websocket`] handles WebSocket framing, and [`records`] splits output into TLS records.
//! - [`handover`] wraps the stream for a connection actor, and [`refusal`] explains failed handshakes.
//!
//! Invariants: this module parses only the fixed header of MQTT packets, never reads the catalog, and does not decide
//! who owns a certificate or whether it is trusted.

pub mod client_certificate;
pub mod client_hello;
pub mod handover;
pub mod listener;
pub mod pending;
mod plain_http;
pub mod proxy_header;
pub mod records;
pub mod refusal;
pub mod server_keys;
pub mod socket;
pub mod tls;
pub mod transcript;
pub mod transport;
pub mod websocket;
