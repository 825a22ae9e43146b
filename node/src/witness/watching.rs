//! Looks into the mempool, and disables a key that another signer uses.
//!
//! Two bakers that are in sync sign the same bytes. So the other signer shows only where this cluster is
//! silent: the leader looks at each interval while a key signs nothing, and once a minute while it signs.
//! After an hour without a signature, the key is not in use, and once a minute is enough too.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_store::audit::AuditEvent;
use raft_store::replica::Replica;
use rules::command::{ApplyOutcome, OperatorCommand};
use rules::mutant::{self, Mutant};
use rules::names::Address;
use rules::state::EnrolledKey;
use tezos::{ChainId, Level, LevelRound, PublicKeyHash};
use tokio::time::Instant;

use super::{Witness, rule};
use crate::cluster::{Cluster, after, proven};
use crate::config::{INTERVALS_A_MINUTE, Times};
use crate::octez_node::OctezNode;
use crate::octez_node::mempool::Pending;
use crate::sign::chain_head::ChainHead;
use status::Finding;

/// After this number of looks without its own last preattestation, the cluster would not see another one.
const UNSEEN_MAX: u32 = 10;

/// After this number of intervals, every synced head is newer than the start of the watch.
const HEAD_AGE_MAX: u32 = 3 * INTERVALS_A_MINUTE;

/// The time of a block has whole seconds.
const ROUNDING: Duration = Duration::from_secs(1);

/// A mempool: that of an octez-node, or that of the simulator. It is not trusted.
pub trait Mempool: Sync {
    /// Returns its chain.
    fn chain(&self) -> ChainId;

    /// Returns its level of the last minute without a request, if it follows the chain.
    fn level(&self) -> Option<Level>;

    /// Returns the level of the head, and its age.
    fn head(&self) -> impl Future<Output = Result<(Level, Duration), String>> + Send;

    /// Returns the preattestations that claim to be of this key.
    fn preattestations(
        &self,
        key: PublicKeyHash,
    ) -> impl Future<Output = Result<Vec<Pending>, String>> + Send;
}

impl Mempool for (OctezNode, ChainHead) {
    fn chain(&self) -> ChainId {
        self.0.chain()
    }

    fn level(&self) -> Option<Level> {
        self.1.level()
    }

    async fn head(&self) -> Result<(Level, Duration), String> {
        self.0.head_and_age().await.map_err(|error| error.what)
    }

    async fn preattestations(&self, key: PublicKeyHash) -> Result<Vec<Pending>, String> {
        self.0.pending(key).await.map_err(|error| error.what)
    }
}

/// What this node remembers of one generation of a key.
struct Watched {
    generation: u64,
    /// When this node first saw it as the leader.
    since: Instant,
    /// A head that was made after that. An older one would make the old signer's last signatures look new.
    head: Option<Level>,
    /// The watermark at the last interval.
    watermark: Option<LevelRound>,
    /// The intervals since it last moved.
    still: u32,
    /// The intervals since the last of the looks that come once a minute.
    intervals: u32,
    /// How many of these looks in a row were in vain.
    unseen: u32,
    /// Why the last request failed.
    error: Option<String>,
}

impl Witness {
    /// Looks for other signers while this node leads. Runs until it is aborted.
    pub async fn watch(self, cluster: Cluster, mempool: impl Mempool, times: Times) {
        let mut watched = BTreeMap::<PublicKeyHash, Watched>::new();
        let mut tick = cluster.ticker().interval(times.witness_interval);
        loop {
            tick.tick().await;
            let is_leader = cluster.view().borrow().is_leader;
            let Some(replica) = cluster.replica().filter(|_| is_leader) else {
                *self.0.blind.lock() = None;
                continue;
            };
            update_keys(&mut watched, replica, mempool.chain());
            find_heads(&mut watched, &mempool).await;
            for (hash, one) in &mut watched {
                // A head that was forged too high must not hide the other signer permanently.
                if one.since.elapsed() > times.witness_interval.saturating_mul(HEAD_AGE_MAX) {
                    one.head = one
                        .head
                        .map(|head| head.min(mempool.level().unwrap_or(head)));
                }
                if let Some(pending) = one.look(*hash, replica, &mempool).await {
                    let proof = |key: &EnrolledKey| {
                        let head = one.head.filter(|_| key.generation == one.generation)?;
                        rule::find_proof(key, head, &pending).cloned()
                    };
                    self.judge((*hash, None), proof, &cluster, &times).await;
                }
            }
            let blind = watched.iter().find_map(|(hash, one)| one.blind(*hash));
            let is_behind = !watched.is_empty() && mempool.level().is_none();
            let blind =
                blind.or_else(|| is_behind.then(|| "the octez-node is not synced".to_owned()));
            let before = std::mem::replace(&mut *self.0.blind.lock(), blind.clone());
            if let (None, Some(reason)) = (before, blind) {
                tracing::warn!("another signer would not be seen: {reason}");
            }
        }
    }

    /// Disables the keys for which a node of another cluster shows a proof. Runs until it is aborted.
    pub async fn read_cards(self, cluster: Cluster, times: Times) {
        let mut tick = cluster.ticker().interval(times.heartbeat);
        loop {
            tick.tick().await;
            if !cluster.view().borrow().is_leader {
                continue;
            }
            for (address, last) in cluster.proofs() {
                let proof = |key: &EnrolledKey| {
                    let (message, signature) = (proven(key, &last)?, last.signature.clone());
                    Some(Pending { message, signature })
                };
                self.judge((last.key, Some(address)), proof, &cluster, &times)
                    .await;
            }
        }
    }

