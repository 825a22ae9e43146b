//! Stages each outage on its own cluster, and records the metrics that Prometheus would scrape.

use std::fs;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cli::dev::cluster::Cluster;
use cli::dev::config::Plan;
use cli::dev::ports::Ports;
use client::{Client, Options};
use futures_util::future::join_all;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use node::http_client;
use parking_lot::Mutex;
use rustix::process::Signal;
use tempfile::TempDir;
use test_kit::wait_for;
use tezos::{Curve, PublicKey};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::chain::Chain;
use super::recording::{Recording, STEP_SECONDS};
use super::{BASELINE_END, END, OUTAGES, Outage, REPAIR, RULES, START, metrics_in_rules, path};
use crate::support::new_node::NewNode;
use crate::support::world::{CHAIN, PATIENCE, attestation, directory, level_round, plan};

pub(super) const SETTINGS: &str = "audit_file = \"audit\"\npower = { file = \"power\" }";

const STEP: Duration = Duration::from_secs(STEP_SECONDS);

/// How many levels the chain gains between two scrapes.
const LEVELS_PER_SCRAPE: u32 = 3;

/// How many levels a new key waits: a little longer than until `KEY_PENDING`.
const OBSERVATION_LEVELS: u32 = 21;

/// The most clusters that two busy cores can keep up with.
const CONCURRENT_CLUSTERS: usize = 5;

/// A cluster with a baker, a load balancer and Prometheus.
struct Site {
    started: Instant,
    cluster: Cluster,
    chain: Option<Chain>,
    /// The name and URL of each target of Prometheus.
    targets: watch::Sender<Vec<(String, String)>>,
    baker: watch::Sender<Option<Baker>>,
    second_baker: watch::Sender<Option<Baker>>,
    balancer: Option<Child>,
    added: Vec<NewNode>,
    recording: Arc<Mutex<Recording>>,
    /// Scrapes and requests.
    tasks: JoinSet<()>,
    dir: TempDir,
}

/// The current behavior of a simulated baker.
#[derive(Clone)]
struct Baker {
    key: PublicKey,
    signer: Arc<Client>,
    /// Bytes appended to each message, to simulate a protocol change.
    extra: &'static [u8],
}

/// Replaces the recordings of these outages, such as `OneOff,AllOff`, or `all` of them.
pub(super) async fn record(names: &str) {
    let is_chosen = |outage: &Outage| names == "all" || names.contains(&format!("{outage:?}"));
    let outages = OUTAGES.into_iter().map(|case| case.outage);

    // Clusters start one at a time, so that they don't pick the same ports.
    let start = tokio::sync::Mutex::new(());
    let recordings = outages.filter(is_chosen).map(|outage| {
        let start = &start;
        async move {
            let guard = start.lock().await;
            let site = Site::start(Chain::start(outage)).await;
            drop(guard);

            let recording = site.record(outage).await;
            fs::write(path(outage), recording.text()).unwrap();
        }
    });

    let recordings = recordings.map(|recording| AssertUnwindSafe(recording).catch_unwind());
    let results = stream::iter(recordings).buffer_unordered(CONCURRENT_CLUSTERS);
    let results: Vec<_> = results.collect().await;
    assert!(results.iter().all(Result::is_ok), "some outages failed");
}

impl Site {
    async fn start(chain: Option<Chain>) -> Self {
        let settings = match &chain {
            Some(chain) => format!("{SETTINGS}\noctez_node = '{}'", chain.node.head()).leak(),
            None => SETTINGS,
        };
        let dir = directory();
        let plan = Plan {
            dir: dir.path().canonicalize().unwrap(),
            settings,
            ..plan(&[Curve::Ed25519])
        };
        let mut cluster = Cluster::create(&plan).await.unwrap();
        for node in cluster.nodes() {
            fs::write(node.dir.join("power"), "mains").unwrap();
        }
        cluster.start().await.unwrap();
        if let Some(chain) = &chain {
            let key = cluster.keys()[0].hash();
            chain.node.facts().baker = Some((key, key));
            let is_found = || async { chain.node.requests("deactivated") > 0 };
            wait_for("the delegate", PATIENCE * 3, is_found)
                .await
                .unwrap();
        }

        let nodes = cluster.nodes().iter();
        let targets = nodes.map(|node| (format!("n{}", node.id()), node.ops_url()));
        let mut site = Self {
            started: Instant::now(),
            targets: watch::Sender::new(targets.collect()),
            baker: watch::Sender::new(None),
            second_baker: watch::Sender::new(None),
            balancer: None,
            added: Vec::new(),
            recording: Arc::default(),
            tasks: JoinSet::new(),
            cluster,
            chain,
            dir,
        };

        let backups = site.dir.path().join("backups").display().to_string();
        site.run(&["watermarks", "export", "--out", &backups]).await;
        site.bake_with(site.cluster.keys()[0].clone());
        site
    }

