//! The PROXY protocol, versions 1 and 2: a load balancer sends the client's address before anything else.
//!
//! Only the address is used. TLS and certificate information in a header is not trusted.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;
use ppp::{v1, v2};
use thiserror::Error;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::domain::connection_event::{Cause, Refusal};

/// The longest header. The specification permits 64 KiB; balancers send a few hundred bytes.
const HEADER_BYTES_MAX: usize = 4 * 1024;

/// The minimum length of a header in both versions.
const BEGINNING_BYTES: usize = 12;

/// Signature, version, family and length of version 2.
const FIXED_BYTES: usize = 16;

/// This many bytes distinguish a header from anything else that clients send first.
const PEEKED_BYTES: usize = 5;

/// Version 2 and the command LOCAL, in the byte after the signature.
const LOCAL_COMMAND: u8 = 0x20;

/// How a header of version 1 begins.
const TEXT_BEGINNING: &[u8] = b"PROXY ";

/// The longest line of version 1.
const TEXT_BYTES_MAX: usize = 107;

/// A peer that is not a configured load balancer sends a header.
pub const UNEXPECTED: Cause = Cause {
    problem: "it begins with a PROXY header, and its address is not in listen.proxies",
    remedy: "if it is your load balancer, add its address there",
    code: Refusal::ProxyHeader.code(),
};

/// A configured load balancer sends no header.
const MISSING: Cause = Cause {
    problem: "its address is in listen.proxies, and it does not begin with a PROXY header",
    remedy: "enable the header in the load balancer (HAProxy: send-proxy-v2), or remove the address from the list",
    code: Refusal::ProxyHeader.code(),
};

/// A configured load balancer sends a malformed or oversized header.
const UNREADABLE: Cause = Cause {
    problem: "its PROXY header is malformed or has more than 4 KiB",
    remedy: "have the load balancer send version 1 or 2 of the header; rookery::net=debug in log.filter shows the fault",
    code: Refusal::ProxyHeader.code(),
};

/// A configured load balancer does not complete its header in time.
const LATE: Cause = Cause {
    problem: "its address is in listen.proxies, and no complete PROXY header came within limits.handshake_timeout_s",
    remedy: "enable the header in the load balancer (HAProxy: send-proxy-v2), or remove the address from the list",
    code: Refusal::ProxyHeader.code(),
};

/// The peers whose connections begin with a header.
#[derive(Clone, Debug)]
pub struct Proxies {
    /// The addresses of the load balancers.
    pub networks: Vec<IpNet>,
    /// The longest time until the header is complete.
    pub timeout: Duration,
}

impl Default for Proxies {
    fn default() -> Self {
        Self { networks: Vec::new(), timeout: Duration::from_secs(15) }
    }
}

impl Proxies {
    /// Whether connections from this address begin with a header.
    pub fn include(&self, address: IpAddr) -> bool {
        // A dual-stack socket reports IPv4 peers as IPv4-mapped IPv6 addresses.
        let address = address.to_canonical();
        self.networks.iter().any(|network| network.contains(&address))
    }
}