    /// Disables a key if `proof` finds a message that only another signer can have signed.
    async fn judge(
        &self,
        (hash, shown_by): (PublicKeyHash, Option<Address>),
        proof: impl Fn(&EnrolledKey) -> Option<Pending>,
        cluster: &Cluster,
        times: &Times,
    ) -> Option<()> {
        let replica = cluster.replica()?;
        let proof = || {
            let key = replica.state().keys.get(&hash).cloned()?;
            Some((proof(&key)?, key.generation))
        };
        proof()?;
        // A leader that was deposed, or has just been elected, may not know the last grants.
        if !mutant::active(Mutant::OwnSignatureAccused) {
            replica.confirm(after(cluster.deadline())).await.ok()?;
        }
        let (Pending { message, signature }, generation) = proof()?;
        let LevelRound { level, round } = message.level_round();
        let finding = Finding {
            chain: message.chain(),
            level,
            round,
            bytes: hex::encode(message.bytes()),
            signature: signature.clone(),
            at_s: cluster.now().as_secs(),
            generation: generation.saturating_add(1),
            shown_by,
        };
        replica.auditor().emit(|| AuditEvent::OtherSigner {
            key: hash,
            bytes: message.bytes(),
            signature: &signature,
        });
        tracing::error!(
            key = %hash, %level, %round, bytes = finding.bytes, %signature, shown_by = finding.shown_by.as_deref(),
            "another signer uses this key, so it is disabled here; `quorate cluster status` says how to continue"
        );
        // First, because the command may be committed although its reply is lost.
        self.0.records.lock().findings.insert(hash, finding);
        let disable = OperatorCommand::Disable {
            key: hash,
            generation,
        };
        let committed = cluster.propose(disable, after(times.operator_deadline));
        match committed.await.map(|committed| committed.outcome) {
            Ok(ApplyOutcome::Applied { .. }) => {}
            outcome => tracing::error!(key = %hash, ?outcome, "the key may not be disabled yet"),
        }
        Some(())
    }
}

/// Starts to watch new keys and generations, and forgets the others.
fn update_keys(watched: &mut BTreeMap<PublicKeyHash, Watched>, replica: &Replica, chain: ChainId) {
    let mut before = std::mem::take(watched);
    let state = replica.state();
    let keys = state.keys.iter();
    for (hash, key) in keys.filter(|(_, key)| rule::is_watched(key, chain)) {
        let known = before.remove(hash);
        let known = known.filter(|known| known.generation == key.generation);
        let one = known.unwrap_or_else(|| Watched {
            generation: key.generation,
            since: Instant::now(),
            head: None,
            watermark: rule::watermark(key, chain).map(|watermark| watermark.level_round),
            still: 0,
            intervals: 0,
            unseen: 0,
            error: None,
        });
        watched.insert(*hash, one);
    }
}

/// Asks for the head, if a key has none yet.
async fn find_heads(watched: &mut BTreeMap<PublicKeyHash, Watched>, mempool: &impl Mempool) {
    if watched.values().all(|one| one.head.is_some()) {
        return;
    }
    let head = mempool.head().await;
    for one in watched.values_mut().filter(|one| one.head.is_none()) {
        one.error = head.clone().err();
        let age_max = one.since.elapsed().saturating_add(ROUNDING);
        let new = head.as_ref().ok().filter(|(_, age)| *age <= age_max);
        one.head = new.map(|(level, _)| *level);
    }
}

impl Watched {
    /// Returns the key, unless it has changed.
    fn key(&self, hash: PublicKeyHash, replica: &Replica) -> Option<EnrolledKey> {
        let key = replica.state().keys.get(&hash).cloned();
        key.filter(|key| key.generation == self.generation)
    }

    /// Returns the preattestations in the mempool, if it is time to ask for them.
    async fn look(
        &mut self,
        hash: PublicKeyHash,
        replica: &Replica,
        mempool: &impl Mempool,
    ) -> Option<Vec<Pending>> {
        self.head?;
        let key = self.key(hash, replica)?;
        let watermark = rule::watermark(&key, mempool.chain());
        let now = watermark.map(|watermark| watermark.level_round);
        let has_granted = watermark.is_some_and(|watermark| watermark.granted().0.is_some());
        let signs = std::mem::replace(&mut self.watermark, now) != now && has_granted;
        self.intervals = self.intervals.saturating_add(1);
        self.still = if signs {
            0
        } else {
            self.still.saturating_add(1)
        };
        if signs || self.still > 60 * INTERVALS_A_MINUTE {
            if self.intervals < INTERVALS_A_MINUTE {
                return None;
            }
            self.intervals = 0;
        }
        let answer = mempool.preattestations(hash).await;
        self.error = answer.as_ref().err().cloned();
        self.unseen = self.unseen.saturating_add(signs.into());
        let pending = answer.ok()?;
        let mut messages = pending.iter().map(|one| &one.message);
        if messages.any(|message| rule::is_last_granted(&key, message)) {
            self.unseen = 0;
        }
        Some(pending)
    }

    /// Returns why another signer of this key would not be seen.
    fn blind(&self, hash: PublicKeyHash) -> Option<String> {
        let unseen = (self.unseen >= UNSEEN_MAX).then(|| {
            format!("the octez-node does not show the preattestations of {hash}; check that it runs with a mempool")
        });
        self.error.clone().or(unseen)
    }
}
