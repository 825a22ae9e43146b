//! The load balancer configurations in `deploy/`, with real load balancers and nodes.

mod failover;
mod host_conditions;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use cli::dev::deadline::Deadline;
use cli::dev::ports::Ports;
use client::{Client, Options};
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use reqwest::StatusCode;
use rustix::process::Signal;
use test_kit::{command, wait_for};
use tezos::Curve;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::support::raw;
use crate::support::world::{
    Outcome, PATIENCE, World, attestation, level_round, post, quoted, rounds, try_sign,
    wait_for_signatures,
};

/// How many times the leader is killed.
const KILLS: usize = 3;

/// The delay between a request's headers and its body.
const BODY_DELAY: Duration = Duration::from_millis(100);

/// Long enough for a load balancer to pass a request on to a node.
const FORWARDING_TIME: Duration = Duration::from_millis(100);

/// A load balancer in front of the nodes of a test.
struct LoadBalancer {
    _process: KillOnDrop,
    port: u16,
    url: String,
}

impl LoadBalancer {
    /// Starts `program` in front of all nodes, and waits until one of them answers.
    async fn ready(world: &World, program: &str) -> Self {
        let balancer = Self::start(world, program, &addresses(world), None).await;
        balancer.wait_for_backend().await;
        balancer
    }

    /// Starts `program` with a configuration from `deploy/`, after replacing its addresses. Waits
    /// until it answers.
    async fn start(world: &World, program: &str, nodes: &[String], dns: Option<u16>) -> Self {
        Self::start_edited(world, program, nodes, dns, &[]).await
    }

    /// Like [`Self::start`], but also replaces the first text of each edit with the second.
    async fn start_edited(
        world: &World,
        program: &str,
        nodes: &[String],
        dns: Option<u16>,
        edits: &[(&str, &str)],
    ) -> Self {
        let port = Ports::plan(0, 1).unwrap().remove(0).signer;
        let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
        let (file, dns_setting, arguments): (_, _, &[&str]) = match program {
            "haproxy" => ("haproxy.cfg", "parse-resolv-conf", &["-db", "-f"]),
            _ => ("nginx.conf", "resolver 127.0.0.53", &["-e", "stderr", "-c"]),
        };

        let mut text = fs::read_to_string(deploy.join(file)).unwrap();
        let mut replace = |from: &str, to: &str| {
            assert!(text.contains(from), "{file} has no {from:?}");
            text = text.replace(from, to);
        };
        for (id, node) in (1..).zip(nodes) {
            replace(&format!("10.0.0.{id}:6732"), node);
        }
        for (from, to) in edits {
            replace(from, to);
        }
        replace(":6732", &format!(":{port}"));
        if let Some(dns) = dns {
            let server = match program {
                "haproxy" => format!("nameserver test 127.0.0.1:{dns}"),
                _ => format!("resolver 127.0.0.1:{dns}"),
            };
            replace(dns_setting, &server);
        }

        if program == "haproxy" {
            replace("    user haproxy\n    group haproxy\n", "");
            for (id, node) in (1..).zip(nodes) {
                let ops = world.node(id).ports().ops;
                replace(
                    &format!("{node} check port 7201"),
                    &format!("{node} check port {ops}"),
                );
            }
        } else {
            // Debian's nginx.conf includes this file in the same way.
            let dir = world.dir().display();
            text = format!(
                "pid {dir}/nginx.pid;\ndaemon off;\nmaster_process off;\nevents {{}}\nhttp {{\naccess_log off;\n\
                 client_body_temp_path {dir}/body;\nproxy_temp_path {dir}/proxy;\nfastcgi_temp_path {dir}/fastcgi;\n\
                 uwsgi_temp_path {dir}/uwsgi;\nscgi_temp_path {dir}/scgi;\n{text}}}\n"
            );
        }

        let config: PathBuf = world.dir().join(file);
        fs::write(&config, text).unwrap();
        let log = File::create(config.with_extension("log")).unwrap();
        let mut command = command(program);
        let process = command.args(arguments).arg(&config).stdout(log).spawn();
        let balancer = Self {
            _process: KillOnDrop(process.unwrap()),
            port,
            url: format!("http://127.0.0.1:{port}"),
        };

        let responds = || async { balancer.get().await.map(drop) };
        wait_for("the load balancer", PATIENCE, responds)
            .await
            .unwrap();
        balancer
    }

    /// Sends a request that any node can answer. Returns the status.
    async fn get(&self) -> Result<StatusCode, String> {
        let client = node::http_client::builder()
            .timeout(PATIENCE)
            .build()
            .unwrap();
        let request = client.get(format!("{}/authorized_keys", self.url));
        let response = request.send().await.map_err(|error| error.to_string())?;
        Ok(response.status())
    }

