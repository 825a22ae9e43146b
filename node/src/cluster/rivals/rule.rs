//! Decides how this cluster responds to another node's announcement. These functions are pure.
//!
//! Each key and chain is evaluated separately, and the first matching row applies. A *lost node*
//! belongs to a cluster that this one has replaced through recovery. A removed node is treated as
//! an outsider, because its disk may have been stolen.
//!
//! | Row | The other node | Evidence | Response (`Verdict`) |
//! |---|---|---|---|
//! | 1 | Presents a fencing order for this cluster | Baking key | Shut down permanently |
//! | | Is a current peer | Node key | No conflict |
//! | 2 | Is a lost node that has been fenced | Node key | `Close` its levels, probe its members |
//! | 3 | Presents a newer signature that isn't ours | Baking key | `Disable` the key |
//! | | Has our cluster ID, but no separate quorum | None | No conflict |
//! | 4a | Has been fenced, or doesn't have the key enabled | None | No conflict |
//! | 4b | Has the key enabled, but we don't | None | Note it (`Elsewhere` or `Stranded`) |
//! | 5 | Has no separate quorum | None | Keep signing, and `Warn` |
//! | 6 | Is a member or a lost node | Node key | Suspend signing, and alert (`Wait`) |
//! | 7 | Had the key first, and the key is new here | None | Defer for three levels (`GiveWay`) |
//! | 8 | Claims the key in any other way | None | Keep signing, and alert (`Page`) |
//!
//! The unnumbered rows keep this cluster's own nodes from counting as rivals.
//!
//! The evidence limits the response, because anyone who can reach the peer port can send an
//! announcement. A signature by the baking key can only come from one of its holders, so it counts
//! even if the sender has no quorum. A node key, which TLS authenticates, identifies the sender as
//! a member or a lost node. Without either, a claim can at most delay a new key, which gives an
//! established cluster time to produce the signature for row 3.
//!
//! A key is *new* until it has signed at or above its first level.
//!
//! For example, an operator reinstalls one of cluster A's machines and creates cluster B on it with
//! the same key. B has no signature to present, so A keeps signing and alerts (row 8), while B
//! defers (row 7). A then announces an attestation at or above B's first level, and B disables the
//! key (row 3).
//!
//! **Invariant:** only proof can change stored state or stop a key that is already signing.

use std::collections::{BTreeMap, BTreeSet};

use rules::command::OperatorCommand;
use rules::fencing::FencingOrder;
use rules::lost_cluster::{FencingSignatures, LostCluster, LostNode};
use rules::member::Fingerprint;
use rules::mutant::{self, Mutant};
use rules::state::{Chains, EnrolledKey, NodeStatus, State};
use rules::{ClusterId, NodeId};
use status::Verdict;
use tezos::message::ConsensusMessage;
use tezos::{ChainId, Kind, Level, LevelRound, PublicKeyHash, Round};

use crate::hello::VerifiedAnnouncement;
use crate::hello::announcement::{Announcement, Claim, LastSigned, chains};

/// After this many forged signatures in one announcement, the rest are discarded unverified.
const FORGED_MAX: usize = 4;

/// The maximum number of claims to keep for keys and chains that this cluster doesn't use.
const UNKNOWN_MAX: usize = 64;

/// Announcements can't grow the record of a lost cluster beyond this many nodes.
const LOST_NODES_MAX: usize = 64;

/// The facts about this cluster that an announcement is evaluated against.
#[derive(Debug)]
pub(super) struct LocalCluster<'a> {
    pub(super) cluster: Option<ClusterId>,
    pub(super) state: &'a State,
    pub(super) own_fingerprint: Fingerprint,
    pub(super) members: BTreeSet<Fingerprint>,
    /// This node, and the members that it currently trusts and hears from.
    pub(super) trusted: BTreeSet<Fingerprint>,
}

