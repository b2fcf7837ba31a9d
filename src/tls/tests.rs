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
    finish: fn(ClientConfig) -> Arc<ClientConfig>,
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
        Connection::from(ClientConnection::new(finish(client), "own".try_into().unwrap()).unwrap());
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
    let old_server = server(versions, provider().cipher_suites.clone(), SECP384R1).unwrap();
    let (old_client, new_client) = (client(versions), hybrid_client(versions));
    let at_once = |group| (group, HandshakeKind::Full);
    assert_eq!(negotiate(old_client, Arc::new, peer_server()), at_once(NamedGroup::secp384r1));
    assert_eq!(negotiate(new_client.clone(), Arc::new, old_server), at_once(NamedGroup::secp384r1));
    assert_eq!(negotiate(new_client, Arc::new, peer_server()), at_once(NamedGroup::X25519MLKEM768));
}

#[test]
fn other_clients_send_a_hybrid_key_share_only_when_asked() {
    let versions = rustls::DEFAULT_VERSIONS;
    let config = |builder: ConfigBuilder<ClientConfig, WantsVerifier>| {
        builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth()
    };
    for config in [
        Arc::new(config(client(versions))),
        Arc::new(config(api_client())),
        with_hybrid_on_request(config(hybrid_client(versions))),
    ] {
        let mut connection = ClientConnection::new(config, "own".try_into().unwrap()).unwrap();
        let hello_bytes = connection.write_tls(&mut Vec::new()).unwrap();
        assert!(hello_bytes < 512, "the ClientHello has {hello_bytes} bytes");
    }
    let asking = server(versions, provider().cipher_suites.clone(), X25519MLKEM768).unwrap();
    let expected = (NamedGroup::X25519MLKEM768, HandshakeKind::FullWithHelloRetryRequest);
    assert_eq!(negotiate(hybrid_client(versions), with_hybrid_on_request, asking), expected);
}
