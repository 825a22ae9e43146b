//! R34: machine-readable output stays compatible, including JSON, routes, metrics and audit lines.
//!
//! Each directory in `tests/released` records the output of one release and never changes, so later
//! versions can only add to it. `make released` runs this test to record a new release.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::fs;
use std::path::Path;
use std::process::Command;

use cli::dev::config::Plan;
use cli::dev::process::NodeProcess;
use node::exit::Exit;
use node::http_client;
use rules::command::AUTHORIZED_KEYS_MAX;
use rules::state::{CHAINS_MAX, KEYS_MAX};
use rustix::process::Signal;
use serde_json::Value;
use status::Status;
use test_kit::releases::{Release, releases};
use test_kit::wait_for;
use tezos::{Curve, SecretKey};

use crate::support::bakery::Bakery;
use crate::support::certificate::{DAY, TestCertificate, issue_certificate};
use crate::support::piped::check_json;
use crate::support::world::{CURVES, PATIENCE, World, attestation, level_round, plan};

/// Maps each observed output, such as `status --json: .nodes[].id`, to its type.
type Outputs = BTreeMap<String, String>;

/// `make released` sets this variable to the directory in which to record the new release.
const RECORD_TO: &str = "QUORATE_RELEASED";

const REFERENCE: &str = include_str!("../../docs/reference/api.md");

/// Enables the optional features that have their own output. Nothing listens on port 9, so that
/// setting is turned on only after the keys are enrolled.
const SETTINGS: &str = r#"audit_file = "../audit.jsonl"
# octez_node = "NetXby4qoV2Y9gf=http://127.0.0.1:9"
power = { file = "power" }
signer.allow_list_known_keys = true
signer.allow_to_prove_possession = true
snapshots.every_entries = 100"#;

#[tokio::test]
async fn every_released_field_route_and_metric_exists_r34() {
    let plan = Plan {
        signatures: Some("recorded"),
        settings: SETTINGS,
        ..plan(&CURVES)
    };
    let mut world = World::create(plan, use_https).await;
    world.restart_with(use_octez_node).await;
    let mut found = collect_outputs(&world).await;
    found.extend(collect_optional_fields().await);
    found.extend(collect_enrollment().await);
    found.extend(collect_allowance().await);

    for release in releases() {
        assert_compatible(&release, &found);
        assert_codes_kept(&release);
    }
    assert_outputs_documented(&found);
    assert_codes_documented();
    assert_limits_documented();

    if let Some(dir) = env::var_os(RECORD_TO) {
        record_outputs(&found, Path::new(&dir));
        fs::write(Path::new(&dir).join("codes.txt"), codes().join("\n") + "\n").unwrap();
        archive_data(&world, Path::new(&dir)).await;
    }
}

/// The other tests skip a list that is missing, as those of unsupported releases are.
#[test]
fn the_newest_release_has_all_of_its_lists_r34() {
    let mut folders = releases().into_iter();
    let newest = folders.find(|folder| folder.ends_with(Release::newest().version));
    for name in ["codes.txt", "commands.txt", "outputs.txt"] {
        assert!(newest.as_ref().unwrap().join(name).exists(), "{name}");
    }
}

/// Exercises the cluster, and collects the output of its commands, routes and audit log.
async fn collect_outputs(world: &World) -> Outputs {
    // Each key sees a new message, a retry and a conflict.
    for curve in CURVES {
        let key = world.key(curve);
        for content in [0, 0, 1] {
            let message = attestation(&key, level_round(1, 0), content);
            world.try_sign(&[1, 2], &key, &message).await;
        }
    }

    // Adding a second authorized key attributes the earlier signatures to the first one's baker.
    let key = world.key(Curve::Ed25519).hash().to_string();
    let [one, two] = [Curve::Secp256k1, Curve::P256]
        .map(|curve| format!("--authorized-key={}", world.key(curve)));
    world
        .quorate(1, &["key", "edit", &key, "--yes", &one])
        .await;
    world
        .quorate(1, &["key", "edit", &key, "--yes", &one, &two])
        .await;

    let mut found = Outputs::new();
    collect_commands(world, &mut found).await;
    collect_check(world, &mut found).await;
    collect_routes(world, &mut found).await;
    collect_metrics(world, &mut found).await;

    world
        .quorate(1, &["key", "edit", &key, "--yes", "--authorized-key=none"])
        .await;
    for node in world.cluster.nodes() {
        let audit = fs::read_to_string(node.dir.join("../audit.jsonl")).unwrap();
        for line in audit.lines() {
            let line: Value = serde_json::from_str(line).unwrap();
            let event = line["event"].as_str().unwrap();
            collect_fields(&format!("audit {event}: "), &line, &mut found);
        }
    }

    found
}

