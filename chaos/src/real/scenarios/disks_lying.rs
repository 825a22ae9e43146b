//! Disks whose fsync succeeds but stores nothing. Quorate survives one of them, but not two.

use std::sync::Arc;

use checker::history::Event;
use cli::dev::message::consensus;
use cli::dev::process::Waited;
use lossyfs::Survival;
use tezos::{Kind, Level, LevelRound, Round};

use crate::real::baker::{Baker, Decision};
use crate::real::config::Settings;
use crate::real::context::ScenarioContext;
use crate::real::error::ScenarioError;
use crate::real::machine::DiskKind;
use crate::real::scenario::{LIMIT, Need, Scenario};
use crate::real::test_keys::{CHAIN, FIRST_LEVEL, TestKey};
use crate::real::world::NODES;
use node::run::audit::monotonic_us;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "one lying disk",
        text: "The leader's disk stores nothing, and its power is cut. The other nodes have all that was signed, so they \
                keep signing, and nothing is signed twice.",
        needs: &[Need::Fuse],
        must_fail: false,
        limit: LIMIT,
        run: |context| Box::pin(one(context)),
    },
    Scenario {
        name: "two lying disks",
        text: "Two disks store nothing while the third node is down, and their power is cut. A majority has lost what was \
                signed, so the checker must find that a level and round is signed twice.",
        needs: &[Need::Fuse],
        must_fail: true,
        limit: LIMIT,
        run: |context| Box::pin(two(context)),
    },
];

/// The number of the baker for the watched message. The bakers of the load are 1 and 2.
const WATCHING_BAKER: u64 = 3;

/// The exit code of a node whose peers have seen newer data of it.
const REJECTED: i32 = 65;

async fn one(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    let watched = cluster(context).await?;
    let liar = context.world()?.leader().await?;
    let began_us = lie(context, &[liar])?;
    expect(&watched, 0, liar, Decision::Signed).await?;
    context.wait_for_signatures(4).await?;
    let proof = lies(context, &[liar])?;
    let fault = context.fault(began_us, "one lying disk", &[liar], &proof);
    let cut = context.cut_power("power cut of a lying disk", &[liar])?;
    context.wait_for_signatures(4).await?;
    // Its peers see it as another disk, because it has lost acknowledged writes.
    context.journal.record(Event::OtherDisk { node: liar });
    context.restore_power(cut, Survival::Drop)?;
    context.world()?.machine(liar)?.disk()?.lie(false);
    answers_or_is_rejected(context, liar).await?;
    expect(&watched, 1, liar, Decision::Refused).await?;
    context.wait_for_signatures(4).await?;
    context.fault_ended(fault);
    // An operator must replace it, because its peers remember that it had more.
    context.lost.insert(liar);
    Ok(())
}

/// Waits until a node answers, or stops because its peers have noticed the loss. Both are right, and
/// either may come first.
async fn answers_or_is_rejected(
    context: &mut ScenarioContext,
    node: u64,
) -> Result<(), ScenarioError> {
    let Waited::Exited(status) = context
        .world_mut()?
        .status_or_exit(node, |_status| true)
        .await?
    else {
        return Ok(());
    };
    match status.code() {
        Some(REJECTED) => Ok(()),
        code => Err(ScenarioError::step(format!("node {node} ended: {code:?}"))),
    }
}

async fn two(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    let watched = cluster(context).await?;
    let (leader, followers) = context.world()?.roles().await?;
    let liars = [leader, context.one_of(&followers)?];
    let honest: Vec<u64> = NODES.into_iter().filter(|id| !liars.contains(id)).collect();
    let began_us = lie(context, &liars)?;
    context.world_mut()?.kill(&honest)?;
    expect(&watched, 0, leader, Decision::Signed).await?;
    let proof = lies(context, &liars)?;
    let fault = context.fault(began_us, "two lying disks", &liars, &proof);
    let cut = context.cut_power("power cut of two lying disks", &liars)?;
    // So that the checker reports only the second signature, not the lost watermarks and votes.
    for node in liars {
        context.journal.record(Event::OtherDisk { node });
    }
    context.restore_power(cut, Survival::Drop)?;
    context.world_mut()?.ready(&liars).await?;
    expect(&watched, 1, leader, Decision::Signed).await?;
    for id in liars {
        context.world()?.machine(id)?.disk()?.lie(false);
    }
    context.fault_ended(fault);
    // It would reject the two others, because they lack what it has.
    context.lost.extend(honest);
    Ok(())
}

/// A message with a key that the load does not use, so that its level and round stays the last one.
struct Watched {
    key: TestKey,
    baker: Baker,
}

/// Creates a cluster whose load uses all keys but one.
async fn cluster(context: &mut ScenarioContext) -> Result<Watched, ScenarioError> {
    let keys = context.test_keys();
    let (spare, baked) = keys
        .split_last()
        .ok_or_else(|| ScenarioError::step("there is no key"))?;
    context.machines(DiskKind::Lossy, &Settings::default())?;
    let world = context.world_mut()?;
    world.init().await?;
    world.start(&NODES)?;
    world.bootstrap().await?;
    world.enroll(1, &keys).await?;
    world.ready(&NODES).await?;
    context.write_first_line(&keys);
    context.start_bakers(baked)?;
    context.wait_for_signatures(3).await?;
    Ok(Watched {
        key: spare.clone(),
        baker: Baker::new(
            WATCHING_BAKER,
            context.world()?,
            Arc::clone(&context.journal),
        )?,
    })
}

/// Requests one of two messages for the same level and round, first from `node`.
async fn expect(
    watched: &Watched,
    variant: u64,
    node: u64,
    expected: Decision,
) -> Result<(), ScenarioError> {
    let key = &watched.key.public_key;
    let level =
        Level::new(FIRST_LEVEL).ok_or_else(|| ScenarioError::step("the first level is invalid"))?;
    let level_round = LevelRound::new(level, Round::default());
    let message = consensus(key.curve(), Kind::Block, CHAIN, level_round, variant);
    let first = NODES.iter().position(|id| *id == node).unwrap_or_default();
    let decided = watched
        .baker
        .request_until_decided(first, key, &message)
        .await;
    if decided == expected {
        return Ok(());
    }
    Err(ScenarioError::step(format!(
        "the result of watched message {variant} was {decided:?}, not {expected:?}"
    )))
}

/// Makes these disks store nothing from now on.
fn lie(context: &ScenarioContext, nodes: &[u64]) -> Result<u64, ScenarioError> {
    let began_us = monotonic_us();
    for id in nodes {
        context.world()?.machine(*id)?.disk()?.lie(true);
    }
    Ok(began_us)
}

/// Returns the proof that they stored nothing.
fn lies(context: &ScenarioContext, nodes: &[u64]) -> Result<String, ScenarioError> {
    let mut proof = Vec::new();
    for id in nodes {
        let count = context.world()?.machine(*id)?.disk()?.stats().lies;
        if count == 0 {
            return Err(ScenarioError::no_effect(
                "lying disk",
                format!("node {id} asked for no fsync"),
            ));
        }
        proof.push(format!(
            "node {id}: {count} fsyncs succeeded but stored nothing"
        ));
    }
    Ok(proof.join("; "))
}
