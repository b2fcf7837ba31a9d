//! `rookery trace`.

use std::net::IpAddr;

use clap::{ArgGroup, Args};

use crate::period;

/// Show a client's MQTT packets, and the outcome of each publish
#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("clients").args(["entity", "client_id", "address"]).required(true).multiple(true)))]
#[command(
    after_help = "Examples:\n  rookery trace pump-1\n  rookery trace --client-id ESP32_D72C58 --duration 30m\n  \
    rookery trace --address 192.0.2.7 -o json\n\n\
    A trace covers all nodes and continues across reconnects. It never shows credentials.\n\
    Packets beyond 1000 per second are counted instead of shown."
)]
pub struct TraceArguments {
    /// The device, registry or broker that the client authenticates as
    #[arg(value_name = "NAME|ID")]
    pub entity: Option<String>,
    /// Only clients with exactly this client ID
    #[arg(long, value_name = "ID")]
    pub client_id: Option<String>,
    /// Only clients that connect from this IP address
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,
    /// Stop after this time, at most 1h
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = period::trace)]
    pub duration: u32,
    /// Exit after this many events
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
}
