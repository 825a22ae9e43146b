//! Decides what a card means for this cluster. These functions are pure.
//!
//! | | the card | proven by | this cluster |
//! |---|---|---|---|
//! | 1 | has an order for this cluster | the baker's key | stops permanently |
//! | 2 | is from a lost node that has stopped | its node key | closes its levels, and looks for its members |
//! | 3 | has a newer signature, which this cluster has not made | the baker's key | disables the key |
//! | 4 | has stopped, or the key is not enabled on both sides | | does nothing |
//! | 5 | has no majority | | signs, and warns |
//! | 6 | is from a member or a lost node | its node key | waits, and pages |
//! | 7 | claims a key that is new here, and was there first | nothing | gives way for three levels |
//! | 8 | is anything else | nothing | signs, and pages |
//!
//! The first row that fits counts. A removed node is a stranger, because it may be stolen.
//!
//! **Invariant:** only a proof changes what is stored, or stops a key that signs.

use std::collections::{BTreeMap, BTreeSet};

use rules::command::OperatorCommand;
use rules::lost_cluster::{LostCluster, LostNode, Orders, StopOrder};
use rules::member::Fingerprint;
use rules::mutant::{self, Mutant};
use rules::state::{Chains, EnrolledKey, NodeStatus, State};
use status::Verdict;
use tezos::message::ConsensusMessage;
use tezos::{ChainId, Kind, Level, LevelRound, PublicKeyHash, Round};

use crate::hello::announcement::{Card, Claim, LastSigned, chains};

/// After this number of forged signatures on a card, the others are not verified.
const FORGED_MAX: usize = 4;

/// The number of claims for other keys and chains that a card keeps, while this cluster has an enabled key.
const UNKNOWN_MAX: usize = 64;

/// A lost cluster gets no further nodes from cards when it has this number.
const LOST_NODES_MAX: usize = 64;

/// This side of a meeting.
#[derive(Debug)]
pub(super) struct LocalCluster<'a> {
    pub(super) cluster: Option<[u8; 16]>,
    pub(super) state: &'a State,
    /// The key of this node.
    pub(super) me: Fingerprint,
    pub(super) members: BTreeSet<Fingerprint>,
    /// This node, and the members that it trusts and hears from.
    pub(super) trusted: BTreeSet<Fingerprint>,
}