/// Collects the fields that appear only with a problem or an `auto` key. This uses a second
/// cluster, because the first one's data is archived.
async fn collect_optional_fields() -> Outputs {
    const FIELDS: [&str; 4] = [
        ".problems[]",
        ".warnings[]",
        ".findings[]",
        ".auto_signatures",
    ];

    let mut world = World::in_mode(&[Curve::Ed25519], "auto").await;
    let mut found = Outputs::new();
    for command in ["key list --json", "watermarks export --include-enabled"] {
        let args: Vec<&str> = command.split(' ').collect();
        let json = serde_json::from_str(&world.quorate(1, &args).await).unwrap();
        collect_fields(&format!("{command}: "), &json, &mut found);
    }

    // The problem of an unreachable node is also a warning, and comes with a command.
    world.kill(3);
    for command in ["status --json", "cluster status --json", "check --json"] {
        let args: Vec<&str> = command.split(' ').collect();
        let output = wait_for("the node_silent problem", PATIENCE, || async {
            let (_, output) = world.run_command(1, &args).await;
            if output.contains(r#""node_silent""#) {
                Ok(output)
            } else {
                Err(output)
            }
        })
        .await
        .unwrap();

        // Standard error follows the JSON.
        let mut values = serde_json::Deserializer::from_str(&output).into_iter::<Value>();
        let json = values.next().unwrap().unwrap();
        collect_fields(&format!("{command}: "), &json, &mut found);
    }

    found.retain(|name, _| FIELDS.iter().any(|field| name.contains(field)));
    for field in FIELDS {
        assert!(found.keys().any(|name| name.ends_with(field)), "no {field}");
    }
    found
}

/// Collects the output of enrolling a new key, which must stay out of the archived data too.
async fn collect_enrollment() -> Outputs {
    let world = World::in_mode(&[Curve::Ed25519], "recorded").await;
    let key = SecretKey::generate(Curve::Secp256k1).unwrap();

    let mut found = Outputs::new();
    let command = "key enroll KEY --any-chain-from 0 --yes --json";
    collect_command(&world, command, &key.public_key().to_string(), &mut found).await;
    found
}

/// Collects the fields and metrics of a cycle's allowance, which need a chain.
async fn collect_allowance() -> Outputs {
    let bakery = Bakery::attesting(100).await;
    bakery.set_participation(300, 10);
    let is_known = |status: &Status| {
        status
            .keys
            .iter()
            .any(|key| key.allowance.attestations.is_some())
    };
    bakery.status(1, is_known).await;

    let mut found = Outputs::new();
    collect_command(&bakery.world, "status --json", "", &mut found).await;
    collect_metrics(&bakery.world, &mut found).await;
    found.retain(|name, _| name.contains("allowance") || name.starts_with("quorate_reward_lost"));
    found
}

/// Returns the problem codes and the check codes. The latter are private to the CLI, whose own
/// tests verify that the documented ones exist.
fn codes() -> Vec<&'static str> {
    let check_codes = section("Check codes")
        .lines()
        .filter_map(|row| row.split('|').nth(1))
        .flat_map(|cell| cell.split('`').skip(1).step_by(2));
    status::Code::ALL
        .iter()
        .map(|code| code.name())
        .chain(check_codes)
        .collect()
}

fn assert_codes_kept(release: &Path) {
    let recorded = fs::read_to_string(release.join("codes.txt")).unwrap_or_default();
    let codes = codes();
    for code in recorded.lines() {
        assert!(codes.contains(&code), "{} had {code}", release.display());
    }
}

