//! Tests which key exchange groups the configurations negotiate.

use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConnection, Connection, Error, HandshakeKind, RootCertStore, ServerConnection};

use super::*;

pub(crate) fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), Error> {
    let mut bytes = Vec::new();
    if from.write_tls(&mut bytes).unwrap() > 0 {
        to.read_tls(&mut &bytes[..]).unwrap();
    }
    to.process_new_packets().map(drop)
}

fn negotiate(
    client: ConfigBuilder<ClientConfig, WantsVerifier>,
    server: ConfigBuilder<ServerConfig, WantsVerifier>,
) -> (NamedGroup, HandshakeKind) {
    let own = rcgen::generate_simple_self_signed(["own".to_owned()]).unwrap();
    let (chain, key) =
        (vec![own.cert.der().clone()], PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into()));
    let server = server.with_no_client_auth().with_single_cert(chain.clone(), key).unwrap();
    let client =
        client_trusting(client, Arc::new(RootCertStore::empty()), chain).unwrap().with_no_client_auth();
    let mut server = Connection::from(ServerConnection::new(Arc::new(server)).unwrap());
    let mut client =
        Connection::from(ClientConnection::new(Arc::new(client), "own".try_into().unwrap()).unwrap());
    for _ in 0..4 {
        transfer(&mut client, &mut server).unwrap();
        transfer(&mut server, &mut client).unwrap();
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    (client.negotiated_key_exchange_group().unwrap().name(), client.handshake_kind().unwrap())
}

#[test]
fn nodes_use_the_hybrid_group_unless_one_has_the_previous_release() {
    let versions = &[&rustls::version::TLS13];
    let old =
        CryptoProvider { kx_groups: vec![SECP384R1, X25519, SECP256R1], ..CryptoProvider::clone(provider()) };
    let old_client =
        ClientConfig::builder_with_provider(Arc::new(old)).with_protocol_versions(versions).unwrap();
    let old_server = server(versions, provider().cipher_suites.clone(), SECP384R1).unwrap();
    assert_eq!(negotiate(old_client, peer_server()), (NamedGroup::secp384r1, HandshakeKind::Full));
    assert_eq!(negotiate(client(versions), old_server), (NamedGroup::secp384r1, HandshakeKind::Full));
    assert_eq!(negotiate(client(versions), peer_server()).0, NamedGroup::X25519MLKEM768);
}

#[test]
fn clients_send_a_hybrid_key_share_only_when_asked() {
    for builder in [client(rustls::DEFAULT_VERSIONS), api_client()] {
        let config = builder.clone().with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        let mut connection = ClientConnection::new(Arc::new(config), "own".try_into().unwrap()).unwrap();
        let hello_bytes = connection.write_tls(&mut Vec::new()).unwrap();
        assert!(hello_bytes < 512, "the ClientHello has {hello_bytes} bytes");

        let asking =
            server(rustls::DEFAULT_VERSIONS, provider().cipher_suites.clone(), X25519MLKEM768).unwrap();
        let expected = (NamedGroup::X25519MLKEM768, HandshakeKind::FullWithHelloRetryRequest);
        assert_eq!(negotiate(builder, asking), expected);
    }
}
