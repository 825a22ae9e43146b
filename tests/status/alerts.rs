//! Tests the monitoring configuration in `deploy/` against real Prometheus and Alertmanager
//! servers.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};

use cli::dev::ports::Ports;
use node::http_client;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_kit::octez_node::MockOctezNode;
use test_kit::wait_for;
use tezos::Curve;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;

use crate::status::outages;
use crate::support::baker::Baker;
use crate::support::ops_port::wait_for_page;
use crate::support::world::{CHAIN, PATIENCE, World, attestation, directory, level_round};

const RULES: &str = include_str!("../../deploy/quorate.rules.yaml");
const TESTS: &str = include_str!("alerts.yaml");
const DASHBOARD: &str = include_str!("../../deploy/grafana.json");

/// Only exported with HTTPS, which these tests don't enable.
const HTTPS: &str = "quorate_https_certificate_seconds_left";

#[test]
#[ignore = "needs promtool"]
fn promtool_passes_a_test_of_each_alert() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/status/alerts.yaml");
    let mut promtool = test_kit::command("promtool");
    let output = promtool.args(["test", "rules", file]).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    for rule in RULES.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        let expected = format!("alertname=\"{name}\"");
        let is_tested = outages::covers_alert(name) || TESTS.contains(&expected);
        assert!(is_tested, "{name} has no test");
    }
}

/// Prometheus or Alertmanager.
struct Monitor {
    process: Child,
    url: String,
    _dir: TempDir,
}

impl Monitor {
    fn start(program: &str, config: &str) -> Self {
        let dir = directory();
        let port = Ports::plan(0, 1).unwrap().remove(0).signer;
        let file = dir.path().join("config.yml");
        fs::write(&file, config).unwrap();

        let mut command = test_kit::command(program);
        if program == "prometheus" {
            command.arg(format!("--storage.tsdb.path={}", dir.path().display()));
        } else {
            command.arg(format!("--storage.path={}", dir.path().display()));
            command.arg("--cluster.listen-address=");
        }
        let process = command
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .stderr(Stdio::null())
            .spawn()
            .unwrap();

        Self {
            process,
            url: format!("http://127.0.0.1:{port}"),
            _dir: dir,
        }
    }

