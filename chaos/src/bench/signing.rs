//! Measures signing latency and throughput for each keystore, signature mode and curve.

use futures_util::future::try_join_all;
use tezos::{Curve, PublicKeyHash};

use super::cluster::{Build, FILE, ONE_BAKER, SHARE, SOFT_HSM, Setup};
use super::connection::Signer;
use super::etcd::{Etcd, Member};
use super::load::{Client, Load};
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
/// The keystore column for etcd, whose puts are compared with tz1 signatures.
pub(super) const ETCD: &str = "etcd";

/// The measurements for one key in one signer.
pub(super) struct Row {
    /// The name of etcd, or of a build or signer that was given with `--compare` or `--against`.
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
    Etcd(&'a Etcd),
}

/// `etcd_version` is `None` if etcd isn't installed.
pub(super) async fn measure(args: &Args, etcd_version: Option<&str>) -> Result<Vec<Row>, Error> {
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

        // The external signer and etcd are measured only once, alongside the first cluster.
        let is_first = rows.is_empty();
        let mut peers = Vec::new();
        if is_first && let Some(signer) = &args.against {
            let row = Row::new(Some(signer.to_string()), OTHER, "", signer.key.curve())?;
            peers.push((row, Target::External(signer)));
        }
        let etcd;
        if is_first && let Some(version) = etcd_version {
            etcd = Etcd::start(args.ext4).await?;
            let row = Row::new(Some(version.to_owned()), ETCD, "", Curve::Ed25519)?;
            peers.push((row, Target::Etcd(&etcd)));
        }

        rows.extend(measure_keys(args, &builds, peers, signatures).await?);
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
    peers: Vec<(Row, Target<'_>)>,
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
    rows.extend(peers);

    for _ in 0..args.rounds {
        for (row, target) in &mut rows {
            row.lower_bound.measure(&dir)?;
            match *target {
                Target::Build(build, key) => row.measure_build(build, key).await?,
                Target::External(signer) => row.measure_signer(signer, None, &[]).await?,
                Target::Etcd(etcd) => row.measure_etcd(etcd).await?,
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
        self.measure_signer(&leader, Some(&follower), &processes)
            .await
    }

    async fn measure_signer(
        &mut self,
        leader: &Signer,
        follower: Option<&Signer>,
        processes: &[u32],
    ) -> Result<(), Error> {
        let connect = async |count| Ok(Vec::from_iter(leader.connections(count)));
        let to_follower = follower.map(|follower| follower.connection(0));
        self.measure_loads(connect, to_follower, processes).await
    }

    async fn measure_etcd(&mut self, etcd: &Etcd) -> Result<(), Error> {
        let members = etcd.leader_first().await?;
        let [leader, follower, ..] = members.as_slice() else {
            return Err("etcd has no follower".into());
        };
        let processes = members.iter().copied().map(Member::pid);
        let processes: Vec<_> = processes.collect::<Result<_, _>>()?;

        let connect = async |count| try_join_all((0..count).map(|_| leader.connect())).await;
        let to_follower = Some(follower.connect().await?);
        self.measure_loads(connect, to_follower, &processes).await
    }

    /// `connect` opens a number of connections to the leader.
    async fn measure_loads<C: Client>(
        &mut self,
        connect: impl AsyncFn(u8) -> Result<Vec<C>, Error>,
        to_follower: Option<C>,
        processes: &[u32],
    ) -> Result<(), Error> {
        let [direct, forwarded, few, many] = &mut self.loads;

        direct.measure(connect(1).await?, processes).await?;
        if let Some(client) = to_follower {
            forwarded.measure([client], processes).await?;
        }
        few.measure(connect(16).await?, processes).await?;
        many.measure(connect(64).await?, processes).await
    }
}
