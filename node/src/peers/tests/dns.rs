//! Peers with DNS names, resolved by the system's resolver against a mock name server.

use std::net::UdpSocket;
use std::thread;

use rules::NodeId;

use super::*;
use crate::peers::probe::fetch_fingerprint;
use crate::peers::tls_transport::TlsTransport;
use crate::peers::transport::Transport as _;

/// Longer than the connect timeouts, but shorter than the resolver's retry interval.
const SLOW: Duration = Duration::from_secs(4);
const PROMPT: Duration = Duration::from_millis(1500);

/// Resolves every name to one IPv4 address.
struct NameServer {
    address: Ipv4Addr,
    delay: Duration,
    lookups: usize,
}

impl NameServer {
    fn start() -> Arc<Mutex<Self>> {
        mount_over("/etc/resolv.conf", "nameserver 127.0.0.1\n");
        mount_over("/etc/nsswitch.conf", "hosts: dns\n");

        let socket = UdpSocket::bind("127.0.0.1:53").unwrap();
        let server = Arc::new(Mutex::new(Self {
            address: Ipv4Addr::LOCALHOST,
            delay: Duration::ZERO,
            lookups: 0,
        }));
        let shared = Arc::clone(&server);
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut query) {
                let response = shared.lock().unwrap().respond(&query[..length]);
                let delay = shared.lock().unwrap().delay;
                let socket = socket.try_clone().unwrap();
                thread::spawn(move || {
                    thread::sleep(delay);
                    socket.send_to(&response, client).unwrap();
                });
            }
        });
        server
    }

    fn respond(&mut self, query: &[u8]) -> Vec<u8> {
        const TYPE_A: [u8; 4] = [0, 1, 0, 1];
        const NO_ERROR: [u8; 2] = [0x81, 0x80];
        const ANSWER_COUNT: usize = 7;
        const RECORD_HEADER: [u8; 12] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4];

        let mut response = query.to_vec();
        response[2..4].copy_from_slice(&NO_ERROR);
        if query.ends_with(&TYPE_A) {
            self.lookups = self.lookups.saturating_add(1);
            response[ANSWER_COUNT] = 1;
            response.extend(RECORD_HEADER);
            response.extend(self.address.octets());
        }
        response
    }
}

fn mount_over(path: &str, contents: &str) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(contents.as_bytes()).unwrap();
    assert!(
        test_kit::command("mount")
            .arg("--bind")
            .arg(file.path())
            .arg(path)
            .status()
            .unwrap()
            .success()
    );
}

/// Node 2, which knows node 1 by name.
struct Caller {
    dns: Arc<Mutex<NameServer>>,
    transport: Arc<TlsTransport>,
    peer: Member,
}

impl Caller {
    /// Sends a request of a kind that opens a new connection each time.
    async fn call(&self, limit: Duration) -> Result<(), CallError> {
        let request = PeerRequest {
            kind: RequestKind::Watch,
            message: PeerMessage {
                boot: BOOT,
                body: vec![],
            },
        };
        self.transport
            .call(NodeId(1), &self.peer, request, limit)
            .await
            .map(drop)
    }
}

fn with_named_peer(test: impl AsyncFnOnce(Caller)) {
    test_kit::in_private_network(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let port = start_port().await;
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let transport = TlsTransport::new(&port.nodes[&2], listener).unwrap();
            let address = format!("peer.test:{}", port.address.port())
                .parse()
                .unwrap();
            let peer = Member {
                address,
                fingerprint: port.nodes[&1].fingerprint(),
            };
            test(Caller {
                dns: NameServer::start(),
                transport,
                peer,
            })
            .await;
        });
    });
}

#[test]
#[ignore = "needs network namespaces"]
fn callers_share_a_slow_lookup_that_outlives_their_timeouts() {
    with_named_peer(async |caller| {
        caller.dns.lock().unwrap().delay = SLOW;
        for _ in 0..10 {
            caller.call(Duration::from_millis(20)).await.unwrap_err();
        }
        caller.call(TIMEOUT).await.unwrap();
        assert_eq!(caller.dns.lock().unwrap().lookups, 1);

        caller
            .call(PROMPT)
            .await
            .expect("the last known address is used without waiting for DNS");
    });
}

#[test]
#[ignore = "needs network namespaces"]
fn a_single_probe_waits_for_a_slow_lookup() {
    with_named_peer(async |caller| {
        caller.dns.lock().unwrap().delay = SLOW;
        assert_eq!(
            fetch_fingerprint(&caller.peer.address).await,
            Some(caller.peer.fingerprint)
        );
    });
}

#[test]
#[ignore = "needs network namespaces"]
fn a_closed_port_is_detected_without_waiting_for_dns() {
    with_named_peer(async |caller| {
        caller.dns.lock().unwrap().address = Ipv4Addr::new(127, 0, 0, 2);
        caller.call(TIMEOUT).await.unwrap_err();

        caller.dns.lock().unwrap().delay = SLOW;
        assert_eq!(
            timeout(PROMPT, caller.transport.is_refused(&caller.peer)).await,
            Ok(true)
        );
        timeout(PROMPT, caller.call(TIMEOUT))
            .await
            .unwrap()
            .unwrap_err();
    });
}

#[test]
#[ignore = "needs network namespaces"]
fn a_moved_name_is_followed_while_its_old_address_drops_packets() {
    with_named_peer(async |caller| {
        let old_ip = Ipv4Addr::new(127, 0, 0, 2);
        caller.dns.lock().unwrap().address = old_ip;
        caller.call(TIMEOUT).await.unwrap_err();

        // A listener with a full backlog ignores connection attempts, like a deleted pod.
        let old_address = SocketAddr::from((old_ip, caller.peer.address.port()));
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(old_address).unwrap();
        let _listener = socket.listen(0).unwrap();
        let _queued = TcpStream::connect(old_address).await.unwrap();

        caller.dns.lock().unwrap().address = Ipv4Addr::LOCALHOST;
        caller.call(PROMPT).await.unwrap();
    });
}
