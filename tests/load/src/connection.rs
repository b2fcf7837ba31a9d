//! One client connection: handshake, subscriptions, and the bytes that wait to be written.

use std::collections::VecDeque;
use std::io;

use rookery_test_packets::codec::{self, Frame, Malformed, Version};
use rookery_test_packets::packet::{Connect, subscribe};
use rookery_test_packets::packet_5::with_properties;
use thiserror::Error;

use crate::plan::ClientPlan;
use crate::scenario::Scenario;
use crate::traffic::Traffic;
use crate::transport::Transport;
use crate::worker::{Task, Worker};

/// Keep alive sent in CONNECT, in seconds. Longer than any run, so that no PINGREQ disturbs the measurement.
const KEEP_ALIVE_S: u16 = 3600;

/// Packet identifier of the one SUBSCRIBE.
const SUBSCRIBE_IDENTIFIER: u16 = 1;

/// What all connections of a run have in common.
#[derive(Debug, Clone, Copy)]
pub struct Protocol {
    /// The MQTT version.
    pub version: Version,
    /// QoS of all messages.
    pub qos: u8,
    /// Messages that a publisher sends before one is acknowledged.
    pub inflight: u32,
    /// Bytes of properties that come with each message.
    pub properties_bytes: usize,
    /// Subscribers ask for persistent sessions, and with QoS 2 publishers too.
    pub persistent: bool,
}

impl Protocol {
    /// That of a scenario.
    pub fn new(scenario: &Scenario) -> Self {
        Self {
            version: scenario.mqtt_version,
            qos: scenario.qos,
            inflight: scenario.inflight,
            properties_bytes: codec::user_properties(scenario.user_properties).len(),
            persistent: scenario.persistent,
        }
    }
}

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Sends as this publisher.
    Publisher(u32),
    /// Reads as this subscriber.
    Subscriber(u32),
    /// Subscribes and then never reads.
    Stalled,
    /// Does nothing.
    Idle,
}

/// How far it has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// CONNECT is on its way.
    Connecting,
    /// SUBSCRIBE is on its way.
    Subscribing,
    /// In use.
    Open,
}

/// Why a connection ended.
#[derive(Debug, Error)]
pub enum Broken {
    /// The socket failed.
    #[error("socket: {0}")]
    Io(#[from] io::Error),
    /// The broker closed it.
    #[error("closed by the broker")]
    Closed,
    /// Not MQTT.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// CONNACK with a code other than 0.
    #[error("CONNECT refused with return code {0}")]
    Refused(u8),
    /// PUBACK or PUBREC with an error (MQTT 5).
    #[error("message refused with reason {0:#04x}")]
    MessageRefused(u8),
    /// DISCONNECT of the broker (MQTT 5).
    #[error("ended by the broker with reason {0:#04x}")]
    Disconnected(u8),
    /// A publisher must not send as much as the scenario wants.
    #[error("the broker takes {allowed} unacknowledged messages at a time, and inflight is {wanted}")]
    ReceiveMaximum {
        /// By its CONNACK.
        allowed: u16,
        /// By the scenario.
        wanted: u32,
    },
    /// A message has lost its properties, or has got others.
    #[error("message with {0} bytes of properties, sent with {1}")]
    Properties(usize, usize),
    /// SUBACK with 0x80, or another QoS than asked for.
    #[error("subscription {index} granted {granted:#04x}, asked for QoS {asked}")]
    NotGranted {
        /// Which filter of the SUBSCRIBE.
        index: usize,
        /// The broker's return code.
        granted: u8,
        /// The QoS asked for.
        asked: u8,
    },
    /// A packet that has no place in this phase.
    #[error("packet of type {kind} while {phase:?}")]
    Unexpected {
        /// Its type.
        kind: u8,
        /// How far the connection was.
        phase: Phase,
    },
}

/// One connection.
#[derive(Debug)]
pub struct Connection {
    /// The stream.
    pub transport: Transport,
    /// What it is for.
    pub role: Role,
    /// How far it has come.
    pub phase: Phase,
    /// Bytes to be written.
    pub outgoing: Vec<u8>,
    /// The start of a packet whose rest has not been read.
    pub tail: Vec<u8>,
    /// The socket was full; the kernel tells when it is not.
    pub blocked: bool,
    /// Already in the list of connections to be written to.
    pub dirty: bool,
    filters: Vec<String>,
    protocol: Protocol,
    /// Messages of QoS 2 that were received and whose PUBREL was not.
    unreleased: VecDeque<u16>,
    /// Set for a subscriber that simulates processing time.
    worker: Option<Box<Worker>>,
}

impl Connection {
    /// A connection that is being opened, its CONNECT ready to be written.
    pub fn new(transport: Transport, role: Role, plan: &ClientPlan, protocol: Protocol) -> Self {
        let has_session = match role {
            Role::Subscriber(_) => true,
            Role::Publisher(_) => protocol.qos == 2,
            Role::Stalled | Role::Idle => false,
        };
        let mut connect = Connect::new(&plan.client_id)
            .keep_alive_s(KEEP_ALIVE_S)
            .clean_session(!(protocol.persistent && has_session))
            .version_5(protocol.version == Version::V5);
        if let Some(login) = &plan.login {
            connect = connect.login(&login.username, &login.password);
        }
        Self {
            transport,
            role,
            phase: Phase::Connecting,
            outgoing: connect.encode(),
            tail: Vec::new(),
            blocked: true,
            dirty: false,
            filters: plan.filters.clone(),
            protocol,
            unreleased: VecDeque::new(),
            worker: plan.task_ns.map(|task_ns| Box::new(Worker::new(task_ns))),
        }
    }

