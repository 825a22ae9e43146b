//! Checks the Docker Compose and Kubernetes files in `deploy/` without starting containers.
//! `make test-compose` runs the Compose file for real.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use node::config::Config;
use serde_json::{Value, json};
use tezos::Curve;

use crate::support::world::{World, directory};

/// Validates a manifest against the schemas, and prints its resources as JSON.
const VALIDATE_KUBERNETES: &str = "
import json, sys, kubernetes_validate, yaml
resources = list(yaml.safe_load_all(open(sys.argv[1])))
for resource in resources:
    kubernetes_validate.validate(resource, kubernetes_validate.latest_version(), strict=True)
print(json.dumps(resources))
";

/// Runs a command that must succeed, and returns its standard output.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the directory with a package, after installing it if this is the first run. `installer` gets
/// the directory as its last argument.
fn install(package: &str, mut installer: Command) -> PathBuf {
    let installed = Path::new(env!("CARGO_TARGET_TMPDIR")).join(package);
    if !installed.exists() {
        let new = installed.with_added_extension("new");
        test_kit::download(package, installer.arg(&new));
        fs::rename(new, &installed).unwrap();
    }
    installed
}

/// Returns `docker compose` if it is present, and otherwise conda-forge's build of it.
fn docker_compose() -> Command {
    const PACKAGE: &str = "docker-compose=5.5.1";

    let version = Command::new("docker").args(["compose", "version"]).output();
    if version.is_ok_and(|output| output.status.success()) {
        let mut docker = Command::new("docker");
        docker.arg("compose");
        return docker;
    }

    let mut micromamba = test_kit::command("micromamba");
    micromamba.args(["create", "--quiet", "--yes", "--override-channels"]);
    micromamba.args(["--channel", "conda-forge", PACKAGE, "--prefix"]);
    Command::new(install(PACKAGE, micromamba).join("bin/docker-compose"))
}

/// Compose checks a file as it reads it, and needs no engine for that.
fn load_compose(file: &Path) -> Value {
    let mut compose = docker_compose();
    compose.arg("--file").arg(file);
    serde_json::from_str(&run(compose.args(["config", "--format", "json"]))).unwrap()
}

fn load_kubernetes(file: &Path) -> Value {
    const PACKAGE: &str = "kubernetes-validate==1.37.0";

    let mut pip = test_kit::command("python3");
    pip.args([
        "-m",
        "pip",
        "install",
        "--quiet",
        "--upgrade",
        PACKAGE,
        "--target",
    ]);
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", install(PACKAGE, pip));
    serde_json::from_str(&run(python.args(["-c", VALIDATE_KUBERNETES]).arg(file))).unwrap()
}

#[tokio::test]
#[ignore = "needs promtool, python3, a validator from PyPI, and Docker Compose or micromamba"]
async fn the_container_files_are_valid_and_match_the_node() {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    let compose = load_compose(&deploy.join("compose.yaml"));
    let kubernetes = load_kubernetes(&deploy.join("kubernetes.yaml"));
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
