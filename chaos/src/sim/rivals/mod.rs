//! Stories in which a second cluster has the key, or a stranger says so. The seed chooses the story, the kind of the key,
//! the network and the pauses.
//!
//! The baker asks each side for another message at every level. The checker looks for two signatures, and each story
//! says which side must sign in the end.

mod site;
mod stranger;

use std::sync::Arc;

use checker::history::Event;
use rules::command::{Edit, OperatorCommand};
use rules::state::Chains;
use tezos::Level;
use tokio::time::sleep;

use self::site::{
    Hosts, Site, back_up, commit, cut_power, node, restore, start, wait_until, wait_until_stopped,
};
use super::dice::{Dice, RngStream};
use super::drills::{ScriptResult, ensure, ms};
use super::host::Host;
use super::keys::pair;
use super::network::Filter;
use super::operator::history_key;
use super::plan::MAINNET;
use super::world::World;

/// The number of stories. In every second round of them, those up to `SHARED` have a shared key.
pub const COUNT: u64 = 14;
const SHARED: u64 = 4;

/// Tells the story of the seed.
pub(super) async fn run(world: &Arc<World>) {
    let (seed, keys) = (world.plan.seed, &world.plan.keys);
    world.history.write(Event::Run {
        scenario: world.plan.description(),
        seed: Some(seed),
        nodes: Vec::new(),
        keys: keys.iter().filter_map(history_key).collect(),
    });
    let is_threshold = seed % COUNT <= SHARED && seed / COUNT % 2 == 1;
    let site = keys
        .iter()
        .find(|key| key.is_threshold == is_threshold)
        .and_then(|plan| {
            Some(Site {
                world: Arc::clone(world),
                dice: Dice::new(seed, RngStream::Operator, 4),
                key: pair(plan.curve, plan.set)?.public().hash(),
                level: plan.start_level,
                plan: plan.clone(),
            })
        });
    let ended = match site {
        Some(mut site) => site.tell(seed % COUNT).await,
        None => Err("there is no key".to_owned()),
    };
    if let Err(text) = ended {
        world.add_unexplained(text);
    }
}

fn first(hosts: &Hosts) -> Result<Arc<Host>, String> {
    hosts
        .first()
        .cloned()
        .ok_or_else(|| "no machine".to_owned())
}

impl Site {
    async fn tell(&mut self, story: u64) -> ScriptResult {
        match story {
            0 => self.stranger_lies().await,
            1 => self.recovered_twice().await,
            2 => self.lost_cluster_returns().await,
            3 => self.leader_restarts_after_a_recovery().await,
            4 => self.first_level_is_lowered().await,
            5 => self.stranger_claims_a_new_key().await,
            6 => self.removed_node_is_stolen().await,
            7 | 8 => self.first_node_is_restored(story == 8).await,
            9 | 10 => self.backup_has_one_voter(story == 10).await,
            11 => self.old_leader_signs_during_fencing().await,
            12 => self.stopped_node_is_restored().await,
            _ => self.member_misses_a_replacement().await,
        }
    }

    async fn pause(&mut self) {
        sleep(self.dice.millis(0, 2_000)).await;
    }

    /// Creates a cluster that has signed.
    async fn signing_cluster(&mut self, size: usize) -> Result<Vec<Arc<Host>>, String> {
        let hosts = self.cluster(size).await?;
        self.ensure_sole_signer(&hosts, &[]).await?;
        sleep(ms(2_000)).await;
        Ok(hosts)
    }

    /// Creates a cluster that signs, makes a backup, signs more, and loses its power. Returns it, and the new one.
    async fn recovered_cluster(&mut self) -> Result<[Vec<Arc<Host>>; 2], String> {
        let old = self.signing_cluster(3).await?;
        let backup = back_up(&old)?;
        self.ensure_sole_signer(&old, &[]).await?;
        cut_power(&old);
        Ok([old, self.recover(backup, 3, 5).await?])
    }

    /// Bakes beside a stranger, and returns the number of signed levels.
    async fn bake_under_attack(
        &mut self,
        hosts: &Hosts,
        stolen: Option<&Host>,
        levels: u32,
    ) -> u32 {
        let (world, stolen) = (
            Arc::clone(&self.world),
            stolen.map(|it| it.key.fingerprint()),
        );
        let baking = async {
            sleep(ms(1_000)).await;
            self.bake([hosts], levels).await
        };
        tokio::select! {
            [signed] = baking => signed,
            () = stranger::send_forgeries(&world, hosts, stolen) => 0,
        }
    }

    async fn stranger_lies(&mut self) -> ScriptResult {
        let hosts = self.signing_cluster(3).await?;
        let signed = self.bake_under_attack(&hosts, None, 8).await;
        ensure(
            signed == 8 && self.is_enabled(&hosts),
            "a stranger has stopped a key that signs",
        )
    }