fn assert_compatible(release: &Path, found: &Outputs) {
    let recorded = fs::read_to_string(release.join("outputs.txt")).unwrap_or_default();

    let mut missing = Vec::new();
    for line in recorded.lines() {
        let (name, old_type) = line.rsplit_once(' ').unwrap();
        // An optional value can be null in either run.
        let is_compatible = found.get(name).is_some_and(|new_type| {
            new_type == old_type || new_type == "null" || old_type == "null"
        });
        if !is_compatible {
            missing.push(line);
        }
    }

    assert!(missing.is_empty(), "{} had {missing:#?}", release.display());
}

fn record_outputs(found: &Outputs, dir: &Path) {
    let lines: Vec<String> = found
        .iter()
        .filter(|(name, _)| !is_transient(name))
        .map(|(name, kind)| format!("{name} {kind}\n"))
        .collect();
    fs::write(dir.join("outputs.txt"), lines.concat()).unwrap();
}

/// Returns whether an output belongs to a list that can be empty in another run.
fn is_transient(name: &str) -> bool {
    name.ends_with(".reports[].notes[]")
        || name.ends_with(".reports[].passed[]")
        || name.contains(".load_balancers.*")
}

fn section(title: &str) -> &'static str {
    let (_, rest) = REFERENCE.split_once(&format!("\n## {title}\n")).unwrap();
    rest.split("\n## ").next().unwrap()
}

/// Returns the code spans in a section of the reference.
fn documented_names(title: &str) -> BTreeSet<String> {
    section(title)
        .split('`')
        .skip(1)
        .step_by(2)
        .map(str::to_owned)
        .collect()
}

/// Checks that the reference covers every output, and lists only metrics that exist.
fn assert_outputs_documented(found: &Outputs) {
    let routes = documented_names("Routes");
    let metrics = documented_names("Metrics");
    let json = documented_names("JSON");
    let events = documented_names("Audit events");

    let mut missing = BTreeSet::new();
    let mut require = |documented: &BTreeSet<String>, name: &str| {
        if !documented.contains(name) {
            missing.insert(name.to_owned());
        }
    };

    let mut scraped = BTreeSet::new();
    for name in found.keys() {
        if name.starts_with("quorate_") {
            let family = metric_family(name);
            require(&metrics, family);
            scraped.insert(family);
            continue;
        }

        let (source, path) = name.split_once(": ").unwrap_or((name, ""));
        if let Some(event) = source.strip_prefix("audit ") {
            require(&events, event);
        } else if source.starts_with("GET ") {
            require(&routes, source.split('?').next().unwrap());
        }

        let field = path.rsplit('.').next().unwrap().trim_end_matches("[]");
        if path.starts_with('.') && field.starts_with(char::is_alphabetic) {
            require(&json, field);
        }
    }
    assert!(
        missing.is_empty(),
        "docs/reference/api.md lacks {missing:?}"
    );

    let unknown: Vec<_> = metrics
        .iter()
        .filter(|name| name.starts_with("quorate_") && !scraped.contains(name.as_str()))
        .collect();
    assert!(unknown.is_empty(), "no node exports {unknown:?}");
}

/// Strips the labels and any histogram suffix from a series.
fn metric_family(series: &str) -> &str {
    let name = series.split('{').next().unwrap();
    ["_bucket", "_count", "_sum"]
        .iter()
        .find_map(|suffix| name.strip_suffix(suffix))
        .unwrap_or(name)
}

fn assert_codes_documented() {
    let codes = status::Code::ALL.iter().map(|code| code.name().to_owned());
    assert_eq!(documented_names("Problems"), codes.collect());

    let exits = [
        Exit::Failed,
        Exit::Config,
        Exit::Damaged,
        Exit::Identity,
        Exit::Io,
        Exit::Password,
    ];
    assert_eq!(
        documented_names("Exit codes"),
        exits.iter().map(|exit| exit.code().to_string()).collect()
    );
}

