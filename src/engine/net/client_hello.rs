//! Inspects the ClientHello before rustls does, to find its key shares, which rustls does not reveal, and to support
//! two things that embedded clients send.
//!
//! * **A record size limit** (`max_fragment_length`, RFC 6066 section 4). rustls cannot negotiate this extension, but a
//!   client that sends it has a small receive buffer: BearSSL (ESP8266) sends it whenever its buffer is below 16 KiB.
//!   Smaller records are always allowed, so the server honours the limit without confirming it.
//! * **An invalid server name** (`server_name`), such as `host:8883`. The server does not need the name, but rustls
//!   would abort the handshake. So the extension's type is changed to one that rustls ignores. The client hashes and
//!   signs the original bytes, which [`super::transcript`] restores. This does not work after a HelloRetryRequest (the
//!   client sent no supported key share), because rustls reads the second ClientHello directly.

use std::borrow::Cow;
use std::io;

use rustls::NamedGroup;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// Type and length of a TLS record.
const RECORD_HEADER_BYTES: usize = 5;

/// Content type of records with handshake messages.
const HANDSHAKE: u8 = 22;

/// Longest unencrypted record.
const RECORD_BYTES_MAX: usize = 16 * 1024;

/// Number of the handshake message ClientHello.
const CLIENT_HELLO: u8 = 1;

/// Type and length of a handshake message.
const MESSAGE_HEADER_BYTES: usize = 4;

/// Protocol version and random value, which begin a ClientHello.
const FIXED_BYTES: usize = 2 + 32;

const SERVER_NAME: usize = 0;
const MAX_FRAGMENT_LENGTH: usize = 1;
const KEY_SHARE: usize = 51;

/// An extension type from the private-use range, which rustls ignores.
const HIDDEN_SERVER_NAME: usize = 0xff5e;

/// The first TLS record of a connection, and the results of inspecting it.
#[derive(Debug)]
pub struct Opening {
    /// The bytes that were read. They must be passed to rustls before the rest of the stream.
    pub bytes: Vec<u8>,
    pub findings: HelloFindings,
}

/// What a ClientHello says beyond what rustls reveals.
#[derive(Debug)]
pub struct HelloFindings {
    /// The supported groups for which the client has sent a key share.
    pub key_shares: Vec<NamedGroup>,
    /// The client's `max_fragment_length`, in bytes.
    pub record_bytes_max: Option<usize>,
    /// Whether an invalid `server_name` extension is hidden from rustls.
    pub hides_name: bool,
}

impl Opening {
    /// Reads the first record, or as much as there is of one, and nothing after it.
    ///
    /// # Errors
    /// If reading from the stream fails.
    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut bytes = Vec::new();
        stream.take(RECORD_HEADER_BYTES as u64).read_to_end(&mut bytes).await?;
        let length = number(&bytes, 3, 2).filter(|length| *length <= RECORD_BYTES_MAX);
        if let Some(length) = length.filter(|_| bytes[0] == HANDSHAKE) {
            // The buffer grows as bytes arrive, so announcing a long record allocates nothing.
            stream.take(length as u64).read_to_end(&mut bytes).await?;
        }
        Ok(Self::of(bytes))
    }

    fn of(mut bytes: Vec<u8>) -> Self {
        let message = bytes.get(RECORD_HEADER_BYTES..).unwrap_or_default();
        let find = |kind| extensions(message).find(|extension| extension.kind == kind);
        let record_bytes_max = find(MAX_FRAGMENT_LENGTH).and_then(|extension| match extension.body {
            [code @ 1..=4] => Some(256 << code),
            _ => None,
        });
        let shares = find(KEY_SHARE).map(|extension| extension.body).unwrap_or_default();
        let supported = rookery_tls::provider().kx_groups.iter().map(|group| group.name());
        let key_shares = supported.filter(|group| has_key_share(shares, *group)).collect();
        let odd = find(SERVER_NAME).filter(|name| !is_server_name(name.body));
        let odd = odd.filter(|_| find(HIDDEN_SERVER_NAME).is_none()).map(|name| name.at);
        if let Some(at) = odd {
            set_kind(&mut bytes[RECORD_HEADER_BYTES + at..], HIDDEN_SERVER_NAME);
        }
        Self { bytes, findings: HelloFindings { key_shares, record_bytes_max, hides_name: odd.is_some() } }
    }
}

