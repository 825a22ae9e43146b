//! Disks that are slow, or answer nothing.

use std::time::Duration;

use cli::dev::deadline::wait_for;
use lossyfs::Slow;

use status::Code;

use crate::real::config::Settings;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::DiskKind;
use crate::real::scenario::{LIMIT, Need, Scenario};
use crate::real::world::{NODES, PATIENCE};
use node::run::audit::monotonic_us;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "slow disk on one node",
        text: "Every fsync takes 300 ms, first on the leader and then on a follower. The other two nodes keep signing.",
        needs: &[Need::Fuse],
        must_fail: false,
        limit: LIMIT,
        run: |context| Box::pin(on_one(context)),
    },
    Scenario {
        name: "slow disk on two nodes",
        text: "Every fsync of two nodes takes 25 ms, and some take 150 ms. Every majority contains a slow node, and the \
                cluster keeps signing more slowly.",
        needs: &[Need::Fuse],
        must_fail: false,
        limit: LIMIT,
        run: |context| Box::pin(on_two(context)),
    },
    Scenario {
        name: "frozen disk",
        text: "The disk of the leader answers nothing, and its audit file is on it. Then the same happens to a follower. The \
                other two nodes keep signing, and know that neither of them may fail.",
        needs: &[Need::Fuse],
        must_fail: false,
        limit: LIMIT,
        run: |context| Box::pin(frozen(context)),
    },
];

/// Signatures with every key while the disks are slow.
const MEANWHILE: usize = 6;

/// Three heartbeats, so that this disk cannot keep up.
const SICK: Slow = Slow::Fixed(Duration::from_millis(300));

/// A disk that other programs use too. Some of its fsyncs take longer than a heartbeat.
const BUSY: Slow = Slow::Stalls {
    usual: Duration::from_millis(25),
    rare: Duration::from_millis(150),
    per_mille: 50,
};

async fn on_one(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.cluster(DiskKind::Lossy).await?;
    let leader = context.world()?.leader().await?;
    slowed(context, "slow disk of the leader", &[leader], SICK).await?;
    let (_, followers) = context.world()?.roles().await?;
    let follower = context.one_of(&followers)?;
    slowed(context, "slow disk of a follower", &[follower], SICK).await
}

async fn on_two(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.cluster(DiskKind::Lossy).await?;
    let (leader, followers) = context.world()?.roles().await?;
    let nodes = [leader, context.one_of(&followers)?];
    slowed(context, "slow disks of two", &nodes, BUSY).await
}

async fn frozen(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.machines(DiskKind::Lossy, &Settings::default())?;
    context.world()?.init().await?;
    for machine in context.world()?.machines() {
        let (audit, on_disk) = (
            machine.audit(),
            machine.process().data_dir().join("audit.jsonl"),
        );
        std::os::unix::fs::symlink(on_disk, &audit).map_err(ScenarioError::file(&audit))?;
    }
    context.start_and_bootstrap().await?;
    for name in ["frozen disk of the leader", "frozen disk of a follower"] {
        let (leader, followers) = context.world()?.roles().await?;
        let node = if name.ends_with("leader") {
            leader
        } else {
            context.one_of(&followers)?
        };
        let (world, began_us) = (context.world()?, monotonic_us());
        let (disk, other) = (world.machine(node)?.disk()?, if node == 1 { 2 } else { 1 });
        disk.hang(LIMIT);
        let meanwhile = async {
            wait_for("the status to notice it", PATIENCE, || {
                says(context, other, node, 0)
            })
            .await?;
            context.wait_for_signatures(MEANWHILE).await
        };
        let meanwhile = meanwhile.await;
        disk.hang(Duration::ZERO);
        meanwhile?;
        let fault = context.fault(
            began_us,
            name,
            &[node],
            "it was not ready, and the status named it",
        );
        context.fault_ended(fault);
        for asked in NODES {
            wait_for("the node to count again", PATIENCE, || {
                says(context, asked, node, 1)
            })
            .await?;
        }
    }
    Ok(())
}

/// Checks how many nodes may fail, according to the node `asked`. With none, `node` must be alive, but not ready and no leader.
async fn says(
    context: &ScenarioContext,
    asked: u64,
    node: u64,
    may_fail: usize,
) -> Result<(), String> {
    let look = async {
        let world = context.world()?;
        let status = world.status(asked).await?;
        let is_named = status
            .problems()
            .iter()
            .any(|it| it.code == Code::DiskHangs && it.what.starts_with(&format!("n{node} ")));
        let health = (
            world.passes(node, "livez").await?,
            world.passes(node, "readyz").await?,
        );
        let is_out = is_named
            && health == (true, false)
            && status.leader.is_some_and(|leader| leader != node);
        match status.may_fail == Some(may_fail) && (may_fail > 0 || is_out) {
            true => Ok(()),
            false => Err(ScenarioError::step(format!(
                "alive and ready: {health:?}; {status:?}"
            ))),
        }
    };
    look.await.map_err(|error| error.to_string())
}

/// Waits for signatures while these disks are slow, and again after that.
async fn slowed(
    context: &ScenarioContext,
    name: &str,
    nodes: &[u64],
    slow: Slow,
) -> Result<(), ScenarioError> {
    let began_us = monotonic_us();
    let mut disks = Vec::new();
    for id in nodes {
        let disk = context.world()?.machine(*id)?.disk()?;
        disk.slow(slow);
        disks.push((id, disk.stats(), disk));
    }
    context.wait_for_signatures(MEANWHILE).await?;
    let mut proof = Vec::new();
    for (id, before, disk) in disks {
        disk.slow(Slow::Not);
        let after = disk.stats();
        let count = after.slowed.saturating_sub(before.slowed);
        let took = Duration::from_micros(after.slowed_us.saturating_sub(before.slowed_us));
        if count == 0 {
            return Err(ScenarioError::no_effect(
                name,
                format!("node {id} asked for no fsync"),
            ));
        }
        proof.push(format!(
            "node {id}: {count} fsyncs took {} ms longer",
            took.as_millis()
        ));
    }
    let fault = context.fault(began_us, name, nodes, &proof.join("; "));
    context.fault_ended(fault);
    context.wait_for_signatures(MEANWHILE).await
}
