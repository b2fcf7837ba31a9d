//! Exchanges of packets as text: what clients send, byte by byte, and what the server has to answer.
//!
//! A case is a line or several, separated by `;`. A line begins with the name of a client (a letter, `a` if it is left
//! out), and a client connects by itself when its first line is no CONNECT:
//!
//! | Line | Means |
//! | --- | --- |
//! | `b > 82 0001 {} 'a/b' 01` | client `b` sends a packet; its remaining length is counted |
//! | `b < 90 0001 {} ..` | the next packet that `b` gets; after `..` anything may follow |
//! | `b = c0 80 00` | `b` sends exactly these bytes |
//! | `b quiet` | everything sent to `b` before has been mentioned |
//! | `b closed` | the server closes the connection |
//!
//! Packets are hexadecimal digits, `'strings'` with their length, `"characters"` without, and `{properties}` with
//! theirs.
//! `LOGIN` is user name and password, `{D1}` and the like the ids of the fixture. `ID` is the packet identifier that
//! the server has chosen for a PUBLISH, and `SAME` the last such one.

use std::collections::{BTreeMap, btree_map::Entry};

use rookery_harness::{
    fixture::{Fixture, PASSWORD, Role, unique_client_id},
    packet,
    runtime::within,
    wire::Wire,
};

/// A case: the statements that it shows, what it is about, and the exchange.
pub type Case = (&'static str, &'static str, &'static str);

/// A connection that sees bytes only.
pub struct Peer {
    wire: Wire,
    received: Vec<u8>,
}

impl Peer {
    /// Opens a connection and sends nothing.
    pub async fn open(fixture: &Fixture<'_>) -> Self {
        let wire = within("a TCP connection", Wire::tcp(fixture.node.address("mqtt"))).await;
        Self { wire: wire.expect("the listener accepts connections"), received: Vec::new() }
    }

    /// Sends bytes. That the server has closed meanwhile is for the next read to tell.
    pub async fn send(&mut self, bytes: &[u8]) {
        let _ = within("the server to take our bytes", self.wire.send(bytes)).await;
    }

    /// Sends a packet: its first byte and its body.
    pub async fn send_packet(&mut self, packet: &[u8]) {
        self.send(&packet::frame(packet[0], &packet[1..])).await;
    }

    /// Closes the sending half only.
    pub async fn end_of_input(&mut self) {
        self.wire.end_of_input().await;
    }

    /// The next packet, its length left out; `None` at the end of the connection.
    pub async fn next(&mut self) -> Option<Vec<u8>> {
        loop {
            if let Some(packet) = cut(&mut self.received) {
                return Some(packet);
            }
            let more = within("a packet or the end of the connection", self.wire.bytes()).await;
            if more.is_empty() {
                return None;
            }
            self.received.extend(more);
        }
    }
}

/// Takes the first packet of `bytes`: its first byte and its body.
fn cut(bytes: &mut Vec<u8>) -> Option<Vec<u8>> {
    let last = bytes.iter().skip(1).position(|byte| byte & 0x80 == 0)? + 1;
    let length = bytes[1..=last].iter().rev().fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f));
    let end = last + 1 + length;
    if bytes.len() < end {
        return None;
    }
    let packet = [&bytes[..1], &bytes[last + 1..end]].concat();
    bytes.drain(..end);
    Some(packet)
}

/// Plays cases with clients of one role of a fixture of their own.
pub async fn play(version: u8, role: Role, cases: &[Case]) {
    let fixture = crate::fixture().await;
    Stage::new(&fixture, role, version).await.play(cases).await;
}

/// Plays cases with clients of one identity, which speak the version unless they send a CONNECT of their own.
pub struct Stage<'fixture> {
    fixture: &'fixture Fixture<'fixture>,
    role: Role,
    version: u8,
}

impl<'fixture> Stage<'fixture> {
    /// Gives the identity its password.
    pub async fn new(fixture: &'fixture Fixture<'fixture>, role: Role, version: u8) -> Self {
        fixture.api.add_password(fixture.entity(role), PASSWORD).await.expect("the password is added");
        Self { fixture, role, version }
    }

    /// Plays cases one after the other, each on connections of its own.
    pub async fn play(&self, cases: &[Case]) {
        for (statements, what, script) in cases {
            let (mut peers, mut identifier) = (BTreeMap::new(), String::new());
            for line in script.split([';', '\n']).map(str::trim).filter(|line| !line.is_empty()) {
                if let Err(found) = self.step(&mut peers, &mut identifier, line).await {
                    panic!("{what} ({statements}): `{line}`: {found}");
                }
            }
        }
    }