/// Whether a connection's first bytes are the start of a ClientHello, in a TLS record or in the format of SSL 2.
pub fn begins(bytes: &[u8]) -> bool {
    matches!(bytes, [HANDSHAKE] | [HANDSHAKE, 3, ..] | [0x80..=0xff, _, CLIENT_HELLO, ..])
}

/// Restores a hidden `server_name` extension in handshake messages that begin with the ClientHello.
pub fn as_sent(messages: &[u8]) -> Cow<'_, [u8]> {
    let hidden = extensions(messages).find(|extension| extension.kind == HIDDEN_SERVER_NAME);
    let Some(at) = hidden.map(|hidden| hidden.at) else { return Cow::Borrowed(messages) };
    let mut messages = messages.to_owned();
    set_kind(&mut messages[at..], SERVER_NAME);
    Cow::Owned(messages)
}

/// Whether the body of a `key_share` extension has an entry for the group.
fn has_key_share(body: &[u8], group: NamedGroup) -> bool {
    // After the length of the list, each entry has a group, a length and a key.
    let mut entries = std::iter::successors(Some(2), |at| Some(at + 4 + number(body, at + 2, 2)?));
    entries.any(|at| number(body, at, 2) == Some(u16::from(group).into()))
}

fn set_kind(extension: &mut [u8], kind: usize) {
    extension[..2].copy_from_slice(&(kind as u16).to_be_bytes());
}

/// Whether the extension holds exactly one host name that rustls accepts, or an IP address, which rustls ignores.
fn is_server_name(body: &[u8]) -> bool {
    // Length of the list, type of the name (0: host name), length of the name.
    let name = body.get(5..).unwrap_or_default();
    number(body, 0, 2) == Some(name.len() + 3)
        && number(body, 2, 1) == Some(0)
        && number(body, 3, 2) == Some(name.len())
        && ServerName::try_from(name).is_ok()
}

struct Extension<'a> {
    /// The offset of the extension in the ClientHello.
    at: usize,
    kind: usize,
    body: &'a [u8],
}

/// The extensions of the ClientHello that `messages` begins with; none if it begins with something else. Ends where the
/// message ends or is cut off.
fn extensions(messages: &[u8]) -> impl Iterator<Item = Extension<'_>> {
    let is_hello = messages.first() == Some(&CLIENT_HELLO);
    let length = number(messages, 1, 3).filter(|_| is_hello).unwrap_or(0);
    let hello = &messages[..messages.len().min(MESSAGE_HEADER_BYTES + length)];
    let after = |at: usize, size: usize| Some(at + size + number(hello, at, size)?);
    // Skip the session ID, cipher suites, compression methods and the total length of the extensions.
    let first = after(MESSAGE_HEADER_BYTES + FIXED_BYTES, 1).and_then(|at| after(after(at, 2)?, 1));
    let mut next = first.map_or(hello.len(), |at| at + 2);
    std::iter::from_fn(move || {
        let at = next;
        let (kind, length) = (number(hello, at, 2)?, number(hello, at + 2, 2)?);
        next = at + 4 + length;
        Some(Extension { at, kind, body: hello.get(at + 4..next)? })
    })
}