    async fn stranger_claims_a_new_key(&mut self) -> ScriptResult {
        let hosts = self.cluster(3).await?;
        let signed = self.bake_under_attack(&hosts, None, 20).await;
        ensure(signed <= 17, "a new key has not given way")?;
        ensure(signed >= 4, "a stranger keeps a new key from signing")
    }

    async fn removed_node_is_stolen(&mut self) -> ScriptResult {
        let mut hosts = self.signing_cluster(3).await?;
        let stolen = hosts.pop().ok_or("no machine")?;
        hosts.extend(self.change_members(&hosts, 1, &[3]).await?);
        wait_until_stopped(&[Arc::clone(&stolen)]).await?;
        sleep(ms(3_000)).await;
        let signed = self.bake_under_attack(&hosts, Some(&stolen), 6).await;
        ensure(signed == 6, "a removed node has stopped a key that signs")
    }

    /// Only the second cluster knows of the first: its backup names the addresses at which that one runs.
    async fn recovered_twice(&mut self) -> ScriptResult {
        let old = self.signing_cluster(3).await?;
        let mut backup = back_up(&old)?;
        cut_power(&old);
        let one = self.recover(backup.clone(), 3, 5).await?;
        for (voter, host) in backup.voters.values_mut().zip(&one) {
            voter.address = host.address();
        }
        let margin = *self.dice.one_of(&[4, 5, 6]).unwrap_or(&5);
        let other = self.recover(backup, 3, margin).await?;
        self.bake([&one, &other], 24).await;
        match self.is_enabled(&one) {
            true => self.ensure_sole_signer(&one, &other).await,
            false => self.ensure_sole_signer(&other, &one).await,
        }
    }

    /// A shared key signs no order, so it is disabled there.
    async fn lost_cluster_returns(&mut self) -> ScriptResult {
        let [old, new] = self.recovered_cluster().await?;
        self.bake([&new], 8).await;
        sleep(ms(1_500)).await;
        for host in &old {
            start(host);
            self.pause().await;
        }
        let [_, by_old] = self.bake([&new, &old], 12).await;
        ensure(by_old == 0, "a lost cluster has signed")?;
        match self.plan.is_threshold {
            true => wait_until("the key is disabled there", || !self.is_enabled(&old)).await?,
            false => wait_until_stopped(&old).await?,
        }
        sleep(ms(5_000)).await;
        self.ensure_sole_signer(&new, &old).await
    }

    async fn leader_restarts_after_a_recovery(&mut self) -> ScriptResult {
        let [_, mut new] = self.recovered_cluster().await?;
        self.bake([&new], 6).await;
        let leader = new
            .iter()
            .position(|host| host.is_leader())
            .ok_or("no leader")?;
        let leader = new.swap_remove(leader);
        let asking = async {
            let mut is_signed = true;
            for _ in 0..25 {
                self.level = self.level.saturating_add(1);
                is_signed &= self.attest(&new, self.level, 1).await;
                sleep(ms(100)).await;
            }
            is_signed
        };
        let (_, is_signed) = tokio::join!(leader.drain(), asking);
        ensure(is_signed, "a planned restart has lost a request")
    }

    async fn first_level_is_lowered(&mut self) -> ScriptResult {
        let [_, new] = self.recovered_cluster().await?;
        let chains = Chains::Listed(
            [(
                MAINNET,
                Level::new(self.plan.start_level).ok_or("no level")?,
            )]
            .into(),
        );
        let edit = Box::new(Edit {
            chains: Some(chains),
            ..Edit::default()
        });
        let (key, generation) = (self.key, 1);
        commit(
            &new,
            OperatorCommand::Edit {
                key,
                generation,
                edit,
            },
        )
        .await
        .ok();
        self.bake([&new], 6).await;
        self.ensure_sole_signer(&new, &[]).await
    }

    /// Its disk is from the days when it was alone.
    async fn first_node_is_restored(&mut self, is_replaced: bool) -> ScriptResult {
        let alone = self.signing_cluster(1).await?;
        let host = first(&alone)?;
        let (image, mut others) = (
            host.disk.image(),
            self.change_members(&alone, 2, &[]).await?,
        );
        if is_replaced {
            others.extend(self.change_members(&others, 1, &[1]).await?);
            wait_until_stopped(&alone).await?;
        }
        self.ensure_sole_signer(&others, &[]).await?;
        self.pause().await;
        restore(&host, image).await;
        let [by_restored] = self.bake([&alone], 20).await;
        ensure(by_restored == 0, "a restored node has signed")?;
        wait_until("the key is disabled there", || !self.is_enabled(&alone)).await?;
        sleep(ms(5_000)).await;
        self.ensure_sole_signer(&others, &alone).await
    }

