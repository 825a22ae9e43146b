//! Keeps a second cluster with the same key from signing beside this one.
//!
//! Nodes that meet show each other the last signature of each key. A cluster that sees one which it has not made
//! disables that key. A cluster that has not signed yet lets the other go first. `rivals/rule.rs` has the whole rule.
//!
//! This file keeps the cards that a node has got. Each node also puts them into its hellos, so that the leader
//! decides with its own state before its next grant.

mod fencing;
mod history;
mod legacy;
mod probing;
mod removal;
mod report;
mod rule;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use raft_store::state_machine::run_blocking;
use rules::command::Refusal;
use rules::lost_cluster::Orders;
use rules::member::Fingerprint;
use rules::mutant::{self, Mutant};
use rules::names::Address;
use rules::state::State;
use status::{Rival, Verdict};
use tezos::message::ConsensusMessage;
use tezos::{ChainId, Level, PublicKeyHash};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use self::history::History;
pub(super) use self::history::save_history_periodically;
pub use self::probing::card_at;
pub(super) use self::probing::run;
use self::rule::LocalCluster;
pub(crate) use self::rule::proven;
use super::{Cluster, Context, LeaderMonitor, after};
use crate::config::{RTT_MAX, plus_round_trips};
use crate::hello::announcement::{CLAIMS_MAX, Card, Claim, LastSigned};
use crate::hello::{Extensions, VerifiedAnnouncement};
use crate::peers::peer_table::PeerState;
use crate::request::reply::{Failed, Refused};

/// The time in which a node gets a card from each node that calls it. A call needs three round trips, and nobody has
/// measured the distance between two clusters.
pub(super) const DISCOVERY_TIME: Duration = plus_round_trips(Duration::from_secs(2), 3, RTT_MAX);

/// The maximum number of cards that a node keeps. Those that weigh least go first.
const CACHE_CAPACITY: usize = 16;

/// The number of claims on a card that a hello has, beyond those that hold a key.
const ADVISORY_CLAIMS_MAX: usize = 8;

/// The number of levels that a new key leaves to another cluster.
const DEFERRED_LEVELS: usize = 3;

/// What a node knows of other clusters.
pub(super) struct Rivals {
    context: Arc<Context>,
    leader_monitor: Arc<LeaderMonitor>,
    /// The last card of each node.
    cache: Mutex<BTreeMap<Fingerprint, CachedAnnouncement>>,
    /// By key, chain and first level.
    gave_way: Mutex<BTreeMap<(PublicKeyHash, ChainId, Level), LeftOut>>,
    history: Mutex<History>,
    /// The order that stops this node.
    fencing_order: OnceLock<Orders>,
    /// Its card, once it has stopped.
    final_announcement: watch::Sender<Option<Card>>,
    /// Wakes the hellos.
    pub(super) news: Notify,
}

/// The levels that this leader has left to another cluster, and since when.
type LeftOut = (BTreeSet<Level>, Instant);

#[derive(Debug)]
struct CachedAnnouncement {
    verified: Arc<VerifiedAnnouncement>,
    /// When it came, and its verdict then.
    at: Instant,
    weight: Option<Verdict>,
}

impl VerifiedAnnouncement {
    fn worst_verdict(&self, local: &LocalCluster<'_>) -> Option<Verdict> {
        let Self {
            sender,
            content: card,
        } = self;
        let claims = card.claims.iter();
        let verdicts = claims.filter_map(|claim| local.worst_verdict(*sender, card, claim));
        let handover = local.handover(*sender, card).map(|_| Verdict::Close);
        verdicts.chain(handover).max()
    }
}

impl Rivals {
    pub(super) fn new(context: Arc<Context>, leader_monitor: Arc<LeaderMonitor>) -> Self {
        Self {
            cache: Mutex::default(),
            gave_way: Mutex::default(),
            history: Mutex::new(History::load(&context.data_dir)),
            fencing_order: OnceLock::new(),
            final_announcement: watch::Sender::new(None),
            news: Notify::new(),
            context,
            leader_monitor,
        }
    }

    /// Returns whether a new key still leaves this level to the other cluster. That one also needs time to show
    /// its signature, which matters on a fast chain.
    fn gives_way(&self, ours: &Claim, chain: ChainId, level: Level) -> bool {
        if level < ours.first || Some(level) <= ours.highest {
            return false; // it is refused in any case
        }
        let mut all = self.gave_way.lock();
        let entry = all.entry((ours.key, chain, ours.first));
        let (levels, since) = entry.or_insert_with(|| (BTreeSet::new(), Instant::now()));
        if levels.len() < DEFERRED_LEVELS || mutant::active(Mutant::GivesWayForEver) {
            levels.insert(level);
        }
        levels.contains(&level) || since.elapsed() < DISCOVERY_TIME
    }

