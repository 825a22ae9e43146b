//! Tests loading and renewing the signer API's HTTPS certificate.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use cli::dev::process::NodeProcess;
use client::{Client, Options};
use rustix::process::Signal;
use tempfile::TempDir;
use test_kit::wait_for;

use crate::support::certificate::{DAY, TestCertificate, issue_certificate};
use crate::support::new_node::configure;
use crate::support::raw;
use crate::support::world::{PATIENCE, directory, quorate};

/// Writes `text` to a new file and atomically points the link at it, as certbot does.
fn replace_symlink(dir: &Path, name: &str, text: &str) {
    let number = fs::read_dir(dir).unwrap().count();
    let target = dir.join(format!("{name}.{number}"));
    raft_store::disk::write_atomically(&target, &[text.as_bytes()]).unwrap();

    let new = dir.join("new");
    symlink(target, &new).unwrap();
    #[expect(clippy::disallowed_methods, reason = "this is a link")]
    fs::rename(new, dir.join(name)).unwrap();
}

/// Sends a request like a client that trusts only `issued`.
async fn connect_trusting(node: &NodeProcess, issued: &TestCertificate) -> Result<(), String> {
    let url = format!("https://localhost:{}", node.ports().signer).parse()?;
    let options = Options {
        trusted_certificates: Some(issued.pem.clone().into()),
        ..Options::default()
    };
    let response = Client::new(vec![url], options)?.authorized_keys().await;
    response.map(drop).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_renewed_certificate_needs_no_restart() {
    let dir = directory();
    let password = dir.path().join("password");
    raft_store::disk::write_atomically(&password, &[b"a password"]).unwrap();

    let mut node = configure(1, dir.path());
    let settings = "\n[signer.tls]\ncertificate = \"fullchain.pem\"\nkey = \"privkey.pem\"\n";
    let text = fs::read_to_string(node.config()).unwrap() + settings;
    raft_store::disk::write_atomically(&node.config(), &[text.as_bytes()]).unwrap();

    let old = issue_certificate(90 * DAY);
    let new = issue_certificate(10 * DAY);
    replace_symlink(&node.dir, "fullchain.pem", &old.pem);
    replace_symlink(&node.dir, "privkey.pem", &old.key);
    let member = node.run(&["init"]).await.unwrap();
    node.start().unwrap();

    let wait_for_output = async |what: &str, command: &[&str], text: &str| {
        let run = async || {
            let output = node.run(command).await.map_err(|error| error.to_string())?;
            if output.contains(text) {
                Ok(())
            } else {
                Err(output)
            }
        };
        wait_for(what, PATIENCE, run).await.unwrap();
    };
    let bootstrap = ["cluster", "bootstrap", "--single", &member];
    wait_for_output("the node to start", &bootstrap, "").await;

    let wait_for_certificate = async |issued: &TestCertificate| {
        let connects = wait_for("the certificate", PATIENCE, || {
            connect_trusting(&node, issued)
        });
        connects.await.unwrap();
    };
    wait_for_certificate(&old).await;

    // Halfway through the renewal, the new certificate doesn't match the old key.
    replace_symlink(&node.dir, "fullchain.pem", &new.pem);
    node.signal(Signal::HUP).unwrap();
    let status = ["cluster", "status"];
    wait_for_output(
        "a warning",
        &status,
        "the old HTTPS certificate stays in use",
    )
    .await;
    wait_for_certificate(&old).await;

    // The node must notice the new key without a signal.
    replace_symlink(&node.dir, "privkey.pem", &new.key);
    wait_for_certificate(&new).await;
    wait_for_output("the expiry warning", &status, "expires in 10 days").await;

    let metrics = raw::exchange(node.ports().ops, &raw::get("/metrics"))
        .await
        .body;
    let name = "\nquorate_https_certificate_seconds_left ";
    let left = metrics.split(name).nth(1).unwrap().lines().next().unwrap();
    let left = Duration::from_secs(left.parse().unwrap());
    assert!(left < 10 * DAY && left > 9 * DAY, "{left:?}");
}

struct StoppedHttpsNode {
    dir: TempDir,
    node: NodeProcess,
}

impl StoppedHttpsNode {
    fn new(certificate: &str) -> Self {
        let dir = directory();
        let node = configure(1, dir.path());
        let settings = "\n[signer.tls]\ncertificate = \"tls.pem\"\nkey = \"tls.key\"\n";
        let text = fs::read_to_string(node.config()).unwrap() + settings;
        raft_store::disk::write_atomically(&node.config(), &[text.as_bytes()]).unwrap();

        let path = node.dir.join("tls.pem");
        raft_store::disk::write_atomically(&path, &[certificate.as_bytes()]).unwrap();
        Self { dir, node }
    }

    /// Runs `config check` with this private key, and returns the exit code and stderr.
    fn check(&self, key: &[u8]) -> (Option<i32>, String) {
        assert!(self.dir.path().exists());
        let path = self.node.dir.join("tls.key");
        raft_store::disk::write_atomically(&path, &[key]).unwrap();

        let output = std::process::Command::new(quorate())
            .args(["config", "check", "--config"])
            .arg(self.node.config())
            .output()
            .unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        (output.status.code(), error)
    }
}

#[tokio::test]
async fn encrypted_https_key_is_rejected_with_advice() {
    let node = StoppedHttpsNode::new(&issue_certificate(90 * DAY).pem);

    for start in [
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\n",
        "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,9F\n\n",
    ] {
        let key = format!("{start}MIHsMFcGCSqGSIb3DQEFDTBK\n-----END EC PRIVATE KEY-----\n");
        let (code, error) = node.check(key.as_bytes());

        assert_eq!(code, Some(64));
        assert!(
            error.contains("is encrypted") && error.contains("openssl pkey"),
            "{error}"
        );
    }
}

/// Keys often lose their line breaks in an environment variable, a YAML file or a console.
#[tokio::test]
async fn mangled_https_key_is_parsed_or_rejected_without_leaking_r32() {
    let issued = issue_certificate(90 * DAY);
    let node = StoppedHttpsNode::new(&issued.pem);
    let key = issued.key.trim();

    let utf16 = key.encode_utf16().flat_map(u16::to_le_bytes);
    for saved in [
        key.replace('\n', "").into_bytes(),
        key.replace('\n', " ").into_bytes(),
        key.replace('\n', "\\n").into_bytes(),
        key.replace('\n', "\r\n").into_bytes(),
        format!("# ------- our key\n{key}").into_bytes(),
        key.replace('\n', "\\r\\n").into_bytes(),
        format!("\u{feff}{key}").into_bytes(),
        [0xff, 0xfe].into_iter().chain(utf16).collect(),
    ] {
        assert_eq!(node.check(&saved), (Some(0), String::new()));
    }

    let middle = key.len() / 2;
    for damaged in [
        &key[..middle],
        &key[middle..],
        &key.replace("-----BEGIN", "-----BEGN"),
        &key.replace("-----BEGIN PRIVATE KEY-----", ""),
        &key.replace('M', "*"),
        "",
    ] {
        let (code, error) = node.check(damaged.as_bytes());
        assert_eq!(code, Some(64), "{damaged}");
        assert!(error.contains("tls.key") && error.len() < 400, "{error}");

        let body = key.lines().nth(1).unwrap().as_bytes();
        for secret in body.chunks(8) {
            let text = std::str::from_utf8(secret).unwrap();
            assert!(!error.contains(text), "{error}");
            assert!(!error.contains(&format!("{secret:?}")[1..20]), "{error}");
        }
    }
}
