//! Which node HAProxy chooses when one responds late, but still passes its health checks.
//!
//! A busy machine can delay any request, so each test repeats its steps until they have the expected
//! result. Without the setting under test, they never do.

use tokio::time::sleep;

use super::*;

/// Between the probe's timeout and `timeout server`, like a signature from a slow device.
const SLOW: Duration = Duration::from_millis(1_200);
const HUNG: Duration = PATIENCE;
const FAST: Duration = Duration::ZERO;
/// Long enough for the stick table to forget its node.
const PAUSE: Duration = Duration::from_millis(1_500);

/// HAProxy in front of a cluster, with an adjustable delay on the way to each signer API.
struct Route {
    balancer: LoadBalancer,
    world: World,
    delays: watch::Sender<[Duration; 3]>,
    http: reqwest::Client,
}

impl Route {
    async fn start(edits: &[(&str, &str)]) -> Self {
        let world = World::of(&[Curve::Ed25519]).await;
        let delays = watch::Sender::new([FAST; 3]);
        let mut proxies = Vec::new();
        for (index, node) in addresses(&world).into_iter().enumerate() {
            let delays = delays.subscribe();
            proxies.push(start_slow_proxy(node, move || delays.borrow()[index]).await);
        }

        let balancer = LoadBalancer::start_edited(&world, "haproxy", &proxies, None, edits).await;
        let http = node::http_client::builder().timeout(PATIENCE).build();
        Self {
            balancer,
            world,
            delays,
            http: http.unwrap(),
        }
    }

    /// Fetches the authorized keys, and returns the node that answered, or else the status.
    async fn probe(&self, delays: [Duration; 3]) -> String {
        let url = format!("{}/authorized_keys", self.balancer.url);
        self.send(self.http.get(url), delays).await
    }

    /// Like [`Self::probe`], but requests a signature.
    async fn sign(&self, delays: [Duration; 3]) -> String {
        let key = self.world.key(Curve::Ed25519);
        let url = format!("{}/keys/{}", self.balancer.url, key.hash());
        let body = quoted(&attestation(&key, level_round(5, 0), 1));
        self.send(self.http.post(url).body(body), delays).await
    }

    async fn send(&self, request: reqwest::RequestBuilder, delays: [Duration; 3]) -> String {
        self.delays.send_replace(delays);
        let response = request.send().await.unwrap();
        if response.status() != StatusCode::OK {
            return response.status().as_str().to_owned();
        }
        response.headers()["x-quorate-node"]
            .to_str()
            .unwrap()
            .to_owned()
    }

    /// Repeats `level` until it gets the `expected` answers. Each time, a healthy level precedes it.
    async fn expect<const N: usize>(
        &self,
        expected: [&str; N],
        level: impl AsyncFn() -> [String; N],
    ) {
        let attempt = || async {
            sleep(PAUSE).await;
            let first = self.probe([FAST; 3]).await;
            if first != "n1" {
                return Err(format!("{first} answered after a pause"));
            }

            let answers = level().await;
            if answers != expected {
                return Err(format!("{answers:?}"));
            }
            Ok(())
        };
        let what = format!("answers from {expected:?}");
        wait_for(&what, PATIENCE, attempt).await.unwrap();
    }
}

/// Starts a TCP proxy that holds each connection back for `delay`. Returns its address.
async fn start_slow_proxy(node: String, delay: impl Fn() -> Duration + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();

    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let node = node.clone();
            let delay = delay();
            tokio::spawn(async move {
                sleep(delay).await;
                let mut node = TcpStream::connect(node).await?;
                copy_bidirectional(&mut client, &mut node).await
            });
        }
    });
    address
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn a_level_finishes_on_the_node_that_answered_its_probe() {
    let route = Route::start(&[]).await;

    let level_and_the_next = async || {
        let probed = route.probe([SLOW, FAST, FAST]).await;
        let signed = route.sign([FAST; 3]).await;
        sleep(PAUSE).await;
        [probed, signed, route.sign([FAST; 3]).await]
    };
    route.expect(["n2", "n2", "n1"], level_and_the_next).await;
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn the_short_timeout_applies_only_to_a_probe_that_follows_a_fast_one() {
    let route = Route::start(&[]).await;
    let first_is_slow = [SLOW, FAST, FAST];

    let slow_device = async || {
        [
            route.sign(first_is_slow).await,
            route.probe(first_is_slow).await,
        ]
    };
    route.expect(["n1", "n2"], slow_device).await;

    let distant = [Duration::from_millis(300); 3];
    let lost_packet = async || [route.probe(distant).await, route.probe(first_is_slow).await];
    route.expect(["n1", "n1"], lost_packet).await;

    // Octez repeats a request after a 502.
    let sudden_overload = async || [route.probe([SLOW; 3]).await, route.probe([SLOW; 3]).await];
    route.expect(["502", "n1"], sudden_overload).await;
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn a_new_minute_ends_the_preference_unless_it_begins_during_a_failover() {
    // These minutes are shorter than `timeout server`, so one begins during every failover.
    let route = Route::start(&[("div(60)", "div(2)")]).await;

    let without_a_pause = async || {
        let failed_over = route.sign([HUNG, FAST, FAST]).await;
        let next = route.probe([FAST; 3]).await;
        for _ in 0..20 {
            sleep(Duration::from_millis(100)).await;
            route.probe([FAST; 3]).await;
        }
        [failed_over, next, route.probe([FAST; 3]).await]
    };
    route.expect(["n2", "n2", "n1"], without_a_pause).await;
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn without_a_nearby_standby_every_request_waits_for_the_first_node() {
    let route = Route::start(&[("nbsrv gt 1", "always_false")]).await;

    let level = async || {
        let probed = route.probe([SLOW, FAST, FAST]).await;
        let failed_over = route.sign([HUNG, FAST, FAST]).await;
        [probed, failed_over, route.sign([FAST; 3]).await]
    };
    route.expect(["n1", "n2", "n1"], level).await;
}