    /// Whether bytes that arrive stay unread.
    pub fn never_reads(&self) -> bool {
        self.role == Role::Stalled && self.phase == Phase::Open
    }

    /// Handles one packet. Answers go to `outgoing`.
    #[inline]
    pub fn handle(&mut self, frame: &Frame<'_>, traffic: &mut Traffic, now_ns: u64) -> Result<(), Broken> {
        match (frame.kind(), self.phase, self.role) {
            (codec::PUBLISH, Phase::Open | Phase::Subscribing, Role::Subscriber(index)) => {
                let publish = codec::read_publish(frame, self.protocol.version)?;
                if publish.properties.len() != self.protocol.properties_bytes {
                    return Err(Broken::Properties(publish.properties.len(), self.protocol.properties_bytes));
                }
                if let Some(worker) = &mut self.worker {
                    let task = Task {
                        packet_identifier: publish.packet_identifier,
                        payload: publish.payload.to_vec(),
                    };
                    worker.take(task, now_ns);
                    return Ok(());
                }
                if let Some(packet_identifier) = publish.packet_identifier {
                    let answer = codec::answer_to_publish(frame.first);
                    self.outgoing.extend_from_slice(&codec::acknowledgement(answer, packet_identifier));
                    if answer == codec::PUBREC {
                        if publish.duplicate && self.unreleased.contains(&packet_identifier) {
                            return Ok(());
                        }
                        self.unreleased.push_back(packet_identifier);
                    }
                }
                traffic.delivered(index, publish.payload, now_ns);
                Ok(())
            }
            (codec::PUBACK | codec::PUBREC | codec::PUBCOMP, Phase::Open, Role::Publisher(index)) => {
                self.handle_acknowledgement(index, frame, traffic, now_ns)
            }
            (codec::PUBREL, Phase::Open, Role::Subscriber(_)) => {
                let packet_identifier = codec::read_identifier(frame)?;
                if let Some(place) = self.unreleased.iter().position(|it| *it == packet_identifier) {
                    self.unreleased.remove(place);
                }
                let pubcomp = codec::acknowledgement(codec::PUBCOMP, packet_identifier);
                self.outgoing.extend_from_slice(&pubcomp);
                Ok(())
            }
            // A stalled subscriber may get messages in the same chunk as its SUBACK.
            (codec::PUBLISH, _, Role::Stalled) => Ok(()),
            _ => self.handle_handshake(frame),
        }
    }

