//! A minimal MQTT 3.1.1 client for short-lived connections.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, ensure};
use rookery_test_packets::codec::{self, Frame};
use rookery_test_packets::packet::{Connect, DISCONNECT, subscribe};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// Room for one read, in bytes.
const READ_BYTES: usize = 8 * 1024;
/// Clients come from the loopback addresses behind this one: one address has too few ports for all of them.
const FIRST_SOURCE: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);

/// A connection that the broker has accepted.
pub(super) struct Client {
    stream: TcpStream,
    unread: Vec<u8>,
    /// What the CONNACK has said.
    pub(super) is_session_present: bool,
}

impl Client {
    /// Connects from the loopback address with the number `source`.
    pub(super) async fn connect(address: SocketAddr, source: u32, connect: &Connect) -> anyhow::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::from_bits(FIRST_SOURCE.to_bits() + source), 0).into())?;
        let stream = socket.connect(address).await?;
        stream.set_nodelay(true)?;
        let mut client = Self { stream, unread: Vec::new(), is_session_present: false };
        client.send(&connect.encode()).await?;
        let connack = client.answer(codec::CONNACK).await?;
        ensure!(connack.get(1) == Some(&0), "CONNECT was answered {connack:?}");
        client.is_session_present = connack[0] & 1 == 1;
        Ok(client)
    }

    /// Subscribes with QoS 1.
    pub(super) async fn subscribe(&mut self, filter: &str) -> anyhow::Result<()> {
        self.send(&subscribe(1, &[(filter, 1)])).await?;
        let suback = self.answer(codec::SUBACK).await?;
        ensure!(suback == [0, 1, 1], "SUBSCRIBE was answered {suback:?}");
        Ok(())
    }

    /// Sends bytes as they are.
    pub(super) async fn send(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        Ok(self.stream.write_all(bytes).await?)
    }

    /// Hands over all packets that have come, at least one.
    pub(super) async fn packets(
        &mut self,
        mut handle: impl FnMut(&Frame<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.await_packet().await?;
        let mut taken = 0;
        while let Some(frame) = codec::split(&self.unread[taken..])? {
            handle(&frame)?;
            taken += frame.length;
        }
        self.unread.drain(..taken);
        Ok(())
    }

    /// Sends DISCONNECT and waits until the broker has closed.
    pub(super) async fn leave(mut self) -> anyhow::Result<()> {
        self.send(&DISCONNECT).await?;
        // A reset is as good an end as any.
        let _ = self.stream.read_to_end(&mut self.unread).await;
        Ok(())
    }

    /// The body of the next packet, which must be of this kind.
    async fn answer(&mut self, kind: u8) -> anyhow::Result<Vec<u8>> {
        self.await_packet().await?;
        let frame = codec::split(&self.unread)?.context("a packet has come")?;
        ensure!(frame.kind() == kind, "a packet of type {} came instead of one of type {kind}", frame.kind());
        let (body, length) = (frame.body.to_vec(), frame.length);
        self.unread.drain(..length);
        Ok(body)
    }

    async fn await_packet(&mut self) -> anyhow::Result<()> {
        while codec::split(&self.unread)?.is_none() {
            self.unread.reserve(READ_BYTES);
            ensure!(self.stream.read_buf(&mut self.unread).await? > 0, "closed by the broker");
        }
        Ok(())
    }
}