/// Why a connection of a load balancer is closed.
#[derive(Debug, Error)]
pub enum HeaderError {
    /// The connection closed or failed before the header was complete, as in a TCP health check.
    #[error("connection lost before its PROXY header was complete: {0}")]
    Connection(#[from] io::Error),
    #[error("no PROXY header")]
    Missing,
    #[error("PROXY header cannot be read: {0}")]
    Malformed(String),
    #[error("PROXY header must have at most {HEADER_BYTES_MAX} bytes (got {0})")]
    TooLong(usize),
    #[error("no complete PROXY header within {} ms", .0.as_millis())]
    Timeout(Duration),
}

impl HeaderError {
    /// The problem and its fix, if the operator can act on this error.
    pub fn cause(&self) -> Option<Cause> {
        match self {
            Self::Connection(_) => None,
            Self::Missing => Some(MISSING),
            Self::Malformed(_) | Self::TooLong(_) => Some(UNREADABLE),
            Self::Timeout(_) => Some(LATE),
        }
    }
}

/// Whether the first bytes of a connection look like a header.
pub fn begins(bytes: &[u8]) -> bool {
    [v2::PROTOCOL_PREFIX, TEXT_BEGINNING].iter().any(|beginning| {
        let length = beginning.len().min(PEEKED_BYTES);
        bytes.starts_with(&beginning[..length])
    })
}

/// Reads the header and nothing after it. `None`: the connection is the balancer's own, or the header has no client
/// address.
///
/// # Errors
/// [`HeaderError`]; the caller must close the connection.
pub async fn read(stream: &mut TcpStream, timeout: Duration) -> Result<Option<SocketAddr>, HeaderError> {
    let reading = async {
        let mut header = vec![0; BEGINNING_BYTES];
        stream.read_exact(&mut header).await?;
        if header == v2::PROTOCOL_PREFIX {
            read_binary(stream, &mut header).await?;
        } else if header.starts_with(TEXT_BEGINNING) {
            read_line(stream, &mut header).await?;
        } else {
            return Err(HeaderError::Missing);
        }
        client(&header)
    };
    tokio::time::timeout(timeout, reading).await.map_err(|_| HeaderError::Timeout(timeout))?
}

async fn read_binary(stream: &mut TcpStream, header: &mut Vec<u8>) -> Result<(), HeaderError> {
    header.resize(FIXED_BYTES, 0);
    stream.read_exact(&mut header[BEGINNING_BYTES..]).await?;
    let length =
        FIXED_BYTES + usize::from(u16::from_be_bytes([header[FIXED_BYTES - 2], header[FIXED_BYTES - 1]]));
    if length > HEADER_BYTES_MAX {
        return Err(HeaderError::TooLong(length));
    }
    header.resize(length, 0);
    stream.read_exact(&mut header[FIXED_BYTES..]).await?;
    Ok(())
}

/// Peeks before it reads, so that it does not consume what follows the line.
async fn read_line(stream: &mut TcpStream, header: &mut Vec<u8>) -> Result<(), HeaderError> {
    while !header.ends_with(b"\n") {
        let mut seen = [0; TEXT_BYTES_MAX];
        let room = TEXT_BYTES_MAX - header.len();
        let count = stream.peek(&mut seen[..room]).await?;
        if room == 0 || count == 0 {
            // Cut off or too long; the parser says which.
            return Ok(());
        }
        let end = seen[..count].iter().position(|byte| *byte == b'\n').map_or(count, |at| at + 1);
        let start = header.len();
        header.resize(start + end, 0);
        stream.read_exact(&mut header[start..]).await?;
    }
    Ok(())
}

fn client(header: &[u8]) -> Result<Option<SocketAddr>, HeaderError> {
    if header.starts_with(TEXT_BEGINNING) {
        let header =
            v1::Header::try_from(header).map_err(|error| HeaderError::Malformed(error.to_string()))?;
        return Ok(match header.addresses {
            v1::Addresses::Tcp4(of) => Some((of.source_address, of.source_port).into()),
            v1::Addresses::Tcp6(of) => Some((of.source_address, of.source_port).into()),
            v1::Addresses::Unknown => None,
        });
    }
    // The address family and addresses of a LOCAL header must be ignored, but the parser would validate them.
    if header[BEGINNING_BYTES] == LOCAL_COMMAND {
        return Ok(None);
    }
    let header = v2::Header::try_from(header).map_err(|error| HeaderError::Malformed(error.to_string()))?;
    Ok(match header.addresses {
        v2::Addresses::IPv4(of) => Some((of.source_address, of.source_port).into()),
        v2::Addresses::IPv6(of) => Some((of.source_address, of.source_port).into()),
        v2::Addresses::Unspecified | v2::Addresses::Unix(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Sends `parts` in order. Returns the result of reading the header, and the bytes left in the stream.
    async fn read_of(parts: &[&[u8]]) -> (Result<Option<SocketAddr>, HeaderError>, Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.set_nodelay(true).unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        let send = async {
            for part in parts {
                client.write_all(part).await.unwrap();
                tokio::task::yield_now().await;
            }
            client.shutdown().await.unwrap();
        };
        let (result, ()) = tokio::join!(read(&mut server, TIMEOUT), send);
        let mut rest = Vec::new();
        server.read_to_end(&mut rest).await.unwrap();
        (result, rest)
    }

    fn binary(command: u8, family: u8, payload: &[u8]) -> Vec<u8> {
        let length = (payload.len() as u16).to_be_bytes();
        [v2::PROTOCOL_PREFIX, &[0x20 | command, family], &length, payload].concat()
    }

    const ADDRESSES: [u8; 12] = [203, 0, 113, 9, 10, 0, 0, 1, 0x12, 0x34, 0x22, 0xb3];

    #[tokio::test]
    async fn both_versions_name_the_client_and_nothing_behind_them_is_read() {
        let client = Some("203.0.113.9:4660".parse().unwrap());
        // A certificate that the balancer claims to have seen changes nothing.
        let claimed = [&ADDRESSES[..], &[0x20, 0, 5, 7, 0, 0, 0, 0]].concat();
        for (header, expected) in [
            (b"PROXY TCP4 203.0.113.9 10.0.0.1 4660 8883\r\n".to_vec(), client),
            (b"PROXY TCP6 2001:db8::9 ::1 1 2\r\n".to_vec(), Some("[2001:db8::9]:1".parse().unwrap())),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (b"PROXY UNKNOWN ffff::1 ffff::1 1 2\r\n".to_vec(), None),
            (binary(1, 0x11, &ADDRESSES), client),
            (binary(1, 0x11, &claimed), client),
            (binary(0, 0x11, &ADDRESSES), None),
            (binary(0, 0, &[]), None),
            (binary(0, 0x11, &[]), None),
            (binary(0, 0xff, &[1, 2, 3]), None),
            (binary(1, 0, &[]), None),
        ] {
            let (result, rest) = read_of(&[&header, b"\x16\x03\x01"]).await;
            assert_eq!((result.unwrap(), &rest[..]), (expected, &b"\x16\x03\x01"[..]), "{header:?}");
            let bytes: Vec<&[u8]> = header.chunks(1).chain([&b"\n"[..]]).collect();
            let (result, rest) = read_of(&bytes).await;
            assert_eq!((result.unwrap(), &rest[..]), (expected, &b"\n"[..]), "byte by byte: {header:?}");
        }
    }

    #[tokio::test]
    async fn invalid_headers_are_rejected_with_a_specific_error() {
        let long = binary(1, 0x11, &[&ADDRESSES[..], &[4, 0xff, 0xf0], &[0; 0xfff0 - 12]].concat());
        for (bytes, told) in [
            (&b""[..], "connection lost"),
            (b"PROXY TCP4 203.0", "cannot be read"),
            (b"\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0", "no PROXY header"),
            (b"GET /mqtt HTTP/1.1\r\n", "no PROXY header"),
            (b"PROXY TCP4 nonsense 10.0.0.1 1 2\r\n", "cannot be read"),
            (&[b'P'; 200], "no PROXY header"),
            (&[b"PROXY TCP4 ", &[b'1'; 200][..]].concat(), "cannot be read"),
            (&binary(1, 0x11, &ADDRESSES)[..20], "connection lost"),
            (&long, "at most 4096 bytes (got 65539)"),
        ] {
            let error = read_of(&[bytes]).await.0.expect_err("it is refused").to_string();
            assert!(error.contains(told), "{:?}: {error}", &bytes[..bytes.len().min(20)]);
        }
    }

    #[test]
    fn a_balancer_is_known_by_its_network_also_within_ipv6() {
        let networks =
            ["10.0.0.0/8", "192.0.2.7/32", "2001:db8::/32"].map(|text| text.parse().unwrap()).to_vec();
        let proxies = Proxies { networks, ..Proxies::default() };
        for (address, expected) in [
            ("10.1.2.3", true),
            ("::ffff:10.1.2.3", true),
            ("192.0.2.7", true),
            ("192.0.2.8", false),
            ("2001:db8::1", true),
            ("::1", false),
        ] {
            assert_eq!(proxies.include(address.parse().unwrap()), expected, "{address}");
        }
    }
}