impl LocalCluster<'_> {
    /// Row 1: returns the order on a card, if a key of this cluster has signed it.
    pub(super) fn fencing_order<'c>(&self, card: &'c Card) -> Option<&'c Orders> {
        let orders = card.orders.get(&self.cluster?)?;
        let is_signed = StopOrder::new(self.cluster?).is_signed(self.state, orders);
        is_signed.then_some(orders)
    }

    /// Row 2: returns the command that records what a stopped node hands over, unless all of it is known.
    pub(super) fn handover(&self, sender: Fingerprint, card: &Card) -> Option<OperatorCommand> {
        let (id, lost) = self
            .lost_cluster_of(sender)
            .filter(|_| !card.stopped.is_empty())?;
        let mut all = lost.nodes.clone();
        for (wanted, member) in &card.members {
            let is_known = all.values().any(|node| node.member == *member);
            if !is_known
                && all.len() < LOST_NODES_MAX
                && !mutant::active(Mutant::MembersNotHandedOver)
            {
                // A restored node may have given the id to another one.
                let free = [*wanted]
                    .into_iter()
                    .chain(1..)
                    .find(|id| !all.contains_key(id))?;
                let (member, stopped) = (member.clone(), false);
                all.insert(free, LostNode { member, stopped });
            }
        }
        for node in all.values_mut() {
            node.stopped |= card.stopped.contains(&node.member.fingerprint);
        }
        let news = all
            .into_iter()
            .filter(|(id, node)| lost.nodes.get(id) != Some(node));
        let nodes: BTreeMap<_, _> = news.collect();
        let levels = card
            .claims
            .iter()
            .filter_map(|claim| Some((claim.key, claim.chain?, claim.highest?)));
        let signed: Vec<_> = levels.filter(|level| self.is_open(*level)).collect();
        (!nodes.is_empty() || !signed.is_empty()).then(|| {
            let orders = Orders::new();
            let add = Box::new(LostCluster { nodes, orders });
            OperatorCommand::LostCluster { id, add, signed }
        })
    }

    /// Decides about a claim on one chain. The card must be [verified](Self::verify).
    pub(super) fn verdict(
        &self,
        (sender, card): (Fingerprint, &Card),
        theirs: &Claim,
        chain: Option<ChainId>,
    ) -> Option<Verdict> {
        let hash = theirs.key;
        let is_same_cluster = card.cluster == self.cluster;
        // Two members that know each other find an old disk with their hellos.
        let lists_me = card.members.values().any(|it| it.fingerprint == self.me);
        let is_member = self.members.contains(&sender);
        if self.trusted.contains(&sender) || is_same_cluster && is_member && lists_me {
            return None;
        }
        let key = self.state.keys.get(&hash);
        let ours = key.and_then(|key| Claim::of(hash, key, chain));
        let (lost, has_stopped) = (self.lost_cluster_of(sender), !card.stopped.is_empty());
        let mut orders = lost.iter().flat_map(|(_, lost)| lost.orders.keys());
        let will_stop = orders.any(|key| card.claims.iter().any(|claim| claim.key == *key));
        let has_majority = !card.majority.is_empty() && card.majority.is_disjoint(&self.trusted);
        let is_open = |(chain, level)| self.is_open((hash, chain, level));
        if lost.is_some() && has_stopped && theirs.chain.zip(theirs.highest).is_some_and(is_open) {
            return Some(Verdict::Close);
        }
        if !will_stop && self.is_proof(theirs) {
            return Some(Verdict::Disable);
        }
        // Without a majority, a node of this cluster is only behind.
        if has_stopped || !theirs.enabled || is_same_cluster && !has_majority {
            return None;
        }
        Some(match ours.filter(|ours| ours.enabled) {
            None if has_majority => Verdict::Elsewhere,
            None => Verdict::Stranded,
            Some(_) if !has_majority => Verdict::Warn,
            Some(_) if is_member || lost.is_some() || self.mutant_pins(sender) => Verdict::Wait,
            Some(ours)
                if ours.is_new
                    && (!theirs.is_new
                        || (theirs.first, card.cluster) < (ours.first, self.cluster)) =>
            {
                Verdict::GiveWay
            }
            Some(_) => Verdict::Page,
        })
    }

    /// Returns the verdict that weighs most for a claim.
    pub(super) fn worst_verdict(
        &self,
        sender: Fingerprint,
        card: &Card,
        claim: &Claim,
    ) -> Option<Verdict> {
        let verdicts = self.chains_of(card, claim);
        verdicts
            .filter_map(|chain| self.verdict((sender, card), claim, chain))
            .max()
    }

    /// Returns the chains for which a claim counts.
    pub(super) fn chains_of(
        &self,
        card: &Card,
        claim: &Claim,
    ) -> impl Iterator<Item = Option<ChainId>> {
        let key = self
            .state
            .keys
            .get(&claim.key)
            .filter(|_| claim.chain.is_none());
        let ours = key
            .into_iter()
            .flat_map(chains)
            .filter(move |chain| card.claim(claim.key, *chain) == Some(claim));
        ours.chain([claim.chain])
    }

    /// Removes from a card the signatures that prove nothing, and what would only cost time.
    pub(super) fn verify(&self, sender: Fingerprint, card: &mut Card) {
        let signs = self.state.keys.values().any(|key| key.enabled);
        let is_whole = !signs || self.lost_cluster_of(sender).is_some();
        let (mut unknown, mut forged) = (0..UNKNOWN_MAX, 0..FORGED_MAX);
        let mut seen = BTreeSet::new();
        card.orders.clear();
        card.claims.retain_mut(|claim| {
            let key = self.state.keys.get(&claim.key);
            if !seen.insert((claim.key, claim.chain)) {
                return false;
            }
            let counts = self.is_proof(claim) && !forged.is_empty();
            claim.last = claim.last.take().filter(|last| {
                let is_valid = counts && key.is_some_and(|key| is_signed(key, last));
                if counts && !is_valid {
                    forged.next();
                }
                is_valid
            });
            let is_ours =
                key.is_some_and(|key| claim.chain.is_none() || chains(key).contains(&claim.chain));
            is_whole || is_ours || unknown.next().is_some()
        });
    }

    fn is_proof(&self, claim: &Claim) -> bool {
        let last = claim.last.as_ref().filter(|last| last.key == claim.key);
        let message =
            last.and_then(|last| newer_foreign_message(self.state.keys.get(&claim.key)?, last));
        message.is_some_and(|message| Some(message.chain()) == claim.chain)
    }

    /// Returns the lost cluster to which a node has belonged.
    pub(super) fn lost_cluster_of(&self, node: Fingerprint) -> Option<([u8; 16], &LostCluster)> {
        let has = |lost: &LostCluster| lost.nodes.values().any(|it| it.member.fingerprint == node);
        self.lost_clusters().find(|(_, lost)| has(lost))
    }

    /// Returns the lost clusters. With 0.6.0, a cluster could list itself.
    pub(super) fn lost_clusters(&self) -> impl Iterator<Item = ([u8; 16], &LostCluster)> {
        let all = self
            .state
            .lost_clusters
            .iter()
            .map(|(id, lost)| (*id, lost));
        all.filter(|(id, _)| Some(*id) != self.cluster)
    }

    /// Returns whether a key has something at or below a level that is not closed.
    fn is_open(&self, (hash, chain, level): (PublicKeyHash, ChainId, Level)) -> bool {
        let key = self.state.keys.get(&hash);
        let key = key.filter(|key| key.policy.chains.first_level(chain).is_some());
        let last = Some(LevelRound::new(level, Round::MAX));
        key.is_some_and(|key| {
            let watermark = |kind| key.watermarks.get(&(chain, kind)).map(|it| it.level_round);
            Kind::ALL.iter().any(|kind| watermark(*kind) < last)
        })
    }

    fn mutant_pins(&self, sender: Fingerprint) -> bool {
        let mut nodes = self.state.nodes.values();
        mutant::active(Mutant::RemovedNodePinned)
            && nodes.any(|it| it.status == NodeStatus::Removed && it.member.fingerprint == sender)
    }
}

