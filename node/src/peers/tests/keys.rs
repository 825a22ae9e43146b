//! Tests that only pinned keys can connect, and that rejections are logged (R22).

use rules::NodeId;

use super::*;

#[tokio::test]
async fn an_unpinned_key_is_refused_and_logged_r22() {
    let port = start_port().await;
    let outsider = NodeKey::generate().unwrap();
    let client = port.client(&outsider, 1, port.nodes[&1].fingerprint());
    let expected = format!(
        "the client's key {} is not pinned for any node",
        outsider.fingerprint()
    );
    port.assert_refused(&client, "CertificateUnknown", &expected)
        .await;
}

#[tokio::test]
async fn a_node_without_a_cluster_refuses_every_key() {
    let port = start_port().await;
    port.pins.replace(Pins::new());
    let expected = "but this node has not joined a cluster yet";
    port.assert_refused(&port.client_for(2), "CertificateUnknown", expected)
        .await;
}

#[tokio::test]
async fn a_server_with_another_key_is_refused_r10() {
    let port = start_port().await;
    let old = NodeKey::generate().unwrap().fingerprint();
    let client = port.client(&port.nodes[&2], 1, old);
    let actual = port.nodes[&1].fingerprint();
    let expected = format!("node 1 is pinned to {old}, but the server's key is {actual}");
    port.assert_refused(&client, &expected, "CertificateUnknown")
        .await;
}

#[tokio::test]
async fn a_server_with_the_key_of_another_node_is_refused() {
    let port = start_port().await;
    // The address of node 3 leads to node 1.
    let client = port.client(&port.nodes[&2], 3, port.nodes[&3].fingerprint());
    port.assert_refused(&client, "node 3 is pinned to", "CertificateUnknown")
        .await;
}

/// A client without a key. It may still offer raw public keys.
#[derive(Debug)]
struct NoKey {
    offer: bool,
}

impl ResolvesClientCert for NoKey {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn only_raw_public_keys(&self) -> bool {
        self.offer
    }

    fn has_certs(&self) -> bool {
        self.offer
    }
}

#[tokio::test]
async fn a_client_without_a_key_is_refused_r22() {
    let port = start_port().await;
    let mut config = port.config_for(2);
    config.client_auth_cert_resolver = Arc::new(NoKey { offer: true });
    let mut tls = port.connect(Arc::new(config.clone())).await;
    let error = read_byte(&mut tls).await.unwrap_err().to_string();
    assert!(error.contains("CertificateRequired"), "{error}");

    port.log.wait_for("peer sent no certificates").await;

    config.client_auth_cert_resolver = Arc::new(NoKey { offer: false });
    let tcp = TcpStream::connect(port.address).await.unwrap();
    let name = ServerName::from(port.address.ip());
    assert!(
        TlsConnector::from(Arc::new(config))
            .connect(name, tcp)
            .await
            .is_err()
    );

    port.log.wait_for("IncorrectCertificateTypeExtension").await;
}

/// A client with the public key of node 2 and another private key.
#[derive(Debug)]
struct Impostor(Arc<CertifiedKey>);

impl ResolvesClientCert for Impostor {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0))
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[tokio::test]
async fn a_client_without_its_private_key_is_refused() {
    let port = start_port().await;
    let own_key = NodeKey::generate().unwrap();
    let private = rustls::pki_types::PrivatePkcs8KeyDer::from(own_key.pkcs8().to_vec());
    let provider = crate::tls_provider::default_provider().key_provider;
    let private = provider.load_private_key(private.into()).unwrap();
    let stolen = CertifiedKey::new(vec![port.nodes[&2].spki().into()], private);
    let mut config = port.config_for(2);
    config.client_auth_cert_resolver = Arc::new(Impostor(Arc::new(stolen)));
    let mut tls = port.connect(Arc::new(config)).await;
    let error = read_byte(&mut tls).await.unwrap_err().to_string();
    assert!(error.contains("DecryptError"), "{error}");

    port.log.wait_for("BadSignature").await;
}

#[tokio::test]
async fn pins_change_without_a_restart() {
    let port = start_port().await;
    let client_2 = port.client_for(2);
    let client_3 = port.client_for(3);
    assert_eq!(send(&client_2, WHO_AM_I).await.unwrap(), "2");

    let busy = tokio::spawn(async move { (send(&client_3, HANG).await, client_3) });
    port.request_hanging.notified().await;

    port.pins.replace(pinned(&port.nodes, &[1, 2]));
    let (lost, client_3) = timeout(TIMEOUT / 2, busy)
        .await
        .expect("the connection must close immediately")
        .unwrap();
    assert!(lost.is_err(), "{lost:?}");

    port.log.wait_for("is no longer pinned for node 3").await;
    port.assert_refused(
        &client_3,
        "CertificateUnknown",
        "is not pinned for any node",
    )
    .await;
    assert_eq!(send(&client_2, WHO_AM_I).await.unwrap(), "2");

    let key_4 = NodeKey::generate().unwrap();
    let mut pins = pinned(&port.nodes, &[1, 2]);
    pins.insert(key_4.fingerprint(), NodeId(4));
    port.pins.replace(pins);
    let client = port.client(&key_4, 1, port.nodes[&1].fingerprint());
    assert_eq!(send(&client, WHO_AM_I).await.unwrap(), "4");
}

#[tokio::test]
async fn no_session_is_resumed() {
    let port = start_port().await;
    let mut config = port.config_for(2);
    config.resumption = Resumption::in_memory_sessions(8);
    let config = Arc::new(config);

    for _ in 0..2 {
        let tls = port.connect_and_request(Arc::clone(&config)).await;
        assert_eq!(tls.get_ref().1.handshake_kind(), Some(HandshakeKind::Full));
    }
}

/// With resumption on, no verifier is called, but the accept loop still notices that the key was
/// removed.
#[tokio::test]
async fn a_resumed_session_of_a_removed_peer_is_closed() {
    let port = start_port_with(|tls| {
        tls.session_storage = ServerSessionMemoryCache::new(8);
        tls.send_tls13_tickets = 2;
    })
    .await;
    let mut config = port.config_for(2);
    config.resumption = Resumption::in_memory_sessions(8);
    let config = Arc::new(config);
    let full = port.connect_and_request(Arc::clone(&config)).await;
    assert_eq!(full.get_ref().1.handshake_kind(), Some(HandshakeKind::Full));

    port.pins.replace(pinned(&port.nodes, &[1, 3]));
    let mut resumed = port.connect(config).await;
    assert_eq!(
        resumed.get_ref().1.handshake_kind(),
        Some(HandshakeKind::Resumed)
    );
    assert!(
        read_byte(&mut resumed).await.is_err(),
        "the connection must be closed"
    );

    port.log.wait_for("is no longer pinned").await;
}