    /// Records a healthy period, the outage and the recovery.
    async fn record(mut self, outage: Outage) -> Recording {
        self.started = Instant::now();
        if outage == Outage::KeyEnrolled {
            self.baker.send_replace(None);
        }

        let targets = self.targets.subscribe();
        let recording = Arc::clone(&self.recording);
        self.tasks.spawn(scrape(self.started, targets, recording));
        let bakers = [&self.baker, &self.second_baker].map(watch::Sender::subscribe);
        for (variant, baker) in (0..).zip(bakers) {
            // The first baker drives the chain.
            self.tasks
                .spawn(bake(self.started, baker, variant, self.chain.take()));
        }

        self.sleep_until_before(START).await;
        let leader = self.cluster.leader().await.unwrap();
        let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
        let killed = match outage {
            Outage::FollowerLeft | Outage::BalancerMissing => vec![leader, followers[0]],
            Outage::LeaderLeft => followers.clone(),
            Outage::AllOff => vec![1, 2, 3],
            Outage::OneOff | Outage::NodeReplaced => vec![followers[0]],
            _ => Vec::new(),
        };
        for id in &killed {
            self.cluster.node(*id).unwrap().kill().unwrap();
        }
        self.cause(outage, &followers).await;

        self.sleep_until_before(REPAIR).await;
        match outage {
            Outage::KeyDisabled => self.key("enable").await,
            Outage::KeyEnrolled
            | Outage::KeyChanged
            | Outage::NodeReplaced
            | Outage::SmallFaults
            | Outage::ShortReboot
            | Outage::RareRights => {}
            _ => {
                for id in killed {
                    self.cluster.node(id).unwrap().start().unwrap();
                }
                self.bake_with(self.cluster.keys()[0].clone());
                self.second_baker.send_replace(None);
            }
        }

        let last_scrape = if outage == Outage::None || outage.is_brief() {
            BASELINE_END
        } else {
            END
        };
        self.sleep_until_before(last_scrape).await;
        self.tasks.shutdown().await;
        std::mem::take(&mut self.recording.lock())
    }

    /// Injects any faults that an outage involves other than killed nodes.
    async fn cause(&mut self, outage: Outage, followers: &[u64]) {
        match outage {
            Outage::BakerStopped => {
                self.baker.send_replace(None);
            }
            Outage::BalancerWrong => {
                let others = Ports::plan(0, 3).unwrap();
                let signer = self.start_haproxy(&others);
                self.redirect_baker(signer);
            }
            Outage::BalancerMissing => {
                let alone = self.cluster.node(followers[1]).unwrap().signer_url();
                self.redirect_baker(client(&alone));
            }
            Outage::KeyDisabled => self.key("disable").await,
            Outage::KeyEnrolled | Outage::KeyChanged => self.enroll().await,
            Outage::NodeReplaced => self.replace(followers[0]).await,
            Outage::Upgrade => self.restart().await,
            Outage::NewProtocol => self.baker.send_modify(|baker| {
                baker.as_mut().unwrap().extra = &[0];
            }),
            Outage::SecondBaker => {
                let baker = self.baker.borrow().clone();
                self.second_baker.send_replace(baker);
            }
            Outage::SmallFaults => self.cause_small_faults().await,
            _ => {}
        }
    }

    /// Sleeps until halfway between `scrape` and the previous one.
    async fn sleep_until_before(&self, scrape: usize) {
        sleep_until(scrape_time(self.started, scrape) - STEP / 2).await;
    }

    fn redirect_baker(&self, signer: Arc<Client>) {
        self.baker
            .send_modify(|baker| baker.as_mut().unwrap().signer = signer);
    }

    async fn run(&self, command: &[&str]) -> String {
        self.cluster.nodes()[0].run(command).await.unwrap()
    }

