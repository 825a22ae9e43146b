//! Scripted schedules in which a second cluster holds the key, or an outsider claims to.
//!
//! The seed selects the script, the type of key, the network conditions and the pauses. At every
//! level, the baker requests a different message from each cluster, so the checker detects a double
//! signature if both respond. Each script also specifies which cluster must be signing at the end.
//!
//! Only I1 applies, because these histories contain no log entries.

mod outsider;
mod site;

use std::sync::Arc;

use checker::history::Event;
use rules::command::{Edit, OperatorCommand};
use rules::state::Chains;
use tezos::Level;
use tokio::time::sleep;

use self::site::{
    Hosts, Site, back_up, commit, cut_power, restore, start, wait_until, wait_until_stopped,
};
use super::host::Host;
use super::network::{Filter, Machine};
use super::operator::history_key;
use super::plan::MAINNET;
use super::script::{ScriptResult, ensure};
use super::time::ms;
use super::world::World;

/// The number of scripts.
pub const COUNT: u64 = 14;
/// The scripts up to this one use a threshold key in every second cycle of [`COUNT`] seeds.
const LAST_THRESHOLD_SCRIPT: u64 = 4;

/// Runs the script that the seed selects.
pub(super) async fn run(world: &Arc<World>) {
    world.history.write(Event::Run {
        scenario: world.plan.description(),
        seed: Some(world.plan.seed),
        nodes: Vec::new(),
        keys: world.plan.keys.iter().filter_map(history_key).collect(),
    });

    if let Err(problem) = run_script(world).await {
        world.add_unexplained(problem);
    }
}

async fn run_script(world: &Arc<World>) -> ScriptResult {
    let script = world.plan.seed % COUNT;
    let cycle = world.plan.seed / COUNT;
    let is_threshold = script <= LAST_THRESHOLD_SCRIPT && cycle % 2 == 1;
    let site = &mut Site::new(world, is_threshold).ok_or("the plan has no key")?;

    match script {
        0 => outsider_lies(site).await,
        1 => recovered_twice(site).await,
        2 => lost_cluster_returns(site).await,
        3 => leader_restarts_after_a_recovery(site).await,
        4 => first_level_is_lowered(site).await,
        5 => outsider_claims_a_new_key(site).await,
        6 => removed_node_is_stolen(site).await,
        7 | 8 => first_node_is_restored(site, script == 8).await,
        9 | 10 => backup_has_one_voter(site, script == 10).await,
        11 => old_leader_signs_during_fencing(site).await,
        12 => stopped_node_is_restored(site).await,
        _ => member_misses_a_replacement(site).await,
    }
}

/// Forged announcements must not stop a key that is already signing.
async fn outsider_lies(site: &mut Site) -> ScriptResult {
    let hosts = site.signing_cluster(3).await?;
    let signed = site.bake_under_attack(&hosts, None, 8).await;
    ensure(
        signed == 8 && site.is_enabled(&hosts),
        "forged announcements stopped an active key",
    )
}

/// A key that hasn't signed yet must defer to an unproven claim, but not forever.
async fn outsider_claims_a_new_key(site: &mut Site) -> ScriptResult {
    let hosts = site.cluster(3).await?;
    let signed = site.bake_under_attack(&hosts, None, 20).await;
    ensure(signed <= 17, "a new key did not defer to a competing claim")?;
    ensure(
        signed >= 4,
        "forged announcements blocked a new key for too long",
    )
}

/// The node key of a removed member must give an attacker no power over the cluster.
async fn removed_node_is_stolen(site: &mut Site) -> ScriptResult {
    let mut hosts = site.signing_cluster(3).await?;
    let stolen = hosts.pop().ok_or("the cluster has no machines")?;
    hosts.extend(site.change_members(&hosts, 1, &[3]).await?);
    wait_until_stopped(&[Arc::clone(&stolen)]).await?;
    sleep(ms(3_000)).await;

    let signed = site.bake_under_attack(&hosts, Some(&stolen), 6).await;
    ensure(
        signed == 6,
        "announcements from a removed node stopped an active key",
    )
}