/// Reads a big-endian integer of `size` bytes at offset `at`.
fn number(bytes: &[u8], at: usize, size: usize) -> Option<usize> {
    let digits = bytes.get(at..at + size)?;
    Some(digits.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, prop_assert_eq, proptest};

    use super::*;

    /// A record with a ClientHello that has these extensions.
    fn record(extensions: &[(usize, &[u8])]) -> Vec<u8> {
        let mut body = vec![3, 3];
        body.extend([7; 32]);
        body.extend([2, 9, 9, 0, 2, 0x13, 1, 1, 0]);
        let mut all = Vec::new();
        for (kind, extension) in extensions {
            all.extend([*kind as u16, extension.len() as u16].map(u16::to_be_bytes).concat());
            all.extend(*extension);
        }
        body.extend((all.len() as u16).to_be_bytes());
        body.extend(all);
        let mut message = vec![CLIENT_HELLO, 0];
        message.extend((body.len() as u16).to_be_bytes());
        message.extend(body);
        [&[HANDSHAKE, 3, 1][..], &(message.len() as u16).to_be_bytes(), &message].concat()
    }

    fn name(text: &[u8]) -> Vec<u8> {
        let length = text.len() as u16;
        [&(length + 3).to_be_bytes()[..], &[0], &length.to_be_bytes(), text].concat()
    }

    #[test]
    fn only_an_invalid_server_name_is_hidden_and_can_be_restored() {
        let other = (0x2b, &[2, 3, 4][..]);
        for good in ["localhost", "a_b.example.com", "example.com.", "10.0.0.1", "::1"] {
            let sent = record(&[other, (SERVER_NAME, &name(good.as_bytes()))]);
            let opening = Opening::of(sent.clone());
            assert!(!opening.findings.hides_name && opening.bytes == sent, "{good}");
        }
        for odd in [&b"host.example:8883"[..], b"[::1]", b"srv-.example.com", b"", b"\xff", &[b'a'; 70]] {
            let sent = record(&[other, (SERVER_NAME, &name(odd)), other]);
            let opening = Opening::of(sent.clone());
            assert!(opening.findings.hides_name && opening.bytes != sent, "{odd:?}");
            let (message, sent) = (&opening.bytes[RECORD_HEADER_BYTES..], &sent[RECORD_HEADER_BYTES..]);
            assert_eq!(as_sent(message), sent);
            // Restoring also works if more messages follow, or if the message is truncated as for a PSK binder.
            let more = [message, &[2, 0, 0, 1, 0]].concat();
            assert_eq!(as_sent(&more)[..sent.len()], *sent);
            assert_eq!(as_sent(&message[..message.len() - 3])[..], sent[..sent.len() - 3]);
        }
        let both = record(&[(SERVER_NAME, &name(b"a:1")), (HIDDEN_SERVER_NAME, b"")]);
        assert!(!Opening::of(both).findings.hides_name, "it could not be told which one to restore");
    }

    #[test]
    fn max_fragment_length_is_parsed() {
        let asked =
            |body: &[u8]| Opening::of(record(&[(MAX_FRAGMENT_LENGTH, body)])).findings.record_bytes_max;
        assert_eq!([1, 2, 3, 4].map(|code| asked(&[code])), [512, 1024, 2048, 4096].map(Some));
        assert_eq!([&[0][..], &[5], &[], &[1, 1]].map(asked), [None; 4]);
        assert_eq!(Opening::of(record(&[])).findings.record_bytes_max, None);
    }

    #[test]
    fn supported_key_shares_are_found() {
        let found = |body: &[u8]| Opening::of(record(&[(KEY_SHARE, body)])).findings.key_shares;
        // An unknown group whose key looks like P-256's number, X25519, and the hybrid group.
        let body = [0, 16, 0x0a, 0x0a, 0, 2, 0, 0x17, 0, 0x1d, 0, 1, 7, 0x11, 0xec, 0, 1, 7];
        assert_eq!(found(&body), [NamedGroup::X25519, NamedGroup::X25519MLKEM768]);
        assert_eq!(found(&body[..9]), []);
        assert_eq!(found(&[]), []);
    }

    #[tokio::test]
    async fn nothing_is_read_behind_the_first_record() {
        let sent = record(&[]);
        let mut stream = &[&sent[..], b"more"].concat()[..];
        assert_eq!(Opening::read(&mut stream).await.unwrap().bytes, sent);
        assert_eq!(stream, b"more");
        let mut mqtt = &b"\x10\x10\x00\x04MQTT"[..];
        assert_eq!(Opening::read(&mut mqtt).await.unwrap().bytes, b"\x10\x10\x00\x04M");
        assert_eq!(Opening::read(&mut &sent[..20]).await.unwrap().bytes, sent[..20]);
    }

    proptest! {
        #[test]
        fn any_bytes_are_taken_and_restored(
            odd in prop::collection::vec(any::<u8>(), 0..20),
            damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
            length in any::<prop::sample::Index>(),
        ) {
            let mut sent = record(&[(SERVER_NAME, &name(&odd)), (MAX_FRAGMENT_LENGTH, &[1])]);
            for (index, byte) in damage {
                let at = index.index(sent.len());
                sent[at] = byte;
            }
            sent.truncate(length.index(sent.len() + 1));
            let opening = Opening::of(sent.clone());
            if opening.findings.hides_name {
                prop_assert_eq!(&as_sent(&opening.bytes[RECORD_HEADER_BYTES..])[..], &sent[RECORD_HEADER_BYTES..]);
            } else {
                prop_assert_eq!(opening.bytes, sent);
            }
        }
    }
}