    async fn wait_for_backend(&self) {
        let reached = || async {
            match self.get().await? {
                StatusCode::OK => Ok(()),
                status => Err(status.to_string()),
            }
        };
        wait_for("a node", PATIENCE, reached).await.unwrap();
    }

    /// Returns a client that waits longer than the load balancer, so no answer is missed.
    fn client(&self) -> Client {
        let options = Options {
            response_timeout: PATIENCE,
            ..Options::default()
        };
        Client::new(vec![self.url.parse().unwrap()], options).unwrap()
    }
}

/// A child process that is killed on drop.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let stopped = self.0.kill().and_then(|()| self.0.wait());
        stopped.unwrap();
    }
}

/// Returns the address of each node's signer API.
fn addresses(world: &World) -> Vec<String> {
    let address = |id| format!("127.0.0.1:{}", world.port(id));
    (1..=3).map(address).collect()
}

/// State shared between the test and its baker tasks.
#[derive(Debug, Default)]
struct Counts {
    requests: AtomicUsize,
    signed: AtomicUsize,
    /// The longest request since this was last read.
    longest_ms: AtomicU64,
    stop: AtomicBool,
}

impl Counts {
    fn take_longest_ms(&self) -> u64 {
        self.longest_ms.swap(0, Ordering::Relaxed)
    }
}

/// Two bakers with the same key request conflicting attestations in each round. Every request must
/// be either signed or refused as a conflict, even while nodes are killed and restarted.
async fn no_request_is_lost(program: &str) {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let balancer = LoadBalancer::ready(&world, program).await;
    let key = world.key(Curve::Ed25519);

    let counts = Arc::<Counts>::default();
    let bakers = (1..=2).map(|baker| {
        let client = balancer.client();
        let key = key.clone();
        let counts = Arc::clone(&counts);
        let checker = Arc::clone(&world.checker);
        tokio::spawn(async move {
            for at in rounds(5) {
                if counts.stop.load(Ordering::Relaxed) {
                    return;
                }

                let started = Instant::now();
                let reply = try_sign(&client, &checker, &key, &attestation(&key, at, baker)).await;
                match reply {
                    Outcome::Signed(_) => {
                        counts.signed.fetch_add(1, Ordering::Relaxed);
                    }
                    Outcome::Refused(409, _) => {}
                    lost => panic!("{at}: {lost:?}"),
                }

                counts.requests.fetch_add(1, Ordering::Relaxed);
                let took_ms = started.elapsed().as_millis().try_into().unwrap();
                counts.longest_ms.fetch_max(took_ms, Ordering::Relaxed);
            }
        })
    });
    let bakers: Vec<_> = bakers.collect();

    // Warm up, and discard the latencies so far.
    wait_for_signatures(&counts.signed, 50).await;
    counts.take_longest_ms();

    for _ in 0..KILLS {
        let leader = world.leader().await;
        world.kill(leader);
        wait_for_signatures(&counts.signed, 50).await;
        world.start(leader);
        world.ready().await;
    }
    let killed_ms = counts.take_longest_ms();

    for id in 1..=3 {
        let node = world.cluster.node(id).unwrap();
        node.signal(Signal::TERM).unwrap();
        node.wait_for_exit(PATIENCE).await.unwrap();
        world.start(id);
        world.ready().await;
        wait_for_signatures(&counts.signed, 50).await;
    }
    let restarted_ms = counts.take_longest_ms();

    counts.stop.store(true, Ordering::Relaxed);
    for baker in bakers {
        baker.await.unwrap();
    }
    println!(
        "{program}: {} requests, none lost. The longest took {killed_ms} ms while the leader was killed {KILLS} \
         times, and {restarted_ms} ms while each node was restarted",
        counts.requests.load(Ordering::Relaxed)
    );
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn haproxy_loses_no_request() {
    no_request_is_lost("haproxy").await;
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn nginx_loses_no_request() {
    no_request_is_lost("nginx").await;
}

/// A node accepts fewer connections than this burst has requests, so HAProxy must queue the rest.
#[tokio::test]
#[ignore = "needs HAProxy"]
async fn haproxy_queues_a_burst_and_fails_over_in_the_middle_of_it() {
    const BURST: usize = 600;

    let curves = [
        Curve::Ed25519,
        Curve::Secp256k1,
        Curve::P256,
        Curve::Bls12_381,
    ];
    // Four keys stand in for hundreds.
    let mut world = World::with(&curves, "signer.limits.in_flight_per_key_max = 256").await;
    let balancer = LoadBalancer::ready(&world, "haproxy").await;
    let leader = world.leader().await;

    let http = node::http_client::builder()
        .timeout(PATIENCE)
        .build()
        .unwrap();
    let mut burst = FuturesUnordered::new();
    for curve in curves.into_iter().cycle().take(BURST) {
        let key = world.key(curve);
        let body = quoted(&attestation(&key, level_round(5, 0), 1));
        let url = format!("{}/keys/{}", balancer.url, key.hash());
        burst.push(http.post(url).body(body).send());
    }

    let mut signatures = BTreeSet::new();
    while let Some(response) = burst.next().await {
        let response = response.unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert_eq!(status, StatusCode::OK, "{text}");
        signatures.insert(text);

        if burst.len() == BURST * 2 / 3 {
            world.kill(leader);
        }
    }
    assert_eq!(signatures.len(), curves.len());
}

/// Starts a TCP proxy to `node` that drops connections while `is_cut` is set. Returns its address.
async fn start_proxy(node: String, is_cut: watch::Receiver<bool>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();

    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut node = TcpStream::connect(&node).await.unwrap();
            let mut is_cut = is_cut.clone();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = is_cut.wait_for(|is_cut| *is_cut) => {}
                    _ = copy_bidirectional(&mut client, &mut node) => {}
                }
            });
        }
    });
    address
}

