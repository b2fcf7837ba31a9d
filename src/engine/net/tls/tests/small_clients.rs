//! Tests the workarounds for embedded clients, which need small TLS records and often send invalid server names.

use std::net::TcpStream;

use super::*;
use crate::net::records::RECORD_BYTES_MAX;

/// Content types of records.
const HANDSHAKE: u8 = 22;
const APPLICATION_DATA: u8 = 23;

/// The encryption overhead of a TLS 1.2 record.
const ENCRYPTION_BYTES_MAX: usize = 24;

/// A certificate whose chain is larger than a small record, and the CA that clients trust.
fn large_chain(directory: &Path) -> (Arc<CertifiedKey>, CertificateDer<'static>) {
    // An OCTET STRING of a private extension.
    let content = [&[0x04, 0x82, 0x13, 0x88][..], &[7; 5000]].concat();
    chain(directory, vec![rcgen::CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 1], content)])
}

/// Has `data` echoed over TLS 1.2 and returns all records of the server, header included.
fn records(address: SocketAddr, authority: CertificateDer<'static>, data: &[u8]) -> Vec<Vec<u8>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(authority).unwrap();
    let config = rookery_tls::client(TLS12_ONLY).with_root_certificates(roots).with_no_client_auth();
    let mut client =
        rustls::ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    let mut socket = TcpStream::connect(address).unwrap();
    client.writer().write_all(data).unwrap();
    let (mut records, mut echoed) = (Vec::new(), Vec::new());
    while echoed.len() < data.len() {
        while client.wants_write() {
            client.write_tls(&mut socket).unwrap();
        }
        let mut record = vec![0; RECORD_HEADER_BYTES];
        socket.read_exact(&mut record).unwrap();
        record.resize(RECORD_HEADER_BYTES + usize::from(u16::from_be_bytes([record[3], record[4]])), 0);
        socket.read_exact(&mut record[RECORD_HEADER_BYTES..]).unwrap();
        let mut rest = &record[..];
        while !rest.is_empty() {
            client.read_tls(&mut rest).unwrap();
            client.process_new_packets().unwrap();
        }
        // Ends with "would block".
        let _ = client.reader().read_to_end(&mut echoed);
        records.push(record);
    }
    assert!(echoed == data, "what is cut arrives whole");
    records
}

/// Mbed TLS before 3.6.3 (ESP32) cannot reassemble handshake messages, and many clients have a 4 KiB buffer.
#[test]
fn handshake_messages_are_whole_and_application_data_comes_in_small_records() {
    let directory = tempfile::tempdir().unwrap();
    let (identity, authority) = large_chain(directory.path());
    let echo = echo_as(&identity, TlsSettings::default(), directory);
    let data: Vec<u8> = (0..50_000_u32).map(|number| number as u8).collect();
    let records = records(echo.address, authority, &data);
    let open = records.iter().take_while(|record| record[0] == HANDSHAKE);
    let mut largest = 0;
    for record in open {
        let mut messages = &record[RECORD_HEADER_BYTES..];
        while let [_, high, middle, low, rest @ ..] = messages {
            let length = u32::from_be_bytes([0, *high, *middle, *low]) as usize;
            largest = largest.max(length);
            messages = rest.get(length..).expect("a message ends in the record in which it begins");
        }
        assert!(messages.is_empty());
    }
    assert!(largest > RECORD_BYTES_MAX, "the chain is large enough to be cut");
    let lengths = records.iter().filter(|record| record[0] == APPLICATION_DATA).map(Vec::len);
    let lengths: Vec<usize> = lengths.collect();
    let full = RECORD_HEADER_BYTES + RECORD_BYTES_MAX + ENCRYPTION_BYTES_MAX;
    assert!(lengths.iter().all(|length| *length <= full), "{lengths:?}");
    assert!(lengths.contains(&full), "records are filled: {lengths:?}");
}