fn assert_limits_documented() {
    // The page uses thousands separators.
    let limits = REFERENCE.replace(',', "");
    for (limit, name) in [
        (KEYS_MAX, "KEYS_MAX"),
        (CHAINS_MAX, "CHAINS_MAX"),
        (AUTHORIZED_KEYS_MAX, "AUTHORIZED_KEYS_MAX"),
    ] {
        assert!(
            limits.contains(&format!("| {limit} | `{name}` |")),
            "{name} is {limit}"
        );
    }

    let (_, log_formats) = REFERENCE.split_once("| Log format |").unwrap();
    assert!(log_formats.contains(&format!("\n| {} |", rules::command::FORMAT)));
}

fn use_octez_node(node: &NodeProcess) {
    let settings = fs::read_to_string(node.config()).unwrap();
    fs::write(
        node.config(),
        settings.replace("# octez_node", "octez_node"),
    )
    .unwrap();
}

/// Node 3 uses HTTPS, which has its own metric.
fn use_https(node: &NodeProcess) {
    if node.id() != 3 {
        return;
    }

    let TestCertificate { pem, key, .. } = issue_certificate(DAY);
    fs::write(node.dir.join("tls.pem"), pem).unwrap();
    fs::write(node.dir.join("tls.key"), key).unwrap();

    let settings = fs::read_to_string(node.config()).unwrap();
    let tls = "\n[signer.tls]\ncertificate = \"tls.pem\"\nkey = \"tls.key\"\n";
    fs::write(node.config(), settings + tls).unwrap();
}

async fn collect_commands(world: &World, found: &mut Outputs) {
    let key = world.key(Curve::Secp256k1).hash().to_string();
    for command in [
        "status --json",
        "cluster status --json",
        "key generate p256 --json",
        "key disable KEY --yes --json",
        "key enable KEY --yes --json",
        "key edit KEY --role baker --ballot yay --yes --json",
        "watermarks raise KEY --chain NetXdQprcVkpaWU --level 5 --yes --json",
        "key check --json",
        "key list --json",
        "watermarks export --include-enabled",
    ] {
        collect_command(world, command, &key, found).await;
    }
}

async fn collect_command(world: &World, command: &str, key: &str, found: &mut Outputs) {
    let line = command.replace("KEY", key);
    let args: Vec<&str> = line.split(' ').collect();
    let output = world.quorate(1, &args).await;

    let json = serde_json::from_str(&output).unwrap();
    collect_fields(&format!("{command}: "), &json, found);
}

/// Unlike the other commands, `check` exits with 1 when it finds a problem.
async fn collect_check(world: &World, found: &mut Outputs) {
    let json = check_json(world, 1).await.unwrap();

    // Until its metrics are scraped, this cluster has at least the `no_alert` finding.
    assert!(json["reports"][0]["findings"][0].is_object(), "{json}");
    collect_fields("check --json: ", &json, found);
}

async fn collect_routes(world: &World, found: &mut Outputs) {
    let tz1 = world.key(Curve::Ed25519).hash();
    let tz4 = world.key(Curve::Bls12_381).hash();
    let signer = world.node(1).signer_url();
    let ops = world.node(1).ops_url();
    let http = http_client::builder().build().unwrap();

    for (url, path) in [
        (&signer, "/authorized_keys".to_owned()),
        (&signer, "/known_keys".to_owned()),
        (&signer, format!("/keys/{tz1}")),
        (&signer, format!("/bls_prove_possession/{tz4}")),
        (&ops, "/".to_owned()),
        (&ops, "/baking".to_owned()),
        (&ops, "/haproxy.cfg".to_owned()),
        (&ops, "/nodes".to_owned()),
        (&ops, "/baker-host".to_owned()),
        (&ops, format!("/membership?nonce={}", "0".repeat(64))),
        (&ops, "/membership/changes".to_owned()),
        (&ops, "/livez".to_owned()),
        (&ops, "/readyz".to_owned()),
        (&ops, "/readyz/leader".to_owned()),
        (&ops, "/leader".to_owned()),
        (&ops, "/status".to_owned()),
    ] {
        let response = http.get(format!("{url}{path}")).send().await.unwrap();
        let status = response.status().as_u16();
        let path = path
            .replace(&tz1.to_string(), "KEY")
            .replace(&tz4.to_string(), "KEY");

        // Other errors are fine, because some routes respond with 503 on a follower.
        assert_ne!(status, 404, "{path}");
        found.insert(format!("GET {path}"), "route".to_owned());

        let text = response.text().await.unwrap();
        if let Ok(value) = serde_json::from_str(&text) {
            collect_fields(&format!("GET {path}: "), &value, found);
        }
    }
}