async fn the_next_request_works_after_all_nodes_failed(program: &str) {
    let world = World::of(&[Curve::Ed25519]).await;
    let cut = watch::Sender::new(false);
    let nodes = addresses(&world).into_iter();
    let proxies = join_all(nodes.map(|node| start_proxy(node, cut.subscribe()))).await;
    let balancer = LoadBalancer::start(&world, program, &proxies, None).await;
    balancer.wait_for_backend().await;

    cut.send_replace(true);
    // nginx does not count the last try of a request as a failure.
    for _ in 0..3 {
        assert_eq!(balancer.get().await, Ok(StatusCode::BAD_GATEWAY));
    }

    cut.send_replace(false);
    assert_eq!(balancer.get().await, Ok(StatusCode::OK));
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn haproxy_never_gives_up_on_all_nodes() {
    the_next_request_works_after_all_nodes_failed("haproxy").await;
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn nginx_never_gives_up_on_all_nodes() {
    the_next_request_works_after_all_nodes_failed("nginx").await;
}

/// The status matters because Octez retries only after a 502.
async fn returns_502_while_all_nodes_hang(program: &str) {
    let world = World::of(&[Curve::Ed25519]).await;
    let balancer = LoadBalancer::ready(&world, program).await;
    for id in 1..=3 {
        world.node(id).signal(Signal::STOP).unwrap();
    }

    // A thread of a node may answer once more before it stops.
    let fails = async || match balancer.get().await? {
        StatusCode::OK => Err("a node answers".to_owned()),
        status => Ok(status),
    };
    let status = wait_for("a failure", PATIENCE, fails).await.unwrap();
    assert_eq!(status, StatusCode::BAD_GATEWAY);
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn haproxy_returns_502_while_all_nodes_hang() {
    returns_502_while_all_nodes_hang("haproxy").await;
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn nginx_returns_502_while_all_nodes_hang() {
    returns_502_while_all_nodes_hang("nginx").await;
}

/// If the request had reused the probe's connection, HAProxy would now close the baker's connection
/// without a response, which Octez doesn't retry.
#[tokio::test]
#[ignore = "needs HAProxy"]
async fn haproxy_returns_502_if_all_nodes_are_lost_during_a_request() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let balancer = LoadBalancer::ready(&world, "haproxy").await;
    for id in 1..=3 {
        world.node(id).signal(Signal::STOP).unwrap();
    }

    let key = world.key(Curve::Ed25519);
    let request = post(&key, &attestation(&key, level_round(5, 0), 1));
    let sent = raw::send(balancer.port, &request).await;
    tokio::time::sleep(FORWARDING_TIME).await;
    for id in [3, 2, 1] {
        world.kill(id);
    }

    let response = sent.response().await.unwrap();
    assert_eq!(response.status, 502, "{response:?}");
}

/// Starts a mock node that closes the connection after a POST's headers, as if it had crashed.
/// Returns its address and a channel with the lowercased headers of each POST request.
async fn crashing_node() -> (String, mpsc::UnboundedReceiver<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, requests) = mpsc::unbounded_channel();

    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            let mut lines = BufReader::new(connection).lines();
            let mut headers = Vec::new();
            while let Ok(Some(line)) = lines.next_line().await
                && !line.is_empty()
            {
                headers.push(line.to_lowercase());
            }

            let is_post = headers.first().is_some_and(|line| line.starts_with("post"));
            if !is_post {
                let response = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
                lines.get_mut().write_all(response).await.ok();
                continue;
            }
            let Ok(()) = sender.send(headers) else {
                return;
            };
        }
    });
    (address, requests)
}