    async fn key(&self, change: &str) {
        let key = self.cluster.keys()[0].hash().to_string();
        self.run(&["key", change, &key, "--yes"]).await;
    }

    /// Lets the baker use this key, through HAProxy.
    fn bake_with(&mut self, key: PublicKey) {
        let nodes = self.cluster.nodes().iter();
        let ports: Vec<Ports> = nodes.map(|node| node.ports()).collect();
        let signer = self.start_haproxy(&ports);
        let extra = &[];
        self.baker.send_replace(Some(Baker { key, signer, extra }));
    }

    /// Restarts HAProxy with our recommended configuration, and returns a client for it.
    fn start_haproxy(&mut self, nodes: &[Ports]) -> Arc<Client> {
        let port = Ports::plan(0, 1).unwrap().remove(0).signer;
        let config = include_str!("../../../deploy/haproxy.cfg");
        let mut config = config.replace("127.0.0.1:6732", &format!("127.0.0.1:{port}"));
        for (id, Ports { signer, ops, .. }) in (1..).zip(nodes) {
            let old = format!("10.0.0.{id}:6732 check port 7201");
            assert!(config.contains(&old), "haproxy.cfg has no {old:?}");
            config = config.replace(&old, &format!("127.0.0.1:{signer} check port {ops}"));
        }

        // The test may run without root, and many clusters run at the same time.
        let config = config
            .replace("    user haproxy\n    group haproxy\n", "")
            .replace("inter 400ms fastinter 100ms downinter 100ms", "inter 1s");

        let file = self.dir.path().join("haproxy.cfg");
        fs::write(&file, config).unwrap();
        let log = fs::File::create(self.dir.path().join("haproxy.log")).unwrap();
        let mut haproxy = Command::new(test_kit::need("haproxy"));
        haproxy.args(["-db", "-f"]).arg(file);
        haproxy.stdout(log).kill_on_drop(true);
        self.balancer = Some(haproxy.spawn().unwrap());

        client(&format!("http://127.0.0.1:{port}"))
    }

    /// Enrolls a new key, and lets the baker use it from now on.
    async fn enroll(&mut self) {
        let nodes = self.cluster.nodes().iter();
        let dirs: Vec<PathBuf> = nodes.map(|node| node.data_dir().join("keys")).collect();
        let before = files(&dirs[0]);
        let json = self.run(&["key", "generate", "ed25519", "--json"]).await;
        let mut new = files(&dirs[0]).into_iter();
        let new = new.find(|file| !before.contains(file)).unwrap();

        for dir in &dirs[1..] {
            fs::copy(&new, dir.join(new.file_name().unwrap())).unwrap();
        }
        for node in self.cluster.nodes() {
            node.run(&["key", "reload"]).await.unwrap();
        }

        let generated: serde_json::Value = serde_json::from_str(&json).unwrap();
        let key: PublicKey = generated["public_key"].as_str().unwrap().parse().unwrap();
        let first = format!("{CHAIN}={}", level(self.started) + OBSERVATION_LEVELS);
        let text = key.to_string();
        let signatures = ["--signatures", "deterministic"];
        let command = ["key", "enroll", &text, "--yes", "--chain", &first];
        self.run(&[&command[..], &signatures].concat()).await;

        self.bake_with(key);
    }

    /// Replaces a node. Prometheus gains the new target, but keeps the old one too.
    async fn replace(&mut self, old: u64) {
        let mut nodes = self.cluster.nodes().iter();
        let alive = nodes.find(|node| node.id() != old).unwrap();
        let status = self.cluster.status(alive.id()).await.unwrap();
        let members = status.nodes.iter();
        let members = members.map(|node| format!("{}#{}", node.address, node.fingerprint));
        let members: Vec<_> = members.collect();

        let keys = alive.data_dir().join("keys");
        let new = NewNode::start(4, self.dir.path(), &keys, &members).await;
        let command = ["cluster", "replace", &old.to_string(), &new.member, "--yes"];
        alive.run(&command).await.unwrap();

        let target = ("n4".to_owned(), new.process.ops_url());
        self.targets.send_modify(|targets| targets.push(target));
        self.added.push(new);
    }