impl LocalCluster<'_> {
    /// Row 1: returns the fencing order for this cluster, if one of our own keys has signed it.
    pub(super) fn fencing_order<'a>(
        &self,
        announcement: &'a Announcement,
    ) -> Option<&'a FencingSignatures> {
        let cluster = self.cluster?;
        announcement
            .orders
            .get(&cluster)
            .filter(|orders| FencingOrder::new(cluster).has_valid_signature(self.state, orders))
    }

    /// Row 2: returns the command that records a fenced node's report, if it contains anything new.
    pub(super) fn command_for_fenced_report(
        &self,
        sender: Fingerprint,
        announcement: &Announcement,
    ) -> Option<OperatorCommand> {
        let (id, lost) = self.lost_cluster_of(sender)?;
        if !announcement.is_fenced() {
            return None;
        }

        let nodes = updated_lost_nodes(lost, announcement)?;
        let signed: Vec<_> = announcement
            .highest_levels()
            .filter(|&(key, chain, level)| self.is_open(key, chain, level))
            .collect();
        if nodes.is_empty() && signed.is_empty() {
            return None;
        }

        let add = Box::new(LostCluster {
            nodes,
            orders: FencingSignatures::new(),
        });
        Some(OperatorCommand::LostCluster { id, add, signed })
    }

    /// Rows 2 to 8: evaluates one claim on one chain. Returns `None` if there is no conflict.
    ///
    /// The announcement must have been through [`Self::verify`], because any signature in it is
    /// assumed to be valid.
    pub(super) fn verdict(
        &self,
        sender: Fingerprint,
        announcement: &Announcement,
        theirs: &Claim,
        chain: Option<ChainId>,
    ) -> Option<Verdict> {
        // The unnumbered row after row 1.
        if self.is_current_peer(sender, announcement) {
            return None;
        }

        // Row 2.
        let is_lost = self.lost_cluster_of(sender).is_some();
        let is_fenced = announcement.is_fenced();
        if is_lost
            && is_fenced
            && let Some((their_chain, level)) = theirs.chain.zip(theirs.highest_level)
            && self.is_open(theirs.key, their_chain, level)
        {
            return Some(Verdict::Close);
        }

        // Row 3. It is skipped for a node that we can fence, or each side would stop the other.
        if !self.can_fence(sender, announcement) && self.is_proof(theirs) {
            return Some(Verdict::Disable);
        }

        // The unnumbered row after row 3. A quorum that includes a node we trust isn't separate
        // from ours. Without a separate quorum, a node of this cluster is merely behind.
        let has_separate_quorum =
            announcement.has_quorum() && announcement.reachable_quorum.is_disjoint(&self.trusted);
        if announcement.cluster == self.cluster && !has_separate_quorum {
            return None;
        }

        // Row 4a.
        if is_fenced || !theirs.enabled {
            return None;
        }

        // Row 4b. `Elsewhere` makes us fail requests instead of refusing them, so that a load
        // balancer tries their nodes. That is pointless if they have no quorum (`Stranded`).
        let ours = match self.claim(theirs.key, chain) {
            Some(ours) if ours.enabled => ours,
            _ if has_separate_quorum => return Some(Verdict::Elsewhere),
            _ => return Some(Verdict::Stranded),
        };

        // Row 5.
        if !has_separate_quorum {
            return Some(Verdict::Warn);
        }

        // Row 6. Signing waits for as long as the announcements continue.
        if self.members.contains(&sender) || is_lost {
            return Some(Verdict::Wait);
        }
        if mutant::active(Mutant::RemovedNodePinned) && self.is_removed(sender) {
            return Some(Verdict::Wait);
        }

        // Row 7. If the key is new on both sides, they break the tie in the same way.
        let they_were_first = !theirs.is_new
            || (theirs.first_level, announcement.cluster) < (ours.first_level, self.cluster);
        if ours.is_new && they_were_first {
            return Some(Verdict::GiveWay);
        }

        // Row 8. Page the operator, but keep signing.
        Some(Verdict::Page)
    }

    /// Returns whether the sender is trusted, or is a member that still lists this node. The
    /// rollback checks in their hellos cover such peers.
    fn is_current_peer(&self, sender: Fingerprint, announcement: &Announcement) -> bool {
        let is_same_cluster = announcement.cluster == self.cluster;
        let is_member = self.members.contains(&sender);
        let lists_this_node = announcement
            .members
            .values()
            .any(|member| member.fingerprint == self.own_fingerprint);
        self.trusted.contains(&sender) || (is_same_cluster && is_member && lists_this_node)
    }

    /// Returns the most restrictive verdict for a claim on any of the chains that it covers.
    pub(super) fn worst_verdict(
        &self,
        sender: Fingerprint,
        announcement: &Announcement,
        claim: &Claim,
    ) -> Option<Verdict> {
        self.chains_of(announcement, claim)
            .filter_map(|chain| self.verdict(sender, announcement, claim, chain))
            .max()
    }

    /// Returns the most restrictive verdict for anything in an announcement.
    pub(super) fn overall_verdict(&self, verified: &VerifiedAnnouncement) -> Option<Verdict> {
        let VerifiedAnnouncement { sender, content } = verified;
        let handover = self
            .command_for_fenced_report(*sender, content)
            .map(|_| Verdict::Close);
        content
            .claims
            .iter()
            .filter_map(|claim| self.worst_verdict(*sender, content, claim))
            .chain(handover)
            .max()
    }

    /// Returns the chains that a claim covers. A claim without a chain also covers each of our
    /// chains for which the announcement has no specific claim.
    pub(super) fn chains_of(
        &self,
        announcement: &Announcement,
        claim: &Claim,
    ) -> impl Iterator<Item = Option<ChainId>> {
        let our_chains = match self.state.keys.get(&claim.key) {
            Some(key) if claim.chain.is_none() => chains(key),
            Some(_) | None => BTreeSet::new(),
        };

        our_chains
            .into_iter()
            .filter(move |chain| announcement.claim(claim.key, *chain) == Some(claim))
            .chain([claim.chain])
    }

    /// Strips an announcement of every signature that isn't a valid proof.
    ///
    /// Anyone can send an announcement, so this also drops duplicate claims and limits unrelated
    /// ones, which would otherwise slow down every signing request.
    pub(super) fn verify(&self, sender: Fingerprint, announcement: &mut Announcement) {
        // Without an enabled key there is nothing to slow down, and a lost node's report must stay
        // complete.
        let has_enabled_key = self.state.keys.values().any(|key| key.enabled);
        let limit_unknown = has_enabled_key && self.lost_cluster_of(sender).is_none();

        let mut seen = BTreeSet::new();
        let mut forged_count: usize = 0;
        let mut unknown_count: usize = 0;

        // The caller has already looked for a fencing order (row 1), and no other row uses them.
        announcement.orders.clear();
        for mut claim in std::mem::take(&mut announcement.claims) {
            if !seen.insert((claim.key, claim.chain)) {
                continue;
            }
            let key = self.state.keys.get(&claim.key);

            // Verification is expensive, so do it only for a signature that would prove something.
            if !self.is_proof(&claim) || forged_count >= FORGED_MAX {
                claim.last_signed = None;
            }
            if let Some(last) = &claim.last_signed
                && !key.is_some_and(|key| has_valid_signature(key, last))
            {
                claim.last_signed = None;
                forged_count = forged_count.saturating_add(1);
            }

            let is_known =
                key.is_some_and(|key| claim.chain.is_none() || chains(key).contains(&claim.chain));
            if limit_unknown && !is_known {
                if unknown_count >= UNKNOWN_MAX {
                    continue;
                }
                unknown_count = unknown_count.saturating_add(1);
            }
            announcement.claims.push(claim);
        }
    }

    /// Returns this cluster's own claim for `key` on `chain`.
    pub(super) fn claim(&self, key: PublicKeyHash, chain: Option<ChainId>) -> Option<Claim> {
        Claim::for_key(key, self.state.keys.get(&key)?, chain)
    }

    pub(super) fn lost_cluster_of(
        &self,
        fingerprint: Fingerprint,
    ) -> Option<(ClusterId, &LostCluster)> {
        self.lost_clusters().find(|(_, lost)| {
            lost.nodes
                .values()
                .any(|node| node.member.fingerprint == fingerprint)
        })
    }

    /// Returns the lost clusters by ID, excluding this cluster, which a stored state can list by
    /// mistake.
    pub(super) fn lost_clusters(&self) -> impl Iterator<Item = (ClusterId, &LostCluster)> {
        self.state
            .lost_clusters
            .iter()
            .map(|(id, lost)| (*id, lost))
            .filter(|(id, _)| Some(*id) != self.cluster)
    }

    /// Returns whether the claim's signature proves another signer, assuming that it is valid.
    fn is_proof(&self, claim: &Claim) -> bool {
        let Some(last) = &claim.last_signed else {
            return false;
        };
        let Some(key) = self.state.keys.get(&claim.key) else {
            return false;
        };

        last.key == claim.key
            && newer_foreign_message(key, last)
                .is_some_and(|message| Some(message.chain()) == claim.chain)
    }

    /// Returns whether we have a fencing order for the sender, signed by a key that it knows.
    fn can_fence(&self, sender: Fingerprint, announcement: &Announcement) -> bool {
        let Some((_, lost)) = self.lost_cluster_of(sender) else {
            return false;
        };
        lost.orders
            .keys()
            .any(|key| announcement.claims.iter().any(|claim| claim.key == *key))
    }

    /// Returns whether any of a key's watermarks on `chain` is below the last round of `level`.
    fn is_open(&self, hash: PublicKeyHash, chain: ChainId, level: Level) -> bool {
        let Some(key) = self.state.keys.get(&hash) else {
            return false;
        };
        if key.policy.chains.first_level(chain).is_none() {
            return false;
        }

        let last_round = LevelRound::new(level, Round::MAX);
        Kind::ALL.iter().any(|kind| {
            key.watermarks
                .get(&(chain, *kind))
                .is_none_or(|watermark| watermark.level_round < last_round)
        })
    }

    fn is_removed(&self, fingerprint: Fingerprint) -> bool {
        self.state.nodes.values().any(|node| {
            node.status == NodeStatus::Removed && node.member.fingerprint == fingerprint
        })
    }
}