/// Octez sends a request's headers and body separately. The load balancer must retry whether the
/// first node crashes between the two or after both.
async fn retries_a_request_with_a_late_body(program: &str) {
    let world = World::of(&[Curve::Ed25519]).await;
    let (crashing, mut received) = crashing_node().await;
    let mut nodes = addresses(&world);
    *nodes.first_mut().unwrap() = crashing;

    let key = world.key(Curve::Ed25519);
    let message = attestation(&key, level_round(5, 0), 1);
    // The second message is close to the size limit. Nodes reject it because it is malformed.
    for (message, status) in [(message, 200), (vec![0; 65_000], 400)] {
        // nginx avoids the first node for a minute after its crash, so start afresh.
        let balancer = LoadBalancer::start(&world, program, &nodes, None).await;
        balancer.wait_for_backend().await;

        let request = post(&key, &message);
        let blank_line = request.windows(4).position(|bytes| bytes == b"\r\n\r\n");
        let (headers, body) = request.split_at(blank_line.unwrap() + 4);

        let deadline = Deadline::after(PATIENCE);
        // Loop until a request reaches the first node, because nginx rotates through them.
        let headers = loop {
            let mut sent = raw::send(balancer.port, headers).await;
            let early = timeout(BODY_DELAY, received.recv()).await;
            sent.write(body).await;
            let response = sent.response().await.unwrap();
            assert_eq!(response.status, status, "{response:?}");

            let forwarded = early.ok().flatten().or_else(|| received.try_recv().ok());
            if let Some(headers) = forwarded {
                break headers;
            }
            assert!(!deadline.has_expired(), "the first node got no request");
        };

        let client = "x-forwarded-for: 127.0.0.1".to_owned();
        assert!(headers.contains(&client), "{headers:?}");
    }
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn haproxy_retries_a_request_with_a_late_body() {
    retries_a_request_with_a_late_body("haproxy").await;
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn nginx_retries_a_request_with_a_late_body() {
    retries_a_request_with_a_late_body("nginx").await;
}

/// nginx has no health checks, so every attempt on a frozen node would delay a level.
#[tokio::test]
#[ignore = "needs nginx"]
async fn nginx_still_avoids_a_failed_node_at_the_next_level() {
    const LEVEL_TIME: Duration = Duration::from_secs(6);

    let world = World::of(&[Curve::Ed25519]).await;
    let (crashing, received) = crashing_node().await;
    let mut nodes = addresses(&world);
    *nodes.first_mut().unwrap() = crashing;
    let balancer = LoadBalancer::start(&world, "nginx", &nodes, None).await;

    let request_from_every_node = async || {
        for _ in 0..3 * nodes.len() {
            let response =
                raw::exchange(balancer.port, &post(&world.key(Curve::Ed25519), &[0])).await;
            assert_eq!(response.status, 400, "{response:?}");
        }
    };
    request_from_every_node().await;
    tokio::time::sleep(LEVEL_TIME).await;
    request_from_every_node().await;

    assert_eq!(received.len(), 1);
}

/// After a power cut, the load balancer may start before the DNS server.
async fn resolves_nodes_when_dns_starts_late(program: &str) {
    let world = World::of(&[Curve::Ed25519]).await;
    let port = Ports::plan(0, 1).unwrap().remove(0).signer;
    let unresponsive_dns = UdpSocket::bind(("127.0.0.1", port)).await.unwrap();
    let name = |id| format!("n{id}.quorate.test:{}", world.port(id));
    let nodes: Vec<_> = (1..=3).map(name).collect();

    let balancer = LoadBalancer::start(&world, program, &nodes, Some(port)).await;
    assert_eq!(balancer.get().await, Ok(StatusCode::BAD_GATEWAY));

    drop(unresponsive_dns);
    let dns = command("dnsmasq")
        .args([
            "--no-daemon",
            "--conf-file=/dev/null",
            "--no-resolv",
            "--no-hosts",
        ])
        .args(["--bind-interfaces", "--listen-address=127.0.0.1"])
        .arg("--address=/quorate.test/127.0.0.1")
        .arg(format!("--port={port}"))
        .spawn();
    let _dns = KillOnDrop(dns.unwrap());
    balancer.wait_for_backend().await;
}

#[tokio::test]
#[ignore = "needs dnsmasq and HAProxy"]
async fn haproxy_finds_nodes_when_dns_starts_late() {
    resolves_nodes_when_dns_starts_late("haproxy").await;
}

#[tokio::test]
#[ignore = "needs dnsmasq and nginx"]
async fn nginx_finds_nodes_when_dns_starts_late() {
    resolves_nodes_when_dns_starts_late("nginx").await;
}