    async fn step(
        &self,
        peers: &mut BTreeMap<char, Peer>,
        identifier: &mut String,
        line: &str,
    ) -> Result<(), String> {
        let line = &line.replace("SAME", identifier);
        let (name, line) = match line.split_once(' ') {
            Some((name, rest)) if name.len() == 1 && name.as_bytes()[0].is_ascii_lowercase() => {
                (name.chars().next().unwrap_or('a'), rest)
            }
            _ => ('a', line.as_str()),
        };
        let connects = line.starts_with("> 10") || line.starts_with('=');
        let peer = match peers.entry(name) {
            Entry::Occupied(there) => there.into_mut(),
            Entry::Vacant(free) if connects => free.insert(Peer::open(self.fixture).await),
            Entry::Vacant(free) => free.insert(self.connected().await),
        };
        match line.split_once(' ') {
            Some((">", text)) => {
                peer.send_packet(&self.encode(text).0).await;
            }
            Some(("=", text)) => peer.send(&self.encode(text).0).await,
            Some(("<", text)) => {
                let found = peer.next().await;
                if let Some((before, _)) = text.split_once(" ID") {
                    let at = self.encode(before).0.len();
                    let chosen = found.as_ref().and_then(|found| found.get(at..at + 2));
                    let chosen = chosen.filter(|it| *it != [0, 0]).ok_or_else(|| shown(found.as_deref()))?;
                    *identifier = format!("{:02x}{:02x}", chosen[0], chosen[1]);
                }
                let (expected, is_open) = self.encode(&text.replace(" ID", identifier));
                let is_right = found.as_ref().is_some_and(|found| match is_open {
                    true => found.starts_with(&expected),
                    false => *found == expected,
                });
                return if is_right { Ok(()) } else { Err(shown(found.as_deref())) };
            }
            None if line == "closed" => return expect(peer, None).await,
            None if line == "quiet" => {
                for _ in 0..2 {
                    peer.send(&packet::PINGREQ).await;
                    expect(peer, Some(&[0xd0])).await?;
                }
            }
            _ => panic!("no step of a case: {line}"),
        }
        Ok(())
    }

    /// A client with an identifier of its own that is let in.
    pub async fn connected(&self) -> Peer {
        self.connected_with("").await
    }

    /// As [`Self::connected`]; version 5 with these properties in its CONNECT.
    pub async fn connected_with(&self, properties: &str) -> Peer {
        let mut peer = Peer::open(self.fixture).await;
        let properties = if self.version == 5 { format!("{{{properties}}}") } else { String::new() };
        let id = unique_client_id();
        let connect = format!("10 'MQTT' {:02x} c2 003c {properties} '{id}' LOGIN", self.version);
        peer.send_packet(&self.encode(&connect).0).await;
        let answer = peer.next().await;
        let is_in = answer.as_ref().is_some_and(|answer| answer.starts_with(&[0x20, 0, 0]));
        assert!(is_in, "{connect} was answered with {}", shown(answer.as_deref()));
        peer
    }

    /// The bytes of a packet without its length, and whether `..` ends it.
    pub fn encode(&self, text: &str) -> (Vec<u8>, bool) {
        let (mut bytes, mut outer) = (Vec::new(), Vec::new());
        let text = self.fixture.expand(text);
        let mut rest = text.trim_start();
        while let Some(first) = rest.chars().next() {
            let mut taken = 1;
            match first {
                '\'' | '"' => {
                    let end = rest[1..].find(first).expect("a quotation ends") + 1;
                    let content = &rest.as_bytes()[1..end];
                    match first {
                        '"' => bytes.extend(content),
                        _ => packet::put_field(&mut bytes, content),
                    }
                    taken = end + 1;
                }
                '{' => outer.push(std::mem::take(&mut bytes)),
                '}' => {
                    let inner = std::mem::replace(&mut bytes, outer.pop().expect("properties begin"));
                    bytes.extend(packet::remaining_length(inner.len()));
                    bytes.extend(inner);
                }
                '.' => return (bytes, true),
                'L' => {
                    taken = "LOGIN".len();
                    packet::put_field(&mut bytes, self.fixture.id(self.role).as_bytes());
                    packet::put_field(&mut bytes, PASSWORD.as_bytes());
                }
                _ => {
                    taken = 2;
                    bytes.push(u8::from_str_radix(&rest[..2], 16).expect("two hexadecimal digits"));
                }
            }
            rest = rest[taken..].trim_start();
        }
        (bytes, false)
    }
}

async fn expect(peer: &mut Peer, expected: Option<&[u8]>) -> Result<(), String> {
    let found = peer.next().await;
    if found.as_deref() == expected { Ok(()) } else { Err(shown(found.as_deref())) }
}

fn shown(found: Option<&[u8]>) -> String {
    match found {
        None => "the connection was closed".to_owned(),
        Some(found) => {
            let digits: String = found.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("got {digits} {:?}", String::from_utf8_lossy(found))
        }
    }
}