/// Returns the records in `lost` that a fenced node's report adds or changes.
fn updated_lost_nodes(
    lost: &LostCluster,
    announcement: &Announcement,
) -> Option<BTreeMap<NodeId, LostNode>> {
    // The sender may know of members that the recovery didn't, and those need fencing too.
    let mut nodes = lost.nodes.clone();
    for (announced_id, member) in &announcement.members {
        let is_known = nodes.values().any(|node| node.member == *member);
        if is_known || nodes.len() >= LOST_NODES_MAX {
            continue;
        }
        if mutant::active(Mutant::MembersNotHandedOver) {
            continue;
        }

        // A cluster that was restored from old disks may have assigned the same ID twice.
        let free_id = [*announced_id]
            .into_iter()
            .chain((1..).map(NodeId))
            .find(|id| !nodes.contains_key(id))?;
        nodes.insert(
            free_id,
            LostNode {
                member: member.clone(),
                stopped: false,
            },
        );
    }
    for node in nodes.values_mut() {
        node.stopped |= announcement.fenced_nodes.contains(&node.member.fingerprint);
    }

    // Keep only what the replicated state doesn't reflect yet.
    nodes.retain(|id, node| lost.nodes.get(id) != Some(node));
    Some(nodes)
}

/// Row 3: returns the signed message if it proves that another signer is using `key`.
///
/// `key` must have been read after a read barrier. With a stale state, this cluster's own latest
/// signature would look like proof.
pub(crate) fn verify_other_signer(
    key: &EnrolledKey,
    last: &LastSigned,
) -> Option<ConsensusMessage> {
    let message = newer_foreign_message(key, last)?;
    if !has_valid_signature(key, last) {
        return None;
    }
    Some(message)
}

