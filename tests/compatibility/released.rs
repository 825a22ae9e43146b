//! R34: what users' programs read stays: JSON, routes, metrics and audit lines. Each folder of
//! `tests/released` belongs to one version and never changes, so a new version can only add to it.
//!
//! `make released` writes the folder of a new version with these tests.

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
use tezos::Curve;

use crate::api::https::{DAY, Issued, issue};
use crate::support::world::{CURVES, World, attestation, level_round, plan};
use test_kit::releases::releases;

/// What was found, such as `status --json: .nodes[].id`, with its type.
type Outputs = BTreeMap<String, String>;

/// The folder of a new version, while `make released` writes it.
const NEW: &str = "QUORATE_RELEASED";

/// Some metrics exist only with these. Nothing listens at port 9.
const SETTINGS: &str = r#"audit_file = "../audit.jsonl"
octez_node = "NetXby4qoV2Y9gf=http://127.0.0.1:9"
power = { file = "power" }
signer.allow_list_known_keys = true
signer.allow_to_prove_possession = true
snapshots.every_entries = 100"#;

#[tokio::test]
async fn every_released_field_route_and_metric_exists_r34() {
    let plan = Plan {
        signatures: "recorded",
        settings: SETTINGS,
        ..plan(&CURVES)
    };
    let world = World::create(plan, use_https).await;
    let mut found = Outputs::new();
    for curve in CURVES {
        let key = world.key(curve);
        for content in [0, 0, 1] {
            let message = attestation(&key, level_round(1, 0), content);
            world.ask(&[1, 2], &key, &message).await;
        }
    }
    // The first of two authorized keys counts as a baker of what was signed.
    let key = world.key(Curve::Ed25519).hash().to_string();
    let [one, two] = [Curve::Secp256k1, Curve::P256]
        .map(|curve| format!("--authorized-key={}", world.key(curve)));
    world
        .quorate(1, &["key", "edit", &key, "--yes", &one])
        .await;
    world
        .quorate(1, &["key", "edit", &key, "--yes", &one, &two])
        .await;
    commands(&world, &mut found).await;
    routes(&world, &mut found).await;
    world
        .quorate(1, &["key", "edit", &key, "--yes", "--authorized-key=none"])
        .await;
    for node in world.cluster.nodes() {
        let audit = fs::read_to_string(node.dir.join("../audit.jsonl")).unwrap();
        for line in audit.lines() {
            let line: Value = serde_json::from_str(line).unwrap();
            let event = line["event"].as_str().unwrap();
            fields(&format!("audit {event}: "), &line, &mut found);
        }
    }

    for release in releases() {
        let text = fs::read_to_string(release.join("outputs.txt")).unwrap_or_default();
        let missing = text.lines().filter(|line| {
            let (name, kind) = line.rsplit_once(' ').unwrap();
            // The value may be missing in one of the runs.
            found
                .get(name)
                .is_none_or(|now| now != kind && now != "null" && kind != "null")
        });
        let missing: Vec<&str> = missing.collect();
        assert!(missing.is_empty(), "{} had {missing:#?}", release.display());
    }
    check_reference(&found);
    if let Some(folder) = env::var_os(NEW) {
        // Whether there is a warning depends on the moment.
        found.retain(|name, _| !name.ends_with(".warnings[]") && !name.contains(".problems[]"));
        let lines = found.iter().map(|(name, kind)| format!("{name} {kind}\n"));
        fs::write(
            Path::new(&folder).join("outputs.txt"),
            lines.collect::<String>(),
        )
        .unwrap();
        pack(&world, Path::new(&folder)).await;
    }
}

/// Checks that `docs/reference.md` has everything that the program shows, and no other metric or problem.
fn check_reference(found: &Outputs) {
    let section = |title: &str| {
        let (_, rest) = include_str!("../../docs/reference.md")
            .split_once(&format!("\n## {title}\n"))
            .unwrap();
        let words = rest
            .split("\n## ")
            .next()
            .unwrap()
            .split('`')
            .skip(1)
            .step_by(2);
        words.map(str::to_owned).collect::<BTreeSet<_>>()
    };
    let [routes, metrics, json, events] =
        ["Routes", "Metrics", "JSON", "Audit events"].map(section);
    let mut missing = BTreeSet::new();
    let mut needs = |listed: &BTreeSet<String>, name: &str| {
        missing.extend((!listed.contains(name)).then(|| name.to_owned()))
    };
    let mut scraped = BTreeSet::new();
    for name in found.keys() {
        let (source, path) = name.split_once(": ").unwrap_or((name, ""));
        if name.starts_with("quorate_") {
            let metric = name.split('{').next().unwrap();
            let base = ["_bucket", "_count", "_sum"]
                .iter()
                .find_map(|end| metric.strip_suffix(end))
                .unwrap_or(metric);
            needs(&metrics, base);
            scraped.insert(base);
            continue;
        } else if let Some(event) = source.strip_prefix("audit ") {
            needs(&events, event);
        } else if source.starts_with("GET ") {
            needs(
                &routes,
                &source
                    .split([' ', '?'])
                    .take(2)
                    .collect::<Vec<_>>()
                    .join(" "),
            );
        }
        let field = path.rsplit('.').next().unwrap().trim_end_matches("[]");
        if path.starts_with('.') && field.starts_with(char::is_alphabetic) {
            needs(&json, field);
        }
    }
    assert!(missing.is_empty(), "docs/reference.md lacks {missing:?}");
    let invented: Vec<_> = metrics
        .iter()
        .filter(|it| it.starts_with("quorate_") && !scraped.contains(it.as_str()))
        .collect();
    assert!(invented.is_empty(), "no node has {invented:?}");
    let codes = status::Code::ALL.iter().map(|code| code.name().to_owned());
    assert_eq!(section("Problems"), codes.collect());
    let exits = [
        Exit::Failed,
        Exit::Config,
        Exit::Damaged,
        Exit::Identity,
        Exit::Io,
        Exit::Password,
    ];
    assert_eq!(
        section("Exit codes"),
        exits.iter().map(|exit| exit.code().to_string()).collect()
    );
    let limits = include_str!("../../docs/reference.md").replace(',', "");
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
    assert!(limits.contains(&format!("entries up to {} ", rules::command::FORMAT)));
}

