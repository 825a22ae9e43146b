//! Runs Prometheus with the shipped alerting rules.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::process::Stdio;

use cli::dev::ports::Ports;
use raft_store::disk;
use reqwest::Url;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::real::error::ScenarioError;
use crate::real::requirement::Requirement;
use crate::real::world::{World, http};

const PROGRAM: &str = "/usr/bin/prometheus";
pub(super) const REQUIREMENT: Requirement = Requirement::File(PROGRAM, "prometheus");

const RULES: &str = include_str!("../../../../deploy/quorate.rules.yaml");
const RULES_FILE: &str = "rules.yaml";

#[derive(Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) struct Alert {
    #[serde(rename = "alertname")]
    pub(super) name: String,
    pub(super) severity: AlertSeverity,
}

#[derive(Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum AlertSeverity {
    Page,
    Ticket,
}

/// A server that scrapes every node. Dropping it kills the process.
pub(super) struct Prometheus {
    address: String,
    _process: Child,
}

impl Prometheus {
    /// Starts the server, with its configuration, log and samples in `dir`.
    pub(super) fn start(world: &World, dir: &Path) -> Result<Self, ScenarioError> {
        disk::create_dir(dir).map_err(ScenarioError::file(dir))?;
        super::write(&dir.join(RULES_FILE), RULES)?;
        super::write(&dir.join("prometheus.yml"), &config(world).to_string())?;
        let log = File::create(dir.join("log")).map_err(ScenarioError::file(dir))?;

        let Some(ports) = Ports::plan(0, 1)?.pop() else {
            return Err(ScenarioError::step("there is no port for Prometheus"));
        };
        let address = format!("127.0.0.1:{}", ports.ops);
        let process = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", PROGRAM])
            .args(["--config.file", "prometheus.yml"])
            .args(["--storage.tsdb.path", "data"])
            .args(["--storage.tsdb.retention.time", "1y"])
            .args(["--web.listen-address", &address])
            .current_dir(dir)
            .stdin(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .map_err(ScenarioError::system("cannot start Prometheus"))?;
        Ok(Self {
            address,
            _process: process,
        })
    }

    /// Returns the alerts that have fired at any time.
    pub(super) async fn fired_alerts(&self) -> Result<BTreeSet<Alert>, ScenarioError> {
        self.query(r#"last_over_time(ALERTS{alertstate="firing"}[1y])"#)
            .await
    }

    /// Returns the alerts that are firing, or that will fire if their condition lasts.
    pub(super) async fn active_alerts(&self) -> Result<BTreeSet<Alert>, ScenarioError> {
        self.query("ALERTS").await
    }

    async fn query(&self, query: &str) -> Result<BTreeSet<Alert>, ScenarioError> {
        let endpoint = format!("http://{}/api/v1/query", self.address);
        let url = Url::parse_with_params(&endpoint, [("query", query)])
            .map_err(|error| ScenarioError::step(error.to_string()))?;

        let failed = |error| ScenarioError::step(format!("cannot query Prometheus: {error}"));
        let response = http()?.get(url).send().await.map_err(failed)?;
        let QueryResponse { data } = response.json().await.map_err(failed)?;
        Ok(data
            .result
            .into_iter()
            .map(|series| series.metric)
            .collect())
    }
}

/// Returns the configuration from the manual. JSON is valid YAML.
fn config(world: &World) -> Value {
    let targets: Vec<_> = world
        .machines()
        .iter()
        .map(|machine| format!("127.0.0.1:{}", machine.process().ports().ops))
        .collect();

    // The second baker would keep the general alert firing, which would hide any other cause.
    let ignore_conflicts = json!({
        "source_labels": ["__name__", "code"],
        "regex": "quorate_problem_severity;conflict",
        "action": "drop",
    });
    json!({
        "rule_files": [RULES_FILE],
        "scrape_configs": [{
            "job_name": "quorate",
            "scrape_interval": "15s",
            "static_configs": [{ "targets": targets }],
            "metric_relabel_configs": [ignore_conflicts],
        }],
    })
}

#[derive(Deserialize)]
struct QueryResponse {
    data: QueryData,
}

#[derive(Deserialize)]
struct QueryData {
    result: Vec<Series>,
}

#[derive(Deserialize)]
struct Series {
    metric: Alert,
}
