//! Checks the Docker Compose and Kubernetes files in `deploy/` without starting containers.
//! `make test-compose` runs the Compose file for real.

use std::fs;
use std::path::Path;
use std::process::Command;

use node::config::Config;
use serde_json::{Value, json};
use tezos::Curve;

use crate::support::world::{World, directory};

/// Validates both files against their schemas, and prints their contents as JSON.
const VALIDATE: &str = "
import json, sys, compose_spec, kubernetes_validate, yaml
compose, kubernetes = (open(f'{sys.argv[1]}/{name}.yaml').read() for name in ('compose', 'kubernetes'))
compose = compose_spec.PyOptions(apply_merge=True).from_yaml(compose)
compose.validate()
kubernetes = list(yaml.safe_load_all(kubernetes))
for resource in kubernetes:
    kubernetes_validate.validate(resource, kubernetes_validate.latest_version(), strict=True)
print(json.dumps([compose.to_dict(), kubernetes]))
";

/// Runs a command that must succeed, and returns its standard output.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the resources in `compose.yaml` and `kubernetes.yaml`, after checking them.
fn load_validated(deploy: &Path) -> (Value, Value) {
    let packages = ["compose-spec==0.2.1", "kubernetes-validate==1.37.0"];
    let installed = Path::new(env!("CARGO_TARGET_TMPDIR")).join(packages.join("-"));
    if !installed.exists() {
        let new = installed.with_extension("new");
        let mut pip = test_kit::command("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--upgrade", "--target"]);
        test_kit::download("two validators from PyPI", pip.arg(&new).args(packages));
        fs::rename(new, &installed).unwrap();
    }

    let mut python = Command::new("python3");
    python.env("PYTHONPATH", installed);
    let json = run(python.args(["-c", VALIDATE]).arg(deploy));
    serde_json::from_str(&json).unwrap()
}

#[tokio::test]
#[ignore = "needs promtool, python3 and two validators from PyPI"]
async fn the_container_files_are_valid_and_match_the_node() {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    let (compose, kubernetes) = load_validated(&deploy);
    let dir = directory();
    let services = &compose["services"];
    let pod = &kubernetes[0]["spec"]["template"]["spec"];

    // Each startup script begins by writing a node.toml, which must be valid.
    for script in [
        &services["n1"]["command"][0],
        &pod["initContainers"][0]["args"][0],
    ] {
        let script = script.as_str().unwrap().replace("$$", "$");
        let write_config = script.split_inclusive("\nEND\n").next().unwrap();
        let file = dir.path().join("node.toml");
        let write_config =
            write_config.replace("/etc/quorate/node.toml", &file.display().to_string());
        run(Command::new("sh")
            .args(["-euc", &write_config])
            .env("HOSTNAME", "n1")
            .env("OCTEZ_NODE", "http://octez-node:8732"));

        let config = Config::load(&file).unwrap();
        let ports = (config.signer.listen.port(), config.ops_listen.port());
        assert_eq!(ports, (6732, 7201));
    }

    // As shipped, the pod stops before it writes a configuration without `octez_node`.
    let init = &pod["initContainers"][0];
    assert_eq!(init["env"][0], json!({ "name": "OCTEZ_NODE", "value": "" }));
    let first_line = init["args"][0].as_str().unwrap().lines().next().unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-euc", first_line]).env("OCTEZ_NODE", "");
    assert!(!shell.output().unwrap().status.success());

    let text = fs::read_to_string(deploy.join("kubernetes.yaml")).unwrap();
    for port in text.split("port: ").skip(1) {
        let known = ["6732", "7101", "7201"];
        assert!(known.iter().any(|known| port.starts_with(known)), "{port}");
    }

    let image = fs::read_to_string(deploy.join("Containerfile")).unwrap();
    let user = &pod["securityContext"]["runAsUser"];
    assert!(image.contains(&format!("USER {user}:{user}\n")), "{user}");

    // The HAProxy service rewrites the addresses in deploy/haproxy.cfg.
    let script = services["haproxy"]["command"][2].as_str().unwrap();
    let sed = script.split(" /haproxy.cfg").next().unwrap();
    let haproxy = run(Command::new("sh")
        .args(["-c", &format!("{sed} haproxy.cfg")])
        .current_dir(&deploy));
    assert!(haproxy.contains("bind :6732\n"), "{haproxy}");
    for node in ["n1", "n2", "n3"] {
        let address = services[node]["networks"]["default"]["ipv4_address"].as_str();
        let server = format!("server {node} {}:6732 check port 7201\n", address.unwrap());
        assert!(haproxy.contains(&server), "{haproxy}");
    }

    let prometheus = compose["configs"]["prometheus"]["content"]
        .as_str()
        .unwrap();
    fs::write(dir.path().join("prometheus.yml"), prometheus).unwrap();
    fs::copy(
        deploy.join("quorate.rules.yaml"),
        dir.path().join("quorate.rules.yaml"),
    )
    .unwrap();
    run(test_kit::command("promtool")
        .args(["check", "config", "prometheus.yml"])
        .current_dir(&dir));

    let world = World::of(&[Curve::Ed25519]).await;
    for probe in ["readinessProbe", "livenessProbe"] {
        let probe = &pod["containers"][0][probe]["httpGet"];
        assert_eq!(probe["port"], 7201);

        let path = probe["path"].as_str().unwrap();
        let url = format!("{}{path}", world.node(1).ops_url());
        let client = node::http_client::builder().build().unwrap();
        let response = client.get(&url).send().await.unwrap();
        assert!(response.status().is_success(), "{url}");
    }
}
