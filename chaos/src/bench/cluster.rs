//! Starts the clusters to benchmark, and sets up their keys.

use std::fs;
use std::path::Path;

use cli::dev::cluster::Cluster;
use cli::dev::config::Plan;
use rules::NodeId;
use tezos::{Curve, PublicKey, SecretKey};

use super::connection::{AUTHORIZED_KEYS, Signer};
use super::disks::Disks;
use super::load::Load;
use super::{Args, Error};
use crate::real::test_keys::TestKey;

// The values of the table's keystore column.
pub(super) const FILE: &str = "file";
pub(super) const SOFT_HSM: &str = "SoftHSM";
/// A threshold key.
pub(super) const SHARE: &str = "share";
/// A key file with request authentication.
pub(super) const ONE_BAKER: &str = "1 baker";
const TWO_BAKERS: &str = "2 bakers";

const SHARE_SETTINGS: &str =
    "signer.bakers = [\"edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav\"]";

/// How a cluster's keys are configured.
#[derive(Clone, Copy)]
pub(super) struct Setup {
    pub(super) keystore: &'static str,
    /// The signature mode.
    pub(super) signatures: &'static str,
    pub(super) curves: &'static [Curve],
}

/// Three running nodes of one build.
pub(super) struct Build {
    /// The build's path, if it was given with `--compare`.
    pub(super) other: Option<String>,
    pub(super) keystore: &'static str,
    /// The number of bakers that authenticate their requests.
    pub(super) bakers: usize,
    pub(super) cluster: Cluster,
    pub(super) keys: Vec<PublicKey>,
    /// Declared after `cluster`, so that the nodes stop before their disks are removed.
    pub(super) disks: Disks,
}

impl Build {
    /// Starts the clusters that are measured side by side for one setup.
    pub(super) async fn start_all(args: &Args, setup: Setup) -> Result<Vec<Self>, Error> {
        let program = args.program()?;
        let mut builds = vec![Self::start(args, &program, None, setup).await?];

        if setup.keystore == ONE_BAKER {
            let two_bakers = Setup {
                keystore: TWO_BAKERS,
                ..setup
            };
            builds.push(Self::start(args, &program, None, two_bakers).await?);
        }

        for path in &args.compare {
            let name = path.display().to_string();
            builds.push(Self::start(args, path, Some(name), setup).await?);
        }
        Ok(builds)
    }

    async fn start(
        args: &Args,
        program: &Path,
        other: Option<String>,
        setup: Setup,
    ) -> Result<Self, Error> {
        let keystore = setup.keystore;
        let disks = Disks::create(args.ext4)?;
        let plan = Plan {
            dir: disks.path().to_owned(),
            program: program
                .canonicalize()
                .map_err(|error| format!("{}: {error}", program.display()))?,
            signer_port: 0,
            curves: setup.curves.to_vec(),
            signatures: Some(setup.signatures),
            role: None,
            tokens: match keystore {
                SOFT_HSM => vec![1, 2, 3],
                _ => Vec::new(),
            },
            settings: match keystore {
                SHARE => SHARE_SETTINGS,
                _ => "times.drain_wait_ms = 1",
            },
        };
        let mut cluster = Cluster::create(&plan).await?;
        cluster.start().await?;

        let mut keys = cluster.keys().to_vec();
        if keystore == SHARE {
            let password = fs::read_to_string(disks.path().join("password"))?;
            let key = TestKey::threshold("consensus", password.trim())?;
            keys.push(add_key(&cluster, key).await?);
        } else {
            prefill(&cluster, args).await?;
        }

        let bakers = match keystore {
            ONE_BAKER | SHARE => 1,
            TWO_BAKERS => 2,
            _ => 0,
        };
        // A threshold key's baker is already authorized in the settings.
        if bakers > 0 && keystore != SHARE {
            authorize_bakers(&cluster, bakers).await?;
        }

        Ok(Self {
            other,
            keystore,
            bakers,
            cluster,
            keys,
            disks,
        })
    }
}

/// Starts a cluster with the default settings.
pub(super) async fn start_without_keys(program: &Path, disks: &Disks) -> Result<Cluster, Error> {
    let plan = Plan {
        dir: disks.path().to_owned(),
        program: program
            .canonicalize()
            .map_err(|error| format!("{}: {error}", program.display()))?,
        signer_port: 0,
        curves: Vec::new(),
        signatures: None,
        role: None,
        tokens: Vec::new(),
        settings: "",
    };
    let mut cluster = Cluster::create(&plan).await?;
    cluster.start().await?;
    Ok(cluster)
}

/// Gives each node its key file or share, and enrolls the key with the default policy.
pub(super) async fn add_key(cluster: &Cluster, key: TestKey) -> Result<PublicKey, Error> {
    for node in cluster.nodes() {
        key.write(node.id(), &node.data_dir().join("keys"))?;
        node.run(&["key", "reload"]).await?;
    }

    let text = key.public_key.to_string();
    let node = cluster.nodes().first().ok_or("there is no node")?;
    node.run(&["key", "enroll", &text, "--any-chain-from", "0", "--yes"])
        .await?;
    Ok(key.public_key)
}

async fn authorize_bakers(cluster: &Cluster, count: usize) -> Result<(), Error> {
    let key = cluster.keys().first().ok_or("there is no key")?;
    let hash = key.hash().to_string();
    let bakers: Vec<String> = AUTHORIZED_KEYS
        .iter()
        .take(count)
        .map(|baker| baker.public_key().to_string())
        .collect();

    let mut arguments = vec!["key", "edit", hash.as_str(), "--yes"];
    for baker in &bakers {
        arguments.extend(["--authorized-key", baker.as_str()]);
    }

    let node = cluster.nodes().first().ok_or("there is no node")?;
    node.run(&arguments).await?;
    Ok(())
}

/// Adds the keys and log entries that `--keys` and `--entries` ask for.
async fn prefill(cluster: &Cluster, args: &Args) -> Result<(), Error> {
    let leader = cluster.leader().await?;
    let node = cluster
        .nodes()
        .iter()
        .find(|node| node.id() == leader)
        .ok_or("there is no leader")?;

    for _ in 0..args.keys {
        let key = SecretKey::generate(Curve::Ed25519)?
            .public_key()
            .to_string();
        let enroll = ["key", "enroll", &key, "--any-chain-from", "1", "--yes"];
        node.run(&enroll).await?;
    }

    let key = cluster.keys().first().ok_or("there is no key")?;
    loop {
        let status = cluster.status(leader).await?;
        let own = status
            .facts
            .nodes
            .iter()
            .find(|node| node.id == NodeId(leader));
        let applied = own.and_then(|own| own.applied).unwrap_or_default();
        if applied >= args.entries {
            return Ok(());
        }

        let signer = Signer::of(cluster, leader, key.hash())?;
        Load::default().measure(signer.connections(64), &[]).await?;
    }
}