    /// Counts and acknowledges the messages that its worker has finished. Returns when the next one will be.
    pub fn finish_tasks(&mut self, traffic: &mut Traffic, now_ns: u64) -> Option<u64> {
        let (Some(worker), Role::Subscriber(index)) = (&mut self.worker, self.role) else { return None };
        while let Some(task) = worker.finish(now_ns) {
            traffic.delivered(index, &task.payload, now_ns);
            if let Some(packet_identifier) = task.packet_identifier {
                self.outgoing.extend_from_slice(&codec::acknowledgement(codec::PUBACK, packet_identifier));
            }
        }
        worker.next_done_ns()
    }

    /// An answer to a publisher. With QoS 2 the message is acknowledged by PUBCOMP.
    #[inline]
    fn handle_acknowledgement(
        &mut self,
        index: u32,
        frame: &Frame<'_>,
        traffic: &mut Traffic,
        now_ns: u64,
    ) -> Result<(), Broken> {
        let packet_identifier = codec::read_identifier(frame)?;
        let reason = codec::read_reason(frame);
        if reason >= 0x80 {
            return Err(Broken::MessageRefused(reason));
        }
        match (frame.kind(), self.protocol.qos) {
            (codec::PUBREC, 2) => {
                traffic.received(index, packet_identifier);
                let pubrel = codec::acknowledgement(codec::PUBREL, packet_identifier);
                self.outgoing.extend_from_slice(&pubrel);
            }
            (codec::PUBACK, 1) => traffic.acknowledged(index, packet_identifier, now_ns),
            (codec::PUBCOMP, 2) => traffic.completed(index, packet_identifier, now_ns),
            (kind, _) => return Err(Broken::Unexpected { kind, phase: self.phase }),
        }
        Ok(())
    }

    fn handle_handshake(&mut self, frame: &Frame<'_>) -> Result<(), Broken> {
        let Protocol { version, qos, .. } = self.protocol;
        match (frame.kind(), self.phase) {
            (codec::CONNACK, Phase::Connecting) => match frame.body {
                [_, 0, rest @ ..] => {
                    let (properties, _) = codec::split_properties(version, codec::CONNACK, rest)?;
                    self.check_receive_maximum(codec::read_receive_maximum(properties)?)?;
                    self.connected();
                    Ok(())
                }
                [_, code, ..] => Err(Broken::Refused(*code)),
                _ => Err(Malformed::Truncated(codec::CONNACK).into()),
            },
            (codec::SUBACK, Phase::Subscribing) => {
                let rest = frame.body.get(2..).ok_or(Malformed::Truncated(codec::SUBACK))?;
                let (_, granted) = codec::split_properties(version, codec::SUBACK, rest)?;
                for index in 0..self.filters.len() {
                    let granted = granted.get(index).copied().unwrap_or(0x80);
                    if granted != qos {
                        return Err(Broken::NotGranted { index, granted, asked: qos });
                    }
                }
                self.opened();
                Ok(())
            }
            (codec::DISCONNECT, _) => Err(Broken::Disconnected(frame.body.first().copied().unwrap_or(0))),
            (kind, phase) => Err(Broken::Unexpected { kind, phase }),
        }
    }

    fn check_receive_maximum(&self, allowed: u16) -> Result<(), Broken> {
        let Protocol { qos, inflight: wanted, .. } = self.protocol;
        if qos > 0 && wanted > u32::from(allowed) && matches!(self.role, Role::Publisher(_)) {
            return Err(Broken::ReceiveMaximum { allowed, wanted });
        }
        Ok(())
    }

    fn connected(&mut self) {
        if self.filters.is_empty() {
            return self.opened();
        }
        self.phase = Phase::Subscribing;
        let Protocol { version, qos, .. } = self.protocol;
        let filters: Vec<_> = self.filters.iter().map(|filter| (filter.as_str(), qos)).collect();
        let packet = subscribe(SUBSCRIBE_IDENTIFIER, &filters);
        self.outgoing.extend(if version == Version::V5 { with_properties(&packet, &[]) } else { packet });
    }

    fn opened(&mut self) {
        self.phase = Phase::Open;
        self.filters = Vec::new();
        if self.role == Role::Idle {
            self.outgoing.shrink_to_fit();
        }
    }
}
