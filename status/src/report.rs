//! The facts combined with their diagnosis.
//!
//! `--json` prints these types, so fields can be added but never renamed or removed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Deref;

use rules::NodeId;
use rules::names::Version;
use serde::{Deserialize, Serialize};
use tezos::{Kind, Level, PublicKeyHash};

use crate::diagnose::registration::is_unregistered;
use crate::diagnose::{activation_notice, bakers, diagnose, load_balancers};
use crate::indexed_facts::IndexedFacts;
use crate::phrasing::{count_noun, explain_unsupported_version};
use crate::{
    Activation, Allowances, Code, Facts, Headline, KeyFacts, KeyState, KeyView, OtherSignerProof,
    Problem, Reason, RejectedRequest, Severity,
};

/// Limits problems of one kind, which would otherwise bury the rest in a cluster with many keys.
const SIMILAR_PROBLEMS_MAX: usize = 4;
const REJECTED_REQUESTS_MAX: usize = 10;

/// The status of a cluster, as one node sees it.
///
/// Versions before 0.13.0 omit some fields, here and in the nested types. Their defaults claim nothing, and
/// let a command report that the local node still runs such a version.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Status {
    #[serde(flatten)]
    pub facts: Facts,
    problems: Vec<Problem>,
    /// The same list before similar problems were left out, if any were.
    #[serde(skip)]
    unabridged: Option<Vec<Problem>>,
    /// The text of each problem that can cost rewards.
    pub warnings: Vec<String>,
    pub signing: Headline,
    /// The urgent problem that suspends the monitoring pings and makes `GET /baking` fail.
    pub not_baking: Option<String>,
    pub keys: Vec<KeyCycleStats>,
    /// Recently refused or failed requests, newest first.
    pub unsigned: Vec<RejectedRequest>,
    /// Each host that regularly sends health checks, with the running nodes that it checks.
    pub load_balancers: BTreeMap<IpAddr, BTreeSet<NodeId>>,
}

impl Status {
    /// Diagnoses the facts.
    pub fn new(facts: Facts) -> Self {
        let indexed = IndexedFacts::new(&facts);
        let diagnosed = diagnose(&indexed);

        let mut urgent_by_key = BTreeMap::new();
        for problem in diagnosed.iter().filter(|problem| problem.stops_baking()) {
            if let Some(key) = problem.key {
                urgent_by_key.entry(key).or_insert(problem);
            }
        }
        let keys = facts
            .all_keys()
            .map(|key| KeyCycleStats::new(&indexed, key, urgent_by_key.get(&key.hash).copied()))
            .collect();

        let problems = collapse_similar(&diagnosed);
        Self {
            warnings: problems
                .iter()
                .filter(|problem| problem.is_warning_or_worse())
                .map(Problem::to_string)
                .collect(),
            signing: Headline::diagnose(&indexed, &problems),
            not_baking: problems
                .first()
                .filter(|problem| problem.stops_baking())
                .map(Problem::to_string),
            unabridged: (diagnosed.len() > problems.len()).then_some(diagnosed),
            problems,
            load_balancers: load_balancers(&Vec::from_iter(facts.reachable_voters())),
            keys,
            unsigned: latest_rejections(&facts),
            facts,
        }
    }

    /// Returns the problems, most serious first.
    pub fn problems(&self) -> Vec<Problem> {
        self.problems.clone()
    }

    /// Includes the problems that only appear as a number on a screen, because each must still alert.
    pub(crate) fn all_problems(&self) -> &[Problem] {
        self.unabridged.as_ref().unwrap_or(&self.problems)
    }

    /// Returns whether the keys are listed under their bakers.
    pub fn has_several_bakers(&self) -> bool {
        let mut bakers = self.keys.iter().filter_map(|key| key.delegate);
        bakers
            .next()
            .is_some_and(|first| bakers.any(|other| other != first))
    }

    /// Returns whether the node that sent this status can run beside this program.
    pub fn is_from_supported_version(&self) -> bool {
        let version = self.version.parse::<Version>();
        version.is_ok_and(|version| version.is_supported())
    }

    /// Adds the problem that the sender is too old, which it can't know itself. The rest of its
    /// status may be incomplete, and must not pass for a healthy one.
    pub fn report_unsupported_version(&mut self) {
        if self.is_from_supported_version() {
            return;
        }

        let diagnosis = format!("This node {}", explain_unsupported_version(&self.version));
        let problem = Problem::new(Code::OtherVersion, Severity::Soon, diagnosis)
            .with_fix("Until then, this report may lack some of the node's problems.");
        self.signing.include(&problem);
        self.warnings.push(problem.to_string());
        let position = self
            .problems
            .partition_point(|other| other.severity < problem.severity);
        self.problems.insert(position, problem);
    }