    /// Calls `read` with this side of a meeting. After a start, its state includes the entries that are not applied yet.
    fn with_local_cluster<T>(&self, read: impl FnOnce(&LocalCluster<'_>) -> T) -> T {
        let me = self.context.data_dir.fingerprint();
        let (cluster, members, trusted) = {
            let view = self.context.view.borrow();
            let members = view
                .members
                .iter()
                .map(|(id, member)| (view.peers.get(id), member.fingerprint));
            let trusted = members.clone().filter(|(peer, _)| {
                peer.is_some_and(|peer| {
                    peer.liveness(&self.context.times).is_responsive()
                        && peer.running_boot().is_some()
                })
            });
            let trusted = trusted.map(|(_, key)| key).chain([me]).collect();
            (view.cluster, members.map(|(_, key)| key).collect(), trusted)
        };
        let read = |state: &State| {
            read(&LocalCluster {
                cluster,
                state,
                me,
                members,
                trusted,
            })
        };
        let Some(raft_node) = self.context.raft_node.get() else {
            return read(&State::default());
        };
        let (applied, (whole, end)) = (raft_node.replica.state(), &raft_node.at_start);
        let is_behind = applied.applied().is_none_or(|id| id.index < *end);
        read(if is_behind { whole } else { &applied })
    }

    /// Runs `verify` off the worker and on a copy of the state. Anyone can send us signatures to verify, which must
    /// neither delay heartbeats nor hold the lock that applying an entry needs.
    fn verify_for_stranger<T>(&self, verify: impl FnOnce(&LocalCluster<'_>) -> T) -> T {
        run_blocking(|| {
            let state = self.with_local_cluster(|local| local.state.clone());
            let copy = self.with_local_cluster(|local| LocalCluster {
                cluster: local.cluster,
                state: &state,
                me: local.me,
                members: local.members.clone(),
                trusted: local.trusted.clone(),
            });
            verify(&copy)
        })
    }

    /// Takes the card of the node with this key.
    async fn on_announcement(self: &Arc<Self>, sender: Fingerprint, mut card: Card) {
        if let Some(fencing_order) =
            self.verify_for_stranger(|local| local.fencing_order(&card).cloned())
        {
            self.begin_fencing(fencing_order);
        }
        if self.fencing_order.get().is_some() {
            return self.on_announcement_when_fenced(sender, &card).await;
        }
        if card.cluster.is_none() {
            return;
        }

        self.verify_for_stranger(|local| local.verify(sender, &mut card));
        self.with_local_cluster(|local| {
            let (verified, mut cards) = (
                Arc::new(VerifiedAnnouncement {
                    sender,
                    content: card,
                }),
                self.cache.lock(),
            );
            let (at, weight) = (Instant::now(), verified.worst_verdict(local));
            let before = cards.insert(
                sender,
                CachedAnnouncement {
                    verified,
                    at,
                    weight,
                },
            );
            if weight >= Some(Verdict::GiveWay) && weight != before.and_then(|it| it.weight) {
                self.news.notify_one();
            }
            if cards.len() > CACHE_CAPACITY {
                let least = cards
                    .values()
                    .min_by_key(|kept| (kept.weight, kept.at))
                    .map(|kept| kept.verified.sender);
                cards.retain(|sender, _| Some(*sender) != least);
            }
        });
    }

    /// Returns the cards that this node has just got, and the proofs that still wait for their entry.
    fn refresh_cache(&self, local: &LocalCluster<'_>) -> Vec<Arc<VerifiedAnnouncement>> {
        let mut cards = self.cache.lock();
        cards.retain(|_, kept| {
            kept.at.elapsed() < DISCOVERY_TIME
                || kept.verified.worst_verdict(local) >= Some(Verdict::Disable)
        });
        cards
            .values()
            .map(|kept| Arc::clone(&kept.verified))
            .collect()
    }

    /// Calls `read` with the cards of this node and of its peers. Returns the default if there are none.
    fn with_announcements<T: Default>(
        &self,
        read: impl FnOnce(&LocalCluster<'_>, &[Arc<VerifiedAnnouncement>]) -> T,
    ) -> T {
        let mut cards: Vec<Arc<VerifiedAnnouncement>> = {
            let view = self.context.view.borrow();
            let peers = view
                .peers
                .values()
                .filter(|peer| peer.liveness(&self.context.times).is_responsive());
            peers
                .filter_map(PeerState::trusted_extensions)
                .flat_map(|extensions| &extensions.announcements)
                .cloned()
                .collect()
        };
        if cards.is_empty() && self.cache.lock().is_empty() {
            return T::default();
        }
        self.with_local_cluster(|local| {
            cards.extend(self.refresh_cache(local));
            read(local, &cards)
        })
    }

    /// Adds the last signatures to a hello, and the claims that weigh most.
    pub(super) fn add_to_hello(&self, extensions: &mut Extensions) {
        extensions.signing_history = Some(self.history_batch());
        extensions.announcements = self.with_local_cluster(|local| {
            let (mut cards, mut room) = (self.refresh_cache(local), 0..CLAIMS_MAX);
            cards.sort_by_cached_key(|verified| Reverse(verified.worst_verdict(local)));
            let passed = cards.iter().filter_map(|verified| {
                let (mut passed, mut light) = (
                    VerifiedAnnouncement::clone(verified),
                    0..ADVISORY_CLAIMS_MAX,
                );
                passed.content.claims.retain(|claim| {
                    let verdict = local.worst_verdict(verified.sender, &verified.content, claim);
                    verdict.is_some_and(|it| it >= Verdict::GiveWay || light.next().is_some())
                        && room.next().is_some()
                });
                (!passed.content.claims.is_empty()).then(|| Arc::new(passed))
            });
            passed.collect()
        });
    }

    /// Returns the rival that weighs most for a key on a chain.
    fn rival(&self, key: PublicKeyHash, chain: ChainId) -> Option<Rival> {
        self.with_announcements(|local, cards| {
            let rivals = cards.iter().filter_map(|verified| {
                let claim = verified.content.claim(key, Some(chain))?;
                Some(Rival {
                    verdict: local.verdict(
                        (verified.sender, &verified.content),
                        claim,
                        Some(chain),
                    )?,
                    address: verified.content.address.clone(),
                    key,
                })
            });
            rivals.max()
        })
    }
}

impl Cluster {
    /// Waits until no other cluster keeps this leader from signing a message.
    pub(crate) async fn wait_for_rivals(
        &self,
        key: PublicKeyHash,
        message: &ConsensusMessage,
    ) -> Result<(), Failed> {
        let rivals = &self.0.rivals;
        let chain = message.chain();
        let level = message.level_round().level;
        let end = after(self.plus_round_trips(rivals.context.times.leader_wait, 3));
        while let Some(rival) = rivals
            .rival(key, chain)
            .filter(|it| it.verdict >= Verdict::GiveWay)
        {
            let (is_leader, leader) = {
                let view = rivals.context.view.borrow();
                (view.is_leader, view.leader)
            };
            if !is_leader {
                return Err(Failed::NotLeader { leader });
            }
            if rival.verdict == Verdict::GiveWay {
                let ours = rivals.with_local_cluster(|local| {
                    Claim::of(key, local.state.keys.get(&key)?, Some(chain))
                });
                return match ours.is_some_and(|ours| rivals.gives_way(&ours, chain, level)) {
                    true => Err(rival.into()),
                    false => Ok(()),
                };
            }
            if Instant::now() >= end {
                return Err(rival.into());
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Returns a failure in place of a refusal, if the key does not sign here and another cluster with a majority says that
    /// it signs there. A load balancer then tries the next node, which it would not do after a refusal.
    pub(crate) fn signed_elsewhere(&self, refused: &Refused) -> Option<Failed> {
        let is_silent = matches!(
            refused.refusal,
            Refusal::UnknownKey | Refusal::Disabled | Refusal::BelowFirstLevel { .. }
        );
        let (chain, ..) = refused.consensus.filter(|_| is_silent)?;
        let rival = self.0.rivals.rival(refused.key, chain);
        let rival =
            rival.filter(|rival| !matches!(rival.verdict, Verdict::Stranded | Verdict::Warn));
        rival.map(Failed::from)
    }

    /// Returns the signatures on cards that may prove another signer, with the address of each sender.
    pub(crate) fn proofs(&self) -> Vec<(Address, LastSigned)> {
        self.0.rivals.with_announcements(|local, cards| {
            let proofs = cards.iter().flat_map(|verified| {
                let VerifiedAnnouncement {
                    sender,
                    content: card,
                } = &**verified;
                let is_proof = |claim: &&Claim| {
                    local.worst_verdict(*sender, card, claim) == Some(Verdict::Disable)
                };
                let claims = card.claims.iter().filter(is_proof);
                let proofs =
                    claims.filter_map(|claim| Some((card.address.clone(), claim.last.clone()?)));
                proofs.collect::<Vec<_>>()
            });
            proofs.collect()
        })
    }
}