/// BearSSL asks for small records whenever its buffer is small.
#[test]
#[cfg_attr(not(feature = "openssl-tests"), ignore = "needs the openssl command; ./tests/run runs it")]
fn max_fragment_length_limits_the_record_size() {
    let directory = tempfile::tempdir().unwrap();
    let (identity, _) = large_chain(directory.path());
    let echo = echo_as(&identity, TlsSettings::default(), directory);
    let mut client = Command::new("openssl");
    client.args([
        "s_client",
        "-tls1_2",
        "-msg",
        "-maxfraglen",
        "1024",
        "-connect",
        &echo.address.to_string(),
    ]);
    let output = client.stdin(Stdio::null()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    // Each header is shown by itself: type, version, length.
    let header = |line: &str| {
        let bytes: Vec<u8> = line
            .split_whitespace()
            .map(|byte| u8::from_str_radix(byte, 16))
            .collect::<Result<_, _>>()
            .ok()?;
        <[u8; RECORD_HEADER_BYTES]>::try_from(bytes).ok()
    };
    let received = text.lines().zip(text.lines().skip(1)).filter(|(title, _)| title.starts_with("<<<"));
    let headers = received.filter_map(|(_, bytes)| header(bytes)).filter(|header| header[0] == HANDSHAKE);
    let lengths: Vec<u16> = headers.map(|header| u16::from_be_bytes([header[3], header[4]])).collect();
    assert!(lengths.len() > 5 && lengths.iter().all(|length| *length <= 1024), "{lengths:?} in {text}");
}

/// Devices send their configured server address as SNI, even if it is not a valid host name.
#[test]
#[cfg_attr(not(feature = "openssl-tests"), ignore = "needs the openssl command; ./tests/run runs it")]
fn invalid_server_names_are_accepted() {
    let mut echo = echo(TlsSettings::default());
    let directory = echo.directory.path().to_owned();
    for (name, recipe) in [("ec", EC), ("rsa", RSA)] {
        self_signed(&directory, name, recipe);
    }
    let ticket = directory.join("ticket");
    for version in ["-tls1_2", "-tls1_3"] {
        for name in ["host.example:8883", "[::1]", "10.0.0.1", "srv-.example.com"] {
            let name = [version, "-servername", name];
            assert_eq!(echo.round_trip(&name), Ok(None), "{name:?}");
        }
        for key in ["ec", "rsa"] {
            let (certificate, key) = (format!("{key}.pem"), format!("{key}.key"));
            let (certificate, key) = (directory.join(certificate), directory.join(key));
            let files = ["-cert", certificate.to_str().unwrap(), "-key", key.to_str().unwrap()];
            let odd = [version, "-servername", "host.example:8883", "-sess_out", ticket.to_str().unwrap()];
            assert_eq!(
                echo.round_trip(&[&odd[..], &files].concat()),
                Ok(Some(der(&certificate))),
                "{version}"
            );
            let resumed = echo.counters.handshakes_resumed.load(Ordering::Relaxed);
            let again = [version, "-servername", "host.example:8883", "-sess_in", ticket.to_str().unwrap()];
            assert_eq!(echo.round_trip(&again), Ok(Some(der(&certificate))), "{version}");
            assert_eq!(echo.counters.handshakes_resumed.load(Ordering::Relaxed), resumed + 1, "{version}");
        }
    }
}

/// Left alone, rustls asks a client that also lists P-384 for a second ClientHello.
#[test]
fn the_first_key_share_of_a_client_is_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let (identity, authority) = chain(directory.path(), Vec::new());
    let echo = echo_as(&identity, TlsSettings::default(), directory);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(authority).unwrap();
    for (position, group) in rookery_tls::provider().kx_groups.iter().enumerate() {
        let mut provider = rookery_tls::provider().as_ref().clone();
        provider.kx_groups.rotate_left(position);
        let config = rustls::ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        let mut client =
            rustls::ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
        client.complete_io(&mut TcpStream::connect(echo.address).unwrap()).unwrap();
        assert_eq!(client.handshake_kind(), Some(rustls::HandshakeKind::Full), "{group:?}");
        assert_eq!(client.negotiated_key_exchange_group().unwrap().name(), group.name());
    }
}
