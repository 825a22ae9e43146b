//! HTTP framing, connection handling and TLS.

use rules::NodeId;

use super::*;

#[tokio::test]
async fn octez_gets_the_expected_bytes() {
    let server = start_server(|_config| {}).await;
    // First HAProxy's health check, then Octez, which sends each request chunked on a new
    // connection.
    let probe = server
        .exchange("GET /authorized_keys HTTP/1.0\r\nConnection: close\r\n\r\n")
        .await;
    assert!(probe.starts_with("HTTP/1.0 200 OK\r\n"), "{probe}");
    assert!(
        probe.contains("content-length: 3\r\n") && probe.ends_with("\r\n\r\n{}\n"),
        "{probe}"
    );

    let accept = "application/json;q=1000,application/bson;q=100,application/octet-stream;q=200";
    let text = json_hex(&attestation(10, 1));
    let (head, tail) = text.split_at(60);
    let request = format!(
        "POST /keys/{}?version=3 HTTP/1.1\r\naccept: {accept}\r\ncontent-type: application/json\r\n\
         host: localhost:6732\r\ntransfer-encoding: chunked\r\nuser-agent: ocaml-cohttp/\r\n\
         connection: close\r\n\r\n{:x}\r\n{head}\r\n{:X}\r\n{tail}\r\n0\r\n\r\n",
        server.signer.key().hash(),
        head.len(),
        tail.len(),
    );
    let response = server.exchange(&request).await;
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    assert!(
        body(&response).starts_with("{\"signature\":\"edsig"),
        "{response}"
    );
}

#[tokio::test]
async fn a_body_may_arrive_in_pieces() {
    let server = start_server(|_config| {}).await;
    let request = server.post_request(&json_hex(&attestation(10, 1)), "Connection: close\r\n");
    let mut stream = server.connect().await;
    stream.set_nodelay(true).unwrap();
    for byte in request.as_bytes() {
        stream.write_all(&[*byte]).await.unwrap();
        stream.flush().await.unwrap();
    }
    assert_eq!(status(&read_until_closed(&mut stream).await), 200);
}

