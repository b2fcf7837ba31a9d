//! `rookery mqtt`: a small MQTT client. [`connection`] opens a session, [`publish`] and [`subscribe`] use it.
//! [`properties`] and [`print`] serve `rookery message` as well; [`refusal`] says what a server's refusal means.

pub mod connection;
pub mod print;
pub mod properties;
pub mod publish;
mod refusal;
pub mod subscribe;