async fn collect_metrics(world: &World, found: &mut Outputs) {
    let http = http_client::builder().build().unwrap();

    // Scrape every node, because only the leader exports some of the metrics.
    for id in 1..=3 {
        let url = format!("{}/metrics", world.node(id).ops_url());
        let text = http.get(url).send().await.unwrap().text().await.unwrap();
        let series = text.lines().filter(|line| !line.starts_with('#'));
        found.extend(series.map(|line| (normalize_series(line), "metric".to_owned())));
    }
}

/// Recursively adds every field and its type. Object keys that are hashes or IDs become `*`.
fn collect_fields(at: &str, value: &Value, found: &mut Outputs) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(values) => {
            for value in values {
                collect_fields(&format!("{at}[]"), value, found);
            }
            "array"
        }
        Value::Object(values) => {
            for (name, value) in values {
                let is_id = name.contains(|char: char| char.is_ascii_digit());
                let name = if is_id { "*" } else { name };
                collect_fields(&format!("{at}.{name}"), value, found);
            }
            "object"
        }
    };

    let known = found
        .entry(at.to_owned())
        .or_insert_with(|| kind.to_owned());
    if known == "null" {
        kind.clone_into(known);
    }
}

/// Returns the name of a series with its labels. Values that depend on the cluster become `*`.
fn normalize_series(line: &str) -> String {
    let (series, _value) = line.rsplit_once(' ').unwrap();
    let Some((name, labels)) = series.split_once('{') else {
        return series.to_owned();
    };

    let labels = labels.trim_end_matches('}').split(',').map(|label| {
        let (label, value) = label.split_once('=').unwrap();
        match label {
            "baker" | "chain" | "key" | "le" | "peer" | "version" => format!("{label}=*"),
            // These series exist only while their problems do.
            _ if name == "quorate_problem_severity" => format!("{label}=*"),
            _ => format!("{label}={value}"),
        }
    });
    let labels: BTreeSet<String> = labels.collect();
    format!("{name}{{{}}}", Vec::from_iter(labels).join(","))
}

/// Signs 40 levels, kills every node, and archives the files for the tests in `earlier_data`.
async fn archive_data(world: &World, folder: &Path) {
    let keys = CURVES.map(|curve| world.key(curve));
    let sign = |level| {
        let requests = keys.iter().map(|key| {
            let message = attestation(key, level_round(level, 0), 0);
            let client = world.client(&[1, 2, 3]);
            async move { client.sign(key, &message).await }
        });
        futures_util::future::join_all(requests)
    };

    for level in 2..=40 {
        sign(level).await;
    }
    let backup = world.dir().join("backup").display().to_string();
    world
        .quorate(1, &["watermarks", "export", "--out", &backup])
        .await;

    let last = sign(41);
    for node in world.cluster.nodes() {
        node.signal(Signal::KILL).unwrap();
    }
    last.await;

    let mut tar = Command::new("tar");
    tar.args([
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "--exclude=*.log.txt",
    ]);
    // No test reads these files, and they contain local paths.
    let unused = [
        "node.log",
        "LOG*",
        "OPTIONS*",
        "LOCK",
        "reserve",
        "admin.sock",
        "audit.jsonl",
    ];
    tar.args(unused.map(|name| format!("--exclude={name}")));
    tar.arg("-czf")
        .arg(folder.join("data.tar.gz"))
        .arg("-C")
        .arg(world.dir())
        .arg(".");
    assert!(tar.status().unwrap().success());
}