    /// Puts node 1 on battery and makes node 2's power source unknown. Node 3 loses its key and
    /// runs out of space for its audit log.
    async fn cause_small_faults(&self) {
        let [one, two, three] = self.cluster.nodes() else {
            panic!("not three nodes");
        };

        fs::write(one.dir.join("power"), "battery").unwrap();
        fs::remove_file(two.dir.join("power")).unwrap();

        for key in files(&three.data_dir().join("keys")) {
            fs::remove_file(key).unwrap();
        }
        three.run(&["key", "reload"]).await.unwrap();

        let audit = three.dir.join("audit");
        fs::remove_file(&audit).unwrap();
        std::os::unix::fs::symlink("/dev/full", audit).unwrap();
        three.signal(Signal::HUP).unwrap();
    }

    /// Performs a rolling restart, as in an upgrade.
    async fn restart(&mut self) {
        for id in 1..=3 {
            let node = self.cluster.node(id).unwrap();
            node.signal(Signal::TERM).unwrap();
            node.wait_for_exit(PATIENCE).await.unwrap();
            node.start().unwrap();
            self.cluster.wait_until_ready().await.unwrap();
        }
    }
}

fn client(url: &str) -> Arc<Client> {
    Arc::new(Client::new(vec![url.parse().unwrap()], Options::default()).unwrap())
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

fn scrape_time(started: Instant, scrape: usize) -> Instant {
    started + STEP * u32::try_from(scrape).unwrap()
}

fn level(started: Instant) -> u32 {
    let levels = started.elapsed().as_millis() / (STEP / LEVELS_PER_SCRAPE).as_millis();
    u32::try_from(levels).unwrap() + 1
}

/// Requests one attestation per level, timed to avoid the scrapes. Bakers with different values of
/// `variant` conflict.
async fn bake(
    started: Instant,
    baker: watch::Receiver<Option<Baker>>,
    variant: u64,
    chain: Option<Chain>,
) {
    let mut requests = JoinSet::new();
    for number in 0..=u32::MAX {
        let level_time = STEP / LEVELS_PER_SCRAPE;
        sleep_until(started + level_time * number + level_time / 2).await;
        let level = level(started);
        if chain.as_ref().is_some_and(|chain| !chain.advance(level)) {
            continue;
        }
        let Some(Baker { key, signer, extra }) = baker.borrow().clone() else {
            continue;
        };

        let message = attestation(&key, level_round(level, 0), variant);
        let message = [&message, extra].concat();
        let chain = chain.clone();
        requests.spawn(async move {
            if signer.sign(&key, &message).await.is_ok()
                && let Some(chain) = chain
            {
                chain.include(level);
            }
        });
    }
}

async fn scrape(
    started: Instant,
    targets: watch::Receiver<Vec<(String, String)>>,
    recording: Arc<Mutex<Recording>>,
) {
    let http = http_client::builder().timeout(STEP / 5).build().unwrap();
    for number in 0..=usize::MAX {
        sleep_until(scrape_time(started, number)).await;
        let targets = targets.borrow().clone();
        let texts = targets.iter().map(|(_, url)| series_of(&http, url));
        let texts = join_all(texts).await;

        let mut recording = recording.lock();
        for ((instance, _), series) in targets.iter().zip(texts) {
            recording.add(number, instance, "up", series.is_some().into());
            for (series, value) in series.unwrap_or_default() {
                recording.add(number, instance, &series, value);
            }
        }
    }
}

/// Reads the series that the rules use from a node, with rounded values.
pub(super) async fn series_of(http: &reqwest::Client, url: &str) -> Option<Vec<(String, i64)>> {
    let response = http.get(format!("{url}/metrics")).send().await.ok()?;
    let text = response.text().await.ok()?;

    let metrics = metrics_in_rules();
    let samples = text.lines().filter_map(|line| line.rsplit_once(' '));
    let samples = samples.filter(|(series, value)| {
        let name = series.split('{').next().unwrap();
        let is_used = match name {
            "quorate_problem" => RULES.contains(series),
            // The head is polled at irregular intervals, so its series can't be stretched.
            "quorate_chain_head_level" => false,
            _ => metrics.contains(name),
        };
        // How long a signature takes depends on the machine that records.
        is_used && !name.ends_with("_bucket") && *value != "inf"
    });

    let samples = samples.map(|(series, value)| {
        let value: f64 = value.parse().unwrap();
        (series.to_owned(), format!("{value:.0}").parse().unwrap())
    });
    Some(samples.collect())
}
