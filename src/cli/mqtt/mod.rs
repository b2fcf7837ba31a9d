//! `rookery mqtt`: a small MQTT client. [`connection`] opens a session, [`publish`] and [`subscribe`] use it.
//! [`properties`] and [`print`] are shared with `rookery message`. [`refusal`] explains the server's rejections.

pub mod connection;
pub mod print;
pub mod properties;
pub mod publish;
mod refusal;
pub mod subscribe;
