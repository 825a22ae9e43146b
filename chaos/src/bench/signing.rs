//! Measures signing latency and throughput for each keystore, signature mode and curve.

use tezos::{Curve, PublicKeyHash};

use super::cluster::{Build, FILE, ONE_BAKER, SHARE, SOFT_HSM, Setup};
use super::connection::Signer;
use super::load::Load;
use super::lower_bound::LowerBound;
use super::{Args, Error};
use crate::screen;

/// The keystore and signature mode of each cluster to measure.
const CLUSTERS: [(&str, &str); 6] = [
    (FILE, "auto"),
    (FILE, "deterministic"),
    (FILE, "recorded"),
    (ONE_BAKER, "deterministic"),
    (SHARE, "deterministic"),
    (SOFT_HSM, "recorded"),
];

/// The keystore column for the signer that was given with `--against`.
pub(super) const OTHER: &str = "other";

/// The measurements for one key in one signer.
pub(super) struct Row {
    /// The build or signer, if it was given with `--compare` or `--against`.
    pub(super) other: Option<String>,
    pub(super) keystore: &'static str,
    pub(super) signatures: &'static str,
    pub(super) curve: Curve,
    pub(super) lower_bound: LowerBound,
    /// Sequential requests to the leader and to a follower, then 16 and 64 connections to the
    /// leader.
    pub(super) loads: [Load; 4],
}

/// Where a row's requests go.
#[derive(Clone, Copy)]
enum Target<'a> {
    Build(&'a Build, PublicKeyHash),
    External(&'a Signer),
}

pub(super) async fn measure(args: &Args) -> Result<Vec<Row>, Error> {
    let mut rows = Vec::new();
    for (keystore, signatures) in CLUSTERS {
        if args.quick && !matches!(keystore, FILE | ONE_BAKER) {
            continue;
        }
        screen::note(&format!(
            "measuring {signatures} signatures, keystore: {keystore}"
        ));

        let setup = Setup {
            keystore,
            signatures,
            curves: curves(keystore, args.quick),
        };
        let builds = match Build::start_all(args, setup).await {
            Ok(builds) => builds,
            Err(error) if keystore == SOFT_HSM => {
                screen::note(&format!("skipped: {error}"));
                continue;
            }
            Err(error) => return Err(error),
        };

        // The external signer is measured only once, alongside the first cluster.
        let against = if rows.is_empty() {
            args.against.as_ref()
        } else {
            None
        };
        rows.extend(measure_keys(args, &builds, against, signatures).await?);
    }
    Ok(rows)
}

fn curves(keystore: &str, is_quick: bool) -> &'static [Curve] {
    if keystore == SHARE {
        // The threshold key is added after the cluster has started.
        return &[];
    }
    if is_quick || keystore == ONE_BAKER {
        return &[Curve::Ed25519];
    }
    Curve::ALL
}

async fn measure_keys(
    args: &Args,
    builds: &[Build],
    against: Option<&Signer>,
    signatures: &'static str,
) -> Result<Vec<Row>, Error> {
    let dir = builds.first().ok_or("there is no build")?.disks.node_dir(1);

    let mut rows = Vec::new();
    for build in builds {
        for key in &build.keys {
            let row = Row::new(build.other.clone(), build.keystore, signatures, key.curve())?;
            rows.push((row, Target::Build(build, key.hash())));
        }
    }
    if let Some(signer) = against {
        let row = Row::new(Some(signer.to_string()), OTHER, "", signer.key.curve())?;
        rows.push((row, Target::External(signer)));
    }

    for _ in 0..args.rounds {
        for (row, target) in &mut rows {
            row.lower_bound.measure(&dir)?;
            match *target {
                Target::Build(build, key) => row.measure_build(build, key).await?,
                Target::External(signer) => row.measure_loads(signer, None, &[]).await?,
            }
        }
        // Alternate the order, so that no signer is always measured after the same one.
        rows.reverse();
    }

    let mut rows: Vec<Row> = rows.into_iter().map(|(row, _)| row).collect();
    rows.sort_by_key(|row| (row.curve, row.keystore, row.other.clone()));
    Ok(rows)
}

impl Row {
    fn new(
        other: Option<String>,
        keystore: &'static str,
        signatures: &'static str,
        curve: Curve,
    ) -> Result<Self, Error> {
        Ok(Self {
            other,
            keystore,
            signatures,
            curve,
            lower_bound: LowerBound::new(curve)?,
            loads: Default::default(),
        })
    }

    async fn measure_build(&mut self, build: &Build, key: PublicKeyHash) -> Result<(), Error> {
        let cluster = &build.cluster;
        let leader = cluster.leader().await?;
        let follower = if leader == 1 { 2 } else { 1 };

        let mut nodes: Vec<_> = cluster.nodes().iter().collect();
        nodes.sort_by_key(|node| node.id() != leader);
        let processes: Vec<u32> = nodes.iter().filter_map(|node| node.pid()).collect();

        let leader = Signer::of(cluster, leader, key)?.with_bakers(build.bakers);
        let follower = Signer::of(cluster, follower, key)?.with_bakers(build.bakers);
        self.measure_loads(&leader, Some(&follower), &processes)
            .await
    }

    async fn measure_loads(
        &mut self,
        leader: &Signer,
        follower: Option<&Signer>,
        processes: &[u32],
    ) -> Result<(), Error> {
        let [direct, forwarded, few, many] = &mut self.loads;

        direct.measure(leader, 1, processes).await?;
        if let Some(follower) = follower {
            forwarded.measure(follower, 1, processes).await?;
        }
        few.measure(leader, 16, processes).await?;
        many.measure(leader, 64, processes).await
    }
}
