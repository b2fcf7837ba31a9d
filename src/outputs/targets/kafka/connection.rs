//! One authenticated connection to a broker, with one request at a time.

use std::io;
use std::time::Duration;

use futures::FutureExt as _;
use rookery_egress::dial::{TargetDialer, TargetStream, tls_failure};
use rookery_egress::failure::{SendFailure, tls_cause};
use rookery_egress::url::HostPort;
use rsasl::prelude::{Mechname, SASLClient, SASLConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::wire::{self, KafkaRequest, PRODUCE_VERSIONS, SaslResponse};
use crate::definition::target::{SaslKeys, SaslMechanism};
use crate::pace::now;

/// Enough for the metadata of a topic with 40,000 partitions.
const RESPONSE_BYTES_MAX: usize = 2 << 20;
/// The broker chooses the count, and hashing blocks a thread that all outputs share. Kafka allows 16,384.
const SCRAM_ITERATIONS_MAX: u32 = 100_000;
/// A connection is replaced after this share of its SASL session, which leaves time for a request in transit.
const SESSION_SHARE_USED: f64 = 0.8;

pub(super) struct KafkaLogin {
    pub keys: SaslKeys,
    pub password: Zeroizing<String>,
}

pub(super) struct KafkaConnection {
    stream: BufReader<Box<dyn TargetStream>>,
    pub address: HostPort,
    correlation_id: i32,
    pub produce_version: i16,
    opened_at: Instant,
    /// Shorter than the SASL session, because a broker closes the connection at the first request after its expiry.
    age_max: Duration,
}

fn login_failure(cause: impl std::fmt::Display) -> SendFailure {
    SendFailure::not_ready("login", "Kafka refuses the login").saying(cause)
}

fn has_excessive_iterations(challenge: &[u8]) -> bool {
    let text = String::from_utf8_lossy(challenge);
    let mut counts = text.split(',').filter_map(|attribute| attribute.strip_prefix("i="));
    counts.any(|count| count.parse().unwrap_or(u32::MAX) > SCRAM_ITERATIONS_MAX)
}

impl KafkaConnection {
    pub async fn open(
        dialer: &TargetDialer,
        address: &HostPort,
        login: Option<&KafkaLogin>,
    ) -> Result<Self, SendFailure> {
        let stream = BufReader::new(dialer.connect(address).await?);
        let mut connection = Self {
            stream,
            address: address.clone(),
            correlation_id: 0,
            produce_version: 0,
            opened_at: now(),
            age_max: Duration::MAX,
        };
        let versions = connection.call(KafkaRequest::api_versions(), wire::decode_api_versions).await?;
        let offered = versions.produce;
        connection.produce_version =
            PRODUCE_VERSIONS.rev().find(|version| offered.contains(version)).ok_or_else(|| {
                let problem = format!(
                    "{address} needs Produce version {offered:?}, but Rookery has {PRODUCE_VERSIONS:?}"
                );
                SendFailure::not_ready("connect", problem)
            })?;
        if let Some(login) = login {
            connection.log_in(login, versions.sasl_authenticate).await?;
        }
        Ok(connection)
    }

    /// An idle connection is readable only if the broker has closed it.
    pub fn is_usable(&mut self) -> bool {
        now() - self.opened_at < self.age_max && self.stream.read_u8().now_or_never().is_none()
    }

    async fn log_in(&mut self, login: &KafkaLogin, version: i16) -> Result<(), SendFailure> {
        let mechanism = match login.keys.mechanism {
            SaslMechanism::Plain => "PLAIN",
            SaslMechanism::ScramSha256 => "SCRAM-SHA-256",
            SaslMechanism::ScramSha512 => "SCRAM-SHA-512",
        };
        let status = self.call(KafkaRequest::sasl_handshake(mechanism), wire::decode_sasl_handshake).await?;
        if status.code != 0 {
            return Err(login_failure(status.message));
        }
        let config =
            SASLConfig::with_credentials(None, login.keys.username.clone(), login.password.to_string())
                .map_err(login_failure)?;
        let name = Mechname::parse(mechanism.as_bytes()).map_err(login_failure)?;
        let mut session = SASLClient::new(config).start_suggested(&[name]).map_err(login_failure)?;
        let mut challenge: Option<Vec<u8>> = None;
        loop {
            let mut token = Zeroizing::new(Vec::new());
            let state = session.step(challenge.as_deref(), &mut *token).map_err(login_failure)?;
            if state.has_sent_message() {
                let request = KafkaRequest::sasl_authenticate(version, &token);
                let SaslResponse { status, token: next, session_lifetime } =
                    self.call(request, |bytes| wire::decode_sasl_authenticate(bytes, version)).await?;
                if status.code != 0 {
                    return Err(login_failure(status.message));
                } else if has_excessive_iterations(&next) {
                    return Err(login_failure(format!(
                        "it asks for more than {SCRAM_ITERATIONS_MAX} SCRAM iterations"
                    )));
                }
                challenge = Some(next);
                self.age_max =
                    session_lifetime.map_or(Duration::MAX, |lifetime| lifetime.mul_f64(SESSION_SHARE_USED));
            }
            if state.is_finished() {
                return Ok(());
            }
        }
    }

    /// After a failure or a cancellation the connection must be dropped.
    pub async fn call<T>(
        &mut self,
        request: KafkaRequest,
        decode: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<T, SendFailure> {
        let response = self.exchange(request).await;
        let address = &self.address;
        let failure = |what| {
            SendFailure::not_ready(
                "connect",
                format_args!("{address} {what}; if that persists, check `tls` and `sasl`"),
            )
        };
        match response {
            Ok(body) => {
                body.as_deref().and_then(decode).ok_or_else(|| failure("sends an invalid Kafka response"))
            }
            Err(error) if tls_cause(&error).is_some() => Err(tls_failure(address, &error)),
            Err(error) => Err(failure("closes the connection").saying(error)),
        }
    }

    /// The body of the response. `None` if it is too long, or belongs to another request.
    async fn exchange(&mut self, request: KafkaRequest) -> io::Result<Option<Vec<u8>>> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        self.stream.write_all(&request.into_frame(self.correlation_id)).await?;
        self.stream.flush().await?;
        let length = self.stream.read_u32().await? as usize;
        if length > RESPONSE_BYTES_MAX {
            return Ok(None);
        }
        let mut response = vec![0; length];
        self.stream.read_exact(&mut response).await?;
        Ok(response.strip_prefix(&self.correlation_id.to_be_bytes()).map(<[u8]>::to_vec))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_cannot_demand_unbounded_hashing() {
        assert!(!has_excessive_iterations(b"r=abc,s=c2FsdA==,i=4096"));
        assert!(has_excessive_iterations(b"r=abc,s=c2FsdA==,i=4000000000"));
    }
}