#[tokio::test]
async fn connections_stay_open_only_for_keep_alive() {
    let server = start_server(|_config| {}).await;
    let plain = server
        .exchange("GET /authorized_keys HTTP/1.0\r\n\r\n")
        .await;
    assert_eq!(status(&plain), 200);

    let mut stream = server.connect().await;
    for _request in 0..3 {
        let request = "GET /authorized_keys HTTP/1.0\r\nConnection: keep-alive\r\n\r\n";
        stream.write_all(request.as_bytes()).await.unwrap();
        let response = read_response(&mut stream).await;
        assert!(
            response.to_lowercase().contains("connection: keep-alive"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn pipelined_requests_get_responses_in_order() {
    let server = start_server(|_config| {}).await;
    let mut stream = server.connect().await;
    for level in 10..13 {
        let request = server.post_request(&json_hex(&attestation(level, 1)), "");
        stream.write_all(request.as_bytes()).await.unwrap();
        assert_eq!(status(&read_response(&mut stream).await), 200);
    }

    let pipelined = [
        server.post_request(&json_hex(&attestation(13, 1)), ""),
        server.post_request(&json_hex(&attestation(13, 2)), ""),
        "GET /authorized_keys HTTP/1.1\r\nHost: x\r\n\r\n".to_owned(),
        "POST /nothing HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\n\"11\"".to_owned(),
        "GET /nothing HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".to_owned(),
    ];
    stream
        .write_all(pipelined.concat().as_bytes())
        .await
        .unwrap();
    let responses = read_until_closed(&mut stream).await;
    let statuses: Vec<u16> = responses.split("HTTP/1.1").skip(1).map(status).collect();
    assert_eq!(statuses, [200, 409, 200, 404, 404], "{responses}");
}

#[tokio::test]
async fn a_client_that_expects_100_continue_gets_it() {
    let server = start_server(|_config| {}).await;
    let text = json_hex(&attestation(10, 1));
    let request = server.post_request(&text, "Expect: 100-continue\r\nConnection: close\r\n");
    let (head, tail) = request.split_at(request.len() - text.len());

    let mut stream = server.connect().await;
    stream.write_all(head.as_bytes()).await.unwrap();
    let interim = read_response(&mut stream).await;
    assert_eq!(interim, "HTTP/1.1 100 Continue\r\n\r\n");

    stream.write_all(tail.as_bytes()).await.unwrap();
    assert_eq!(status(&read_until_closed(&mut stream).await), 200);
}

#[tokio::test]
async fn slow_headers_and_bodies_time_out_r44() {
    let server = start_server(|config| {
        config.limits.header_time = Duration::from_millis(300);
        config.limits.body_time = Duration::from_millis(300);
    })
    .await;
    let mut stream = server.connect().await;
    stream
        .write_all(b"POST /keys/tz1 HTTP/1.1\r\nHost: ")
        .await
        .unwrap();
    let cut = read_until_closed(&mut stream).await;
    assert!(cut.is_empty() || status(&cut) == 408, "{cut}");

    let mut stream = server.connect().await;
    let request = server.post_request(&json_hex(&attestation(10, 1)), "");
    stream
        .write_all(&request.as_bytes()[..request.len() - 10])
        .await
        .unwrap();
    let response = read_until_closed(&mut stream).await;
    assert_eq!(status(&response), 408, "{response}");
    assert_eq!(
        message(&response),
        "the request body took longer than 300 ms; check the network between the baker and this \
         node"
    );

    let mut idle = server.connect().await;
    assert_eq!(
        read_until_closed(&mut idle).await,
        "",
        "the server closes an idle connection"
    );
}

#[tokio::test]
async fn headers_have_a_maximum_number_and_size_r44() {
    let server = start_server(|config| config.limits.header_bytes_max = 8_192).await;
    let many = "x-y: z\r\n".repeat(200);
    let response = server
        .exchange(format!("GET /authorized_keys HTTP/1.1\r\n{many}\r\n"))
        .await;
    assert_eq!(status(&response), 431, "{response}");

    let long = "z".repeat(20_000);
    let response = server
        .exchange(format!(
            "GET /authorized_keys HTTP/1.1\r\nx-y: {long}\r\n\r\n"
        ))
        .await;
    assert_eq!(status(&response), 431, "{response}");

    let response = server
        .exchange(format!("GET /{long} HTTP/1.1\r\n\r\n"))
        .await;
    assert_eq!(status(&response), 431, "{response}");
}

#[tokio::test]
async fn a_new_connection_replaces_an_idle_one_r43() {
    let server = start_server(|config| config.limits.connections_max = 1).await;
    let mut idle = server.connect().await;
    idle.write_all(b"GET /authorized_keys HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    assert_eq!(status(&read_response(&mut idle).await), 200);
    assert_eq!(status(&server.get("/authorized_keys").await), 200);
    assert_eq!(read_until_closed(&mut idle).await, "");
}

#[tokio::test]
async fn a_request_in_progress_keeps_its_connection_r43() {
    let server = start_server(|config| config.limits.connections_max = 1).await;
    let mut busy = server.connect().await;
    let body = json_hex(&attestation(10, 1));
    let request = server.post_request(&body, "Expect: 100-continue\r\n");
    let head = request.strip_suffix(&body).unwrap();
    busy.write_all(head.as_bytes()).await.unwrap();
    // The node waits for the body.
    assert_eq!(status(&read_response(&mut busy).await), 100);

    let mut other = server.connect().await;
    assert_eq!(read_until_closed(&mut other).await, "");

    busy.write_all(body.as_bytes()).await.unwrap();
    assert_eq!(status(&read_response(&mut busy).await), 200);
}

#[tokio::test]
async fn a_response_is_sent_in_one_write() {
    let server = start_server(|_config| {}).await;
    for _attempt in 0..20 {
        let mut stream = server.connect().await;
        stream
            .write_all(
                server
                    .post_request(&json_hex(&attestation(10, 1)), "")
                    .as_bytes(),
            )
            .await
            .unwrap();
        let mut packet = vec![0; 4_096];
        let length = timeout(TEST_TIMEOUT, stream.read(&mut packet))
            .await
            .unwrap()
            .unwrap();
        assert!(
            packet[..length].ends_with(b"\"}\n"),
            "the first packet holds the whole answer"
        );
    }
}

#[tokio::test]
async fn a_drain_finishes_requests_in_progress_r33() {
    let server = start_server(|_config| {}).await;
    server.signer.hang().await;
    let mut stream = server.connect().await;
    stream
        .write_all(
            server
                .post_request(&json_hex(&attestation(10, 1)), "")
                .as_bytes(),
        )
        .await
        .unwrap();
    let mut in_progress = server.world.nodes[&NodeId(1)]
        .path
        .admission()
        .in_progress();
    timeout(TEST_TIMEOUT, in_progress.wait_for(|count| *count == 1))
        .await
        .unwrap()
        .unwrap();

    server.stop.send_replace(true);
    server.signer.resume();
    assert_eq!(
        status(&read_until_closed(&mut stream).await),
        200,
        "finished, and then closed"
    );
    timeout(TEST_TIMEOUT, server.task).await.unwrap().unwrap();
    TcpStream::connect(server.address).await.unwrap_err();
}

#[tokio::test]
async fn a_request_is_signed_after_its_client_hung_up_r23() {
    let server = start_server(|_config| {}).await;
    server.signer.hang().await;
    let mut stream = server.connect().await;
    stream
        .write_all(
            server
                .post_request(&json_hex(&attestation(10, 1)), "")
                .as_bytes(),
        )
        .await
        .unwrap();
    let mut in_progress = server.world.nodes[&NodeId(1)]
        .path
        .admission()
        .in_progress();
    timeout(TEST_TIMEOUT, in_progress.wait_for(|count| *count == 1))
        .await
        .unwrap()
        .unwrap();

    drop(stream);
    server.signer.resume();
    timeout(TEST_TIMEOUT, in_progress.wait_for(|count| *count == 0))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(server.signer.signed(), 1);
}

#[tokio::test]
async fn the_signer_api_works_over_https() {
    let directory = tempfile::tempdir().unwrap();
    let certificate = directory.path().join("tls.pem");
    let key = directory.path().join("tls.key");
    let issued = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    raft_store::disk::write_atomically(&certificate, &[issued.cert.pem().as_bytes()]).unwrap();
    raft_store::disk::write_atomically(&key, &[issued.signing_key.serialize_pem().as_bytes()])
        .unwrap();
    let files = crate::config::TlsFiles { certificate, key };
    let server = start_server(|config| config.tls = Some(files.clone())).await;

    let mut roots = rustls::RootCertStore::empty();
    roots.add(issued.cert.der().clone()).unwrap();
    let provider = Arc::new(crate::tls_provider::default_provider());
    let client = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(client));
    let name = rustls::pki_types::ServerName::try_from("localhost").unwrap();
    let mut stream = connector
        .connect(name, server.connect().await)
        .await
        .unwrap();

    let request = server.post_request(&json_hex(&attestation(10, 1)), "Connection: close\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    timeout(TEST_TIMEOUT, stream.read_to_string(&mut response))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(status(&response), 200, "{response}");

    let mut plain = server.connect().await;
    plain
        .write_all(b"GET /authorized_keys HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    let mut response = Vec::new();
    // The connection may be closed or reset.
    drop(
        timeout(TEST_TIMEOUT, plain.read_to_end(&mut response))
            .await
            .unwrap(),
    );
    assert!(!response.starts_with(b"HTTP"), "{response:?}");
}

#[test]
fn certificate_errors_name_the_file_and_the_problem() {
    let directory = tempfile::tempdir().unwrap();
    let certificate = directory.path().join("tls.pem");
    let key = directory.path().join("tls.key");
    let files = crate::config::TlsFiles {
        certificate: certificate.clone(),
        key,
    };

    let fault = Certificate::open(&files).err().unwrap().to_string();
    assert!(fault.contains("tls.pem"), "{fault}");

    raft_store::disk::write_atomically(&certificate, &[b"nothing of the kind\n"]).unwrap();
    let fault = Certificate::open(&files).err().unwrap().to_string();
    assert!(fault.contains("contains no certificate"), "{fault}");
}

/// Reads one response from a connection that stays open.
pub(super) async fn read_response(stream: &mut TcpStream) -> String {
    let mut response = Vec::new();
    loop {
        let mut byte = [0];
        timeout(TEST_TIMEOUT, stream.read_exact(&mut byte))
            .await
            .expect("an answer")
            .unwrap();
        response.extend(byte);

        let text = String::from_utf8_lossy(&response);
        let Some((head, body)) = text.split_once("\r\n\r\n") else {
            continue;
        };
        let length = head.lines().find_map(|line| {
            let (name, value) = line.split_once(": ")?;
            name.eq_ignore_ascii_case("content-length")
                .then(|| value.parse().unwrap())
        });
        if body.len() == length.unwrap_or(0) {
            return text.into_owned();
        }
    }
}