    /// Returns whether an urgent problem has suspended the monitoring pings of a cluster that has
    /// finished its setup.
    pub const fn has_outage(&self) -> bool {
        self.not_baking.is_some() && !self.keys.is_empty()
    }

    /// Returns whether the baker's active keys are meant to be in its previous signer.
    pub fn is_migrating(&self) -> bool {
        self.problems()
            .iter()
            .any(|problem| problem.code == Code::Migrating)
    }

    /// Returns whether this cluster has no enabled key because it deferred to another signer.
    pub fn has_deferred_to_other_signer(&self) -> bool {
        let is_ours = |key| self.keys.is_empty() || self.keys.iter().any(|stats| stats.key == key);
        let has_rival = self.rivals.iter().any(|rival| is_ours(rival.key));
        let has_other_signer = self.keys.iter().any(|key| key.other_signer.is_some());

        self.has_no_enabled_key() && (has_other_signer || has_rival)
    }

    /// Describes the cluster's fault tolerance.
    pub fn fault_tolerance_summary(&self) -> String {
        let voters = self.voters().count();
        if voters == 0 {
            return "No quorum: this node has not reached its cluster yet.".to_owned();
        }
        let Some(may_fail) = self.fault_tolerance else {
            let reachable = self.reachable_voters().count();
            let name = self.own_name();
            return format!("No quorum: {name} can reach only {reachable} of {voters} nodes.");
        };
        if self.has_no_enabled_key() {
            return "No key is enabled.".to_owned();
        }

        let unusable = self
            .keys
            .iter()
            .filter(|stats| {
                self.reachable_voters()
                    .all(|node| node.can_sign.get(&stats.key) == Some(&false))
            })
            .count();
        if unusable > 0 {
            return format!("No node can sign with {unusable} of the keys.");
        }

        if may_fail == 0 && self.leader.is_none() {
            return "Fault tolerance: 0 nodes. The cluster has no leader.".to_owned();
        }
        if may_fail == 0 {
            let failure = if voters > 1 { "Another" } else { "Any" };
            return format!("Fault tolerance: 0 nodes. {failure} failure could stop signing.");
        }
        let noun = if may_fail == 1 { "node" } else { "nodes" };
        format!("Fault tolerance: {may_fail} {noun}.")
    }

    /// Returns the rejected requests, apart from those that an observation period is meant to
    /// refuse. The key's own summary explains that period for as long as it lasts.
    pub(crate) fn unexpected_rejections(&self) -> impl Iterator<Item = RejectedRequest> {
        self.unsigned
            .iter()
            .filter(|request| request.reason != Reason::BelowFirstLevel)
            .map(|request| RejectedRequest {
                sender: self.describe_host(&request.sender),
                ..request.clone()
            })
    }

    /// Uses `can_sign`, which has an entry for each enabled key, because JSON omits `enrolled`.
    fn has_no_enabled_key(&self) -> bool {
        self.nodes.iter().all(|node| node.can_sign.is_empty())
    }
}

impl Deref for Status {
    type Target = Facts;

    fn deref(&self) -> &Facts {
        &self.facts
    }
}

/// Lists rejected requests, newest first. If there are too many, strangers' requests are left out
/// before the baker's.
fn latest_rejections(facts: &Facts) -> Vec<RejectedRequest> {
    let mut groups: Vec<_> = facts.rejections_from_anyone().collect();
    groups.sort_by_key(|requests| (requests.attribution, requests.last.age_s));
    groups.truncate(REJECTED_REQUESTS_MAX);

    groups.sort_by_key(|requests| requests.last.age_s);
    groups
        .iter()
        .map(|requests| requests.last.clone())
        .collect()
}

fn collapse_similar(sorted: &[Problem]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for similar in sorted.chunk_by(|a, b| a.severity == b.severity && a.code == b.code) {
        problems.extend(similar.iter().take(SIMILAR_PROBLEMS_MAX).cloned());

        let omitted = similar.len().saturating_sub(SIMILAR_PROBLEMS_MAX);
        if omitted > 0
            && let Some(last) = problems.last_mut()
        {
            last.diagnosis = format!("{} (and {omitted} more like it)", last.diagnosis);
            // It now stands for the others, so no baker host may dismiss it as another baker's.
            let mut others = similar.iter().skip(SIMILAR_PROBLEMS_MAX);
            last.delegate
                .take_if(|baker| others.any(|other| other.delegate != Some(*baker)));
        }
    }
    problems
}