/// Row 3: returns the message if only another signer can have signed it, provided that `key` is from a confirmed state.
pub(crate) fn proven(key: &EnrolledKey, last: &LastSigned) -> Option<ConsensusMessage> {
    newer_foreign_message(key, last).filter(|_| is_signed(key, last))
}

/// Returns the message if this cluster has not made it, and it is not from before the key's time here. So the
/// side that has signed last continues: it knows the highest level.
fn newer_foreign_message(key: &EnrolledKey, last: &LastSigned) -> Option<ConsensusMessage> {
    let message = last.message().filter(|_| key.enabled)?;
    let (chain, level) = (message.chain(), message.level_round().level);
    let highest = key.highest(chain).map(|highest| highest.level);
    // The first level for all chains says nothing about one that the key does not use.
    let is_unused = matches!(key.policy.chains, Chains::Any { .. })
        && highest.is_none()
        && !key.watermarks.is_empty();
    let is_recent = level >= key.policy.chains.first_level(chain)? && Some(level) >= highest;
    (is_recent && !is_unused && !key.may_have_signed(&message)).then_some(message)
}

fn is_signed(key: &EnrolledKey, last: &LastSigned) -> bool {
    mutant::active(Mutant::CardSignatureUnverified)
        || key.public_key.verify(&last.bytes, &last.signature).is_ok()
}

#[cfg(test)]
mod tests;