    /// Evaluates a PromQL query.
    async fn query(&self, query: &str) -> Result<Vec<Value>, String> {
        let http = http_client::builder().build().unwrap();
        let mut parameters = form_urlencoded::Serializer::new(String::new());
        let parameters = parameters.append_pair("query", query).finish();
        let url = format!("{}/api/v1/query?{parameters}", self.url);

        let response = http
            .get(url)
            .send()
            .await
            .map_err(|error| error.to_string())?;
        let response: Value = response.json().await.map_err(|error| error.to_string())?;
        match response.pointer("/data/result") {
            Some(Value::Array(results)) => Ok(results.clone()),
            _ => Err(format!("{query}: {response}")),
        }
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

#[tokio::test]
#[ignore = "needs prometheus"]
async fn prometheus_reads_every_metric_of_the_alerts_and_the_dashboard() {
    let chain = MockOctezNode::start(CHAIN, 1);
    let settings = format!(
        "audit_file = 'audit.jsonl'\npower = 'system'\noctez_node = '{}'\n\
         times.witness_interval_ms = 100",
        chain.head()
    );
    let world = World::with(&[Curve::Ed25519], settings.leak()).await;

    // Some series only appear for a known baker, after a signature, or once a key has two bakers.
    let key = world.key(Curve::Ed25519);
    chain.facts().baker = Some((key.hash(), key.hash()));
    for id in 1..=3 {
        wait_for_page(&world, id, "/metrics", "quorate_reward_lost{").await;
    }
    let message = attestation(&key, level_round(1, 0), 0);
    world.try_sign(&[1], &key, &message).await.signature();
    wait_for_page(&world, 1, "/nodes", r#""log_format":4"#).await;
    Baker::authorized_pair(&world, Curve::Ed25519).await[0]
        .sign(tezos::Kind::Attestation, (2, 0), 0)
        .await
        .signature();

    let nodes = (1..=3)
        .map(|id| format!("'127.0.0.1:{}'", world.node(id).ports().ops))
        .collect::<Vec<_>>()
        .join(", ");
    let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/quorate.rules.yaml");
    let prometheus = Monitor::start(
        "prometheus",
        &format!(
            "global: {{ scrape_interval: 1s }}\nrule_files: ['{}']\nscrape_configs:\n  - job_name: quorate\n    \
             static_configs: [{{ targets: [{nodes}] }}]\n",
            rules.display()
        ),
    );
    wait_for("Prometheus to read all nodes", PATIENCE, || async {
        let ready = prometheus.query("quorate_ready == 1").await?;
        if ready.len() != 3 {
            return Err(format!("{ready:?}"));
        }
        Ok(())
    })
    .await
    .unwrap();

    let is_name = |char: char| char.is_ascii_alphanumeric() || char == '_';
    let names = [RULES, DASHBOARD]
        .into_iter()
        .flat_map(|text| text.split(|char| !is_name(char)));
    let names: BTreeSet<_> = names.filter(|name| name.starts_with("quorate_")).collect();
    assert!(names.len() > 15, "{names:?}");
    for name in names.into_iter().filter(|name| *name != HTTPS) {
        // Descriptions refer to histograms without the `_bucket` suffix.
        let series = format!("{{__name__=~\"{name}(_bucket)?\"}}");
        let found = prometheus.query(&series).await.unwrap();
        assert!(!found.is_empty(), "{name} does not exist");
    }

    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    for panel in dashboard["panels"].as_array().unwrap() {
        for target in panel["targets"].as_array().unwrap() {
            let query = target["expr"].as_str().unwrap().replace("$job", "quorate");
            prometheus.query(&query).await.unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "needs prometheus-alertmanager"]
async fn alertmanager_delivers_an_alert_to_telegram() {
    let telegram = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = telegram.local_addr().unwrap();
    let config = include_str!("../../deploy/alertmanager.yml");
    let config = config.replace("group_wait: 10s", "group_wait: 0s").replace(
        "- bot_token: BOT_TOKEN",
        &format!("- api_url: http://{address}\n        bot_token: BOT_TOKEN"),
    );
    let alertmanager = Monitor::start("prometheus-alertmanager", &config);

    let alert = json!([{
        "labels": { "alertname": "QuorateNoLeader", "severity": "page", "job": "mainnet" },
        "annotations": { "summary": "Quorate has no leader and cannot sign" },
    }]);
    let http = http_client::builder().build().unwrap();
    wait_for("Alertmanager", PATIENCE, || async {
        let url = format!("{}/api/v2/alerts", alertmanager.url);
        let sent = http
            .post(url)
            .json(&alert)
            .send()
            .await
            .and_then(reqwest::Response::error_for_status);
        sent.map(drop).map_err(|error| error.to_string())
    })
    .await
    .unwrap();

    let (mut message, _) = telegram.accept().await.unwrap();
    let mut text = String::new();
    while !text.contains("cannot sign") {
        let mut bytes = [0; 4096];
        let length = message.read(&mut bytes).await.unwrap();
        assert_ne!(length, 0, "{text}");
        text.push_str(&String::from_utf8_lossy(&bytes[..length]));
    }
    assert!(text.starts_with("POST /botBOT_TOKEN/sendMessage"), "{text}");
    assert!(text.contains("mainnet: Quorate has no leader"), "{text}");

    // The general alert pages only for a cluster that has no more specific one.
    let url = format!("{}/api/v2/alerts", alertmanager.url);
    let general = json!([
        { "labels": { "alertname": "QuorateUrgentProblem", "severity": "page", "job": "mainnet" } },
        { "labels": { "alertname": "QuorateUrgentProblem", "severity": "page", "job": "other" } },
    ]);
    http.post(&url).json(&general).send().await.unwrap();

    let alerts: Vec<Value> = http.get(&url).send().await.unwrap().json().await.unwrap();
    let suppressed: Vec<_> = alerts
        .iter()
        .filter(|alert| alert["status"]["state"] == "suppressed")
        .map(|alert| &alert["labels"])
        .collect();
    assert_eq!(suppressed, [&general[0]["labels"]]);
}

/// By default, Grafana shows the last value in the time range, in green below 80 and red from there.
#[test]
fn the_dashboards_top_row_shows_the_present_in_the_right_colors() {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let panel = |title: &str| panels.iter().find(|panel| panel["title"] == title).unwrap();

    for stat in panels.iter().filter(|panel| panel["type"] == "stat") {
        assert_eq!(stat["targets"][0]["instant"], true, "{stat}");
    }
    assert_eq!(panels[0]["title"], "Baking");
    assert_eq!(panel("Leader")["options"]["textMode"], "name");

    // A panel without data has the color of its base step, which has no value.
    for (title, value, color) in [
        ("Fault tolerance", None, "red"),
        ("Fault tolerance", Some(-1), "red"),
        ("Fault tolerance", Some(0), "orange"),
        ("Fault tolerance", Some(1), "green"),
        ("Leader", None, "red"),
        ("Backup age", None, "red"),
        ("Backup age", Some(86_400), "green"),
        ("Backup age", Some(3 * 86_400), "red"),
        ("Baking", None, "red"),
        ("Baking", Some(0), "green"),
        ("Baking", Some(1), "red"),
    ] {
        let steps = &panel(title)["fieldConfig"]["defaults"]["thresholds"]["steps"];
        let mut steps = steps.as_array().unwrap().iter();
        let step = steps.rfind(|step| step["value"].as_i64() <= value).unwrap();
        assert_eq!(step["color"], color, "{title} at {value:?}");
    }
}