/// A key's activity in the current cycle, or since midnight UTC if the cycle is unknown.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct KeyCycleStats {
    pub key: PublicKeyHash,
    /// The address of the key's baker, if it is known.
    pub delegate: Option<PublicKeyHash>,
    /// What that baker uses the key for, if the chain shows it.
    pub state: Option<KeyState>,
    /// A one-line summary.
    pub text: String,
    pub attestations: u32,
    /// The chain's count of the delegate's missed attestations, if known.
    pub missed: Option<u32>,
    pub blocks: u32,
    pub blocks_due: Option<u32>,
    /// How many of the cycle's allowed misses the delegate has used.
    #[serde(default)]
    pub allowance: Allowances,
    /// With redundant bakers, the last level signed for each baker's authorized key.
    #[serde(default)]
    pub bakers: BTreeMap<PublicKeyHash, Level>,
    /// The number of pending denunciations of the delegate.
    pub denunciations: u32,
    /// Proof of another signer, for as long as it keeps the key disabled.
    pub other_signer: Option<OtherSignerProof>,
    /// When the key becomes active, if it is pending.
    pub activation: Option<Activation>,
    /// The key's urgent problem and its fix.
    pub problem: Option<String>,
}

impl KeyCycleStats {
    fn new<'a>(facts: &IndexedFacts<'a>, key: KeyView<'a>, problem: Option<&Problem>) -> Self {
        Self {
            key: key.hash,
            delegate: key.baker_address(),
            state: key.state(),
            text: describe_key(facts, key),
            attestations: key.attestations,
            missed: key.misses().count,
            blocks: key.blocks,
            blocks_due: key.blocks_due,
            allowance: facts
                .baker_shown_under(key)
                .map_or_default(|baker| baker.allowances),
            bakers: key.last_level_by_baker.clone(),
            denunciations: key.delegate().map_or(0, |baker| baker.denunciations),
            other_signer: reason_for_stop(&key).cloned(),
            activation: key.activation(),
            problem: problem.map(Problem::to_string),
        }
    }
}

/// Returns the proof of another signer for which the key is disabled.
fn reason_for_stop(key: &KeyFacts) -> Option<&OtherSignerProof> {
    let (proof, _) = key.other_signer.as_ref()?;
    (!key.enabled).then_some(proof)
}

fn describe_key(facts: &IndexedFacts<'_>, key: KeyView<'_>) -> String {
    if let Some(proof) = reason_for_stop(&key) {
        let evidence = if proof.shown_by.is_some() {
            "signature"
        } else {
            "preattestation"
        };
        return format!(
            "disabled: another signer made this {evidence} for level {} round {}: {}",
            proof.level, proof.round, proof.signature
        );
    }

    let counts = describe_counts(key);
    if !key.enabled {
        return format!("disabled; {counts}");
    }
    // A companion key is only as much in doubt as its consensus key.
    let unregistered = if key.baker().is_none() && facts.has_key_without_baker {
        "not registered, or its baker is unknown"
    } else {
        "not registered for your baker"
    };
    match (is_unregistered(facts, key), activation_notice(facts, key)) {
        (true, Some(notice)) => return format!("{unregistered}; {notice}"),
        (true, None) => return unregistered.to_owned(),
        (false, Some(notice)) => return notice,
        (false, None) => {}
    }
    if key.is_presumed_retired {
        return format!("presumed retired; {counts}");
    }
    let is_idle = key.delegate().is_some() && !key.is_expected_to_bake();
    if is_idle || key.state() == Some(KeyState::Replaced) {
        return format!("not the baker's active key; {counts}");
    }
    format!("{counts}{}", bakers::summary(&key))
}

fn describe_counts(key: KeyView<'_>) -> String {
    let at_least = if key.has_incomplete_counts {
        "at least "
    } else {
        ""
    };
    let mut text = format!(
        "today {at_least}{}",
        count_noun(key.attestations, "attestation")
    );
    if let Some(missed) = key.misses().count {
        text.push_str(&format!(", {missed} missed"));
    }

    if !key.policy.kinds.contains(&Kind::Block) {
        return text;
    }
    match key.blocks_due {
        Some(due) => format!("{text}; {} of {}", key.blocks, count_noun(due, "block")),
        None => format!("{text}; {}", count_noun(key.blocks, "block")),
    }
}