    /// The two nodes that the backup lacks are reached either by the first one or by the new cluster.
    async fn backup_has_one_voter(&mut self, through_first: bool) -> ScriptResult {
        let alone = self.signing_cluster(1).await?;
        let (backup, others) = (back_up(&alone)?, self.change_members(&alone, 2, &[]).await?);
        sleep(ms(1_000)).await;
        let old = [alone.as_slice(), &others].concat();
        cut_power(&old);
        let new = self.recover(backup, 1, 0).await?;
        self.ensure_sole_signer(&new, &[]).await?;
        self.partition(if through_first { &new } else { &alone }, &others);
        old.iter().for_each(start);
        let [_, by_old] = self.bake([&new, &others], 20).await;
        ensure(by_old == 0, "old nodes that the backup lacks have signed")?;
        wait_until_stopped(&old).await?;
        let is_known = || {
            new.iter()
                .filter_map(|host| node(host))
                .all(|it| it.old_nodes().is_empty())
        };
        wait_until("no old node is missing", is_known).await?;
        self.ensure_sole_signer(&new, &old).await
    }

    fn partition(&self, some: &Hosts, others: &Hosts) {
        for (one, other) in some
            .iter()
            .flat_map(|one| others.iter().map(move |other| (one, other)))
        {
            self.world.network.cut(one.machine, other.machine);
            self.world.network.cut(other.machine, one.machine);
        }
    }

    /// The old cluster runs behind a broken link. That returns for its followers, and the order never reaches the leader.
    async fn old_leader_signs_during_fencing(&mut self) -> ScriptResult {
        let old = self.signing_cluster(3).await?;
        let (leader, followers): (Vec<_>, Vec<_>) =
            old.iter().cloned().partition(|it| it.is_leader());
        let (world, next) = (Arc::clone(&self.world), super::network::Machine(4));
        for host in &old {
            world.network.cut(next, host.machine);
        }
        let new = self.recover(back_up(&old)?, 1, 0).await?;
        world.network.heal();
        self.partition(&new, &leader);
        for host in &followers {
            let (leader, cards) = (first(&leader)?.machine, Some(Filter::Announcements));
            world.network.set_filter(host.machine, leader, cards);
            world.network.set_filter(leader, host.machine, cards);
        }
        for _ in 0..400 {
            self.level = self.level.saturating_add(1);
            if !self.attest(&leader, self.level, 1).await {
                break;
            }
            sleep(ms(10)).await;
        }
        wait_until_stopped(&followers).await?;
        for level in self.level.saturating_sub(3)..self.level {
            self.attest(&new, level, 2).await;
        }
        self.ensure_sole_signer(&new, &[]).await
    }

    /// Its disk is from before its first signature, and from before it stopped.
    async fn stopped_node_is_restored(&mut self) -> ScriptResult {
        let old = self.cluster(1).await?;
        let (host, backup) = (first(&old)?, back_up(&old)?);
        let image = host.disk.image();
        self.ensure_sole_signer(&old, &[]).await?;
        cut_power(&old);
        let new = self.recover(backup, 1, 0).await?;
        start(&host);
        wait_until_stopped(&old).await?;
        self.ensure_sole_signer(&new, &old).await?;
        self.pause().await;
        restore(&host, image).await;
        let [by_restored] = self.bake([&old], 20).await;
        ensure(by_restored == 0, "a restored node has signed")?;
        wait_until_stopped(&old).await?;
        self.ensure_sole_signer(&new, &old).await
    }

    /// It returns with old watermarks, and meets a node that it does not know. No row of the table may count.
    async fn member_misses_a_replacement(&mut self) -> ScriptResult {
        let hosts = self.signing_cluster(3).await?;
        let (absent, others): (Vec<_>, Vec<_>) = {
            let absent = hosts
                .iter()
                .rev()
                .find(|it| !it.is_leader())
                .map(|it| it.machine);
            hosts
                .iter()
                .cloned()
                .partition(|it| Some(it.machine) == absent)
        };
        cut_power(&absent);
        sleep(ms(3_000)).await;
        let new = self.start_member_change(&others, 2, &[]).await?;
        self.bake([&others], 6).await;
        absent.iter().for_each(start);
        let [signed] = self.bake([&others], 12).await;
        let all = [hosts, new].concat();
        ensure(
            signed == 12 && self.is_enabled(&all),
            "a member was taken for a rival",
        )?;
        let is_calm = || {
            all.iter()
                .filter_map(|host| node(host))
                .all(|it| it.rivals().is_empty())
        };
        wait_until("no node shows a rival", is_calm).await
    }
}