/// If two clusters are recovered from one backup, exactly one of them must end up signing.
async fn recovered_twice(site: &mut Site) -> ScriptResult {
    let old = site.signing_cluster(3).await?;
    let mut backup = back_up(&old)?;
    cut_power(&old);
    let earlier = site.recover(backup.clone(), 3, 5).await?;

    // Only the later cluster knows about the other, because its backup lists those addresses.
    for (voter, host) in backup.voters.values_mut().zip(&earlier) {
        voter.address = host.address();
    }
    let margin = *site.rng.choose(&[4, 5, 6]).unwrap_or(&5);
    let later = site.recover(backup, 3, margin).await?;

    site.bake([&earlier, &later], 24).await;
    if site.is_enabled(&earlier) {
        site.ensure_sole_signer(&earlier, &later).await
    } else {
        site.ensure_sole_signer(&later, &earlier).await
    }
}

/// A cluster that regains power after its key was recovered elsewhere must never sign again.
async fn lost_cluster_returns(site: &mut Site) -> ScriptResult {
    let [old, new] = site.recovered_cluster().await?;
    site.bake([&new], 8).await;
    sleep(ms(1_500)).await;

    for host in &old {
        start(host);
        site.pause().await;
    }
    let [_, by_old] = site.bake([&new, &old], 12).await;
    ensure(by_old == 0, "the lost cluster signed after the recovery")?;

    // A threshold key can't sign a fencing order, so the old nodes disable it instead of exiting.
    if site.plan.is_threshold {
        wait_until("the outdated nodes disable the key", || {
            !site.is_enabled(&old)
        })
        .await?;
    } else {
        wait_until_stopped(&old).await?;
    }
    sleep(ms(5_000)).await;
    site.ensure_sole_signer(&new, &old).await
}

/// A graceful restart must lose no request, even though the old cluster is still unreachable.
async fn leader_restarts_after_a_recovery(site: &mut Site) -> ScriptResult {
    let [_, mut new] = site.recovered_cluster().await?;
    site.bake([&new], 6).await;
    let leader = new
        .iter()
        .position(|host| host.is_leader())
        .ok_or("no leader")?;
    let leader = new.swap_remove(leader);

    let asking = async {
        let mut is_signed = true;
        for _ in 0..25 {
            site.level = site.level.saturating_add(1);
            is_signed &= site.attest(&new, site.level, 1).await;
            sleep(ms(100)).await;
        }
        is_signed
    };
    let (_, is_signed) = tokio::join!(leader.drain(), asking);
    ensure(is_signed, "a request failed during a graceful restart")
}

/// Lowering the first level after a recovery must not reopen levels that the old cluster signed.
async fn first_level_is_lowered(site: &mut Site) -> ScriptResult {
    let [_, new] = site.recovered_cluster().await?;

    let first_level = Level::new(site.plan.start_level).ok_or("the level is out of range")?;
    let edit = Edit {
        chains: Some(Chains::Listed([(MAINNET, first_level)].into())),
        ..Edit::default()
    };
    let command = OperatorCommand::Edit {
        key: site.key,
        generation: 1,
        edit: Box::new(edit),
    };
    commit(&new, command).await.ok();

    site.bake([&new], 6).await;
    site.ensure_sole_signer(&new, &[]).await
}

/// A disk from when the cluster had one node is a quorum by itself, but must not sign if restored.
async fn first_node_is_restored(site: &mut Site, is_replaced: bool) -> ScriptResult {
    let alone = site.signing_cluster(1).await?;
    let host = first(&alone)?;
    let image = host.disk.image();

    let mut others = site.change_members(&alone, 2, &[]).await?;
    if is_replaced {
        others.extend(site.change_members(&others, 1, &[1]).await?);
        wait_until_stopped(&alone).await?;
    }
    site.ensure_sole_signer(&others, &[]).await?;
    site.pause().await;

    restore(&host, image).await;
    let [by_restored] = site.bake([&alone], 20).await;
    ensure(by_restored == 0, "a node signed from a restored disk")?;
    wait_until("the outdated nodes disable the key", || {
        !site.is_enabled(&alone)
    })
    .await?;
    sleep(ms(5_000)).await;
    site.ensure_sole_signer(&others, &alone).await
}