/// Returns the message if this cluster can't have signed it, and hasn't moved past its level.
///
/// Ignoring older messages makes a replay harmless. It also means that the cluster that signed most
/// recently, and so has the highest watermark, is the one that continues.
fn newer_foreign_message(key: &EnrolledKey, last: &LastSigned) -> Option<ConsensusMessage> {
    let message = last.message()?;
    if !key.enabled {
        return None;
    }

    let chain = message.chain();
    let level = message.level_round().level;
    let highest = key.highest_watermark(chain).map(|highest| highest.level);
    if level < key.policy.chains.first_level(chain)? || Some(level) < highest {
        return None;
    }

    // A first level for all chains was chosen for the chain that the key uses. On any other chain,
    // it can't tell an old signature from a recent one.
    let is_unused_chain = matches!(key.policy.chains, Chains::Any { .. })
        && highest.is_none()
        && !key.watermarks.is_empty();
    if is_unused_chain || key.may_have_signed(&message) {
        return None;
    }
    Some(message)
}

fn has_valid_signature(key: &EnrolledKey, last: &LastSigned) -> bool {
    if mutant::active(Mutant::CardSignatureUnverified) {
        return true;
    }
    key.public_key.verify(&last.bytes, &last.signature).is_ok()
}

#[cfg(test)]
mod tests;