/// Node 3 uses HTTPS, which has its own metric.
fn use_https(node: &NodeProcess) {
    if node.id() == 3 {
        let Issued { pem, key, .. } = issue(DAY);
        fs::write(node.dir.join("tls.pem"), pem).unwrap();
        fs::write(node.dir.join("tls.key"), key).unwrap();
        let settings = fs::read_to_string(node.config()).unwrap();
        let tls = "\n[signer.tls]\ncertificate = \"tls.pem\"\nkey = \"tls.key\"\n";
        fs::write(node.config(), settings + tls).unwrap();
    }
}

async fn commands(world: &World, found: &mut Outputs) {
    let key = world.key(Curve::Secp256k1).hash().to_string();
    for command in [
        "status --json",
        "cluster status --json",
        "key generate p256 --json",
        "key disable KEY --yes --json",
        "key enable KEY --yes --json",
        "key disable KEY --yes --json",
        "key enroll KEY --any-chain-from 0 --yes --json",
        "key edit KEY --role baker --ballot yay --yes --json",
        "watermarks raise KEY --chain NetXdQprcVkpaWU --level 5 --yes --json",
        "key check --json",
        "key list --json",
        "watermarks export --include-enabled",
    ] {
        let words = command.split(' ');
        let words = words.map(|word| if word == "KEY" { key.as_str() } else { word });
        let text = world.quorate(1, &Vec::from_iter(words)).await;
        fields(
            &format!("{command}: "),
            &serde_json::from_str(&text).unwrap(),
            found,
        );
    }
}

async fn routes(world: &World, found: &mut Outputs) {
    let [tz1, tz4] = [Curve::Ed25519, Curve::Bls12_381].map(|curve| world.key(curve).hash());
    let (signer, ops) = (world.node(1).signer_url(), world.node(1).ops_url());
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
        // Some reply with 503 if this node is not the leader.
        assert_ne!(status, 404, "{path}");
        found.insert(format!("GET {path}"), "route".to_owned());
        let text = response.text().await.unwrap();
        if let Ok(value) = serde_json::from_str(&text) {
            fields(&format!("GET {path}: "), &value, found);
        }
    }
    // Some exist only on the leader.
    for id in 1..=3 {
        let url = format!("{}/metrics", world.node(id).ops_url());
        let text = http.get(url).send().await.unwrap().text().await.unwrap();
        let series = text.lines().filter(|line| !line.starts_with('#'));
        found.extend(series.map(|line| (metric(line), "metric".to_owned())));
    }
}

/// Adds every field of a value with its type. Hashes and ids that are names of fields become `*`.
fn fields(at: &str, value: &Value, found: &mut Outputs) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(values) => {
            let each = format!("{at}[]");
            values.iter().for_each(|value| fields(&each, value, found));
            "array"
        }
        Value::Object(values) => {
            for (name, value) in values {
                let is_id = name.contains(|char: char| char.is_ascii_digit());
                let name = if is_id { "*" } else { name };
                fields(&format!("{at}.{name}"), value, found);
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
fn metric(line: &str) -> String {
    let (series, _value) = line.rsplit_once(' ').unwrap();
    let Some((name, labels)) = series.split_once('{') else {
        return series.to_owned();
    };
    let labels = labels.trim_end_matches('}').split(',').map(|label| {
        let (label, value) = label.split_once('=').unwrap();
        match label {
            "baker" | "chain" | "key" | "le" | "peer" | "version" => format!("{label}=*"),
            _ => format!("{label}={value}"),
        }
    });
    let labels: BTreeSet<String> = labels.collect();
    format!("{name}{{{}}}", Vec::from_iter(labels).join(","))
}

/// Kills all nodes with -9 while they sign, and packs their files.
async fn pack(world: &World, folder: &Path) {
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
    // Nothing reads these, and they have the paths of this machine.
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