/// Two nodes that joined after the backup must be fenced too. They can be reached either only
/// through the first node or only by the new cluster.
async fn backup_has_one_voter(site: &mut Site, through_first: bool) -> ScriptResult {
    let alone = site.signing_cluster(1).await?;
    let backup = back_up(&alone)?;
    let others = site.change_members(&alone, 2, &[]).await?;
    sleep(ms(1_000)).await;

    let old = [alone.as_slice(), &others].concat();
    cut_power(&old);
    let new = site.recover(backup, 1, 0).await?;
    site.ensure_sole_signer(&new, &[]).await?;

    site.partition(if through_first { &new } else { &alone }, &others);
    old.iter().for_each(start);
    let [_, by_old] = site.bake([&new, &others], 20).await;
    ensure(by_old == 0, "old nodes that joined after the backup signed")?;

    wait_until_stopped(&old).await?;
    wait_until("every old node is known to be fenced", || {
        new.iter()
            .filter_map(|host| host.cluster())
            .all(|node| node.old_nodes().is_empty())
    })
    .await?;
    site.ensure_sole_signer(&new, &old).await
}

/// The key is recovered while the old cluster is still running behind a partition. The fencing
/// order then reaches only its followers, so its leader signs until the last moment. The new
/// cluster must refuse those levels.
async fn old_leader_signs_during_fencing(site: &mut Site) -> ScriptResult {
    let old = site.signing_cluster(3).await?;
    let (leader, followers): (Vec<_>, Vec<_>) =
        old.iter().cloned().partition(|host| host.is_leader());

    let world = Arc::clone(&site.world);
    let new_machine = Machine(4);
    for host in &old {
        world.network.cut(new_machine, host.machine);
    }
    let new = site.recover(back_up(&old)?, 1, 0).await?;

    world.network.heal();
    site.partition(&new, &leader);
    for host in &followers {
        let leader = first(&leader)?.machine;
        let filter = Some(Filter::Announcements);
        world.network.set_filter(host.machine, leader, filter);
        world.network.set_filter(leader, host.machine, filter);
    }

    for _ in 0..400 {
        site.level = site.level.saturating_add(1);
        let is_signed = site.attest(&leader, site.level, 1).await;
        if !is_signed {
            break;
        }
        sleep(ms(10)).await;
    }
    wait_until_stopped(&followers).await?;

    for level in site.level.saturating_sub(3)..site.level {
        site.attest(&new, level, 2).await;
    }
    site.ensure_sole_signer(&new, &[]).await
}

/// A fenced node must be fenced again if it is restored from before its first signature.
async fn stopped_node_is_restored(site: &mut Site) -> ScriptResult {
    let old = site.cluster(1).await?;
    let host = first(&old)?;
    let backup = back_up(&old)?;
    let image = host.disk.image();
    site.ensure_sole_signer(&old, &[]).await?;

    cut_power(&old);
    let new = site.recover(backup, 1, 0).await?;
    start(&host);
    wait_until_stopped(&old).await?;
    site.ensure_sole_signer(&new, &old).await?;
    site.pause().await;

    restore(&host, image).await;
    let [by_restored] = site.bake([&old], 20).await;
    ensure(by_restored == 0, "a node signed from a restored disk")?;
    wait_until_stopped(&old).await?;
    site.ensure_sole_signer(&new, &old).await
}

/// A member that was down during a membership change returns with old watermarks and meets nodes
/// that it doesn't know. Neither side may mistake the other for a competing cluster.
async fn member_misses_a_replacement(site: &mut Site) -> ScriptResult {
    let hosts = site.signing_cluster(3).await?;
    let follower = hosts
        .iter()
        .rfind(|host| !host.is_leader())
        .map(|host| host.machine);
    let (absent, others): (Vec<_>, Vec<_>) = hosts
        .iter()
        .cloned()
        .partition(|host| Some(host.machine) == follower);

    cut_power(&absent);
    sleep(ms(3_000)).await;
    let new = site.start_member_change(&others, 2, &[]).await?;
    site.bake([&others], 6).await;

    absent.iter().for_each(start);
    let [signed] = site.bake([&others], 12).await;
    let members = [hosts, new].concat();
    ensure(
        signed == 12 && site.is_enabled(&members),
        "a member was mistaken for a competing cluster",
    )?;
    wait_until("no node reports a competing cluster", || {
        members
            .iter()
            .filter_map(|host| host.cluster())
            .all(|node| node.rivals().is_empty())
    })
    .await
}

fn first(hosts: &Hosts) -> Result<Arc<Host>, String> {
    hosts
        .first()
        .cloned()
        .ok_or_else(|| "the cluster has no machines".to_owned())
}
