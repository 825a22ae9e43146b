//! The facts together with what follows from them. `--json` prints this, so fields are only added.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Deref;

use serde::{Deserialize, Serialize};
use tezos::{Kind, Level, PublicKeyHash};

use crate::diagnose::{activation_notice, bakers, diagnose, load_balancers};
use crate::words::count;
use crate::{Code, Cost, Facts, Finding, Headline, KeyFacts, Problem, UnsignedRequest};

/// How many problems of one kind are listed. With many keys, they would hide the rest.
const ALIKE_MAX: usize = 4;
/// How many requests without a signature are listed.
const UNSIGNED_MAX: usize = 10;

/// The status of a cluster, as one node sees it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Status {
    /// What the node knows.
    #[serde(flatten)]
    pub facts: Facts,
    /// What is wrong, the most expensive first. `None` from a node that still runs 0.6.0 or earlier.
    problems: Option<Vec<Problem>>,
    /// Those that can cost rewards, each in one line.
    pub warnings: Vec<String>,
    /// Whether the baker gets signatures.
    pub signing: Headline,
    /// Why the baker needs attention. While there is a reason, heartbeats stop and `GET /baking` fails.
    pub not_baking: Option<String>,
    /// What each key has signed and missed today.
    pub keys: Vec<KeyToday>,
    /// The last requests that were not signed, the newest first.
    pub unsigned: Vec<UnsignedRequest>,
    /// Each host that regularly sends health checks, with the IDs of the running nodes that it checks.
    pub load_balancers: BTreeMap<IpAddr, BTreeSet<u64>>,
}

/// What a key has done today: in this cycle, or since midnight UTC if no octez-node tells the cycle.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct KeyToday {
    /// The key.
    pub key: PublicKeyHash,
    /// All of this in one line.
    pub text: String,
    /// The number of levels that it has attested.
    pub attestations: u32,
    /// The number of levels that the chain counts as missed for its baker, if that is known.
    pub missed: Option<u32>,
    /// The number of its blocks.
    pub blocks: u32,
    /// The number of blocks that it should have made, if that is known.
    pub blocks_due: Option<u32>,
    /// If it has several authorized keys: those that have baked, each with the last level that it got.
    #[serde(default)]
    pub bakers: BTreeMap<PublicKeyHash, Level>,
    /// The number of pending denunciations of its baker.
    pub denunciations: u32,
    /// The proof that another signer uses it, while that keeps it disabled.
    pub other_signer: Option<Finding>,
    /// What needs attention now, and what to do.
    pub problem: Option<String>,
}

impl Status {
    /// Finds out what is wrong.
    pub fn new(facts: Facts) -> Self {
        let all = diagnose(&facts);
        let urgent = all.iter().rev().filter(|problem| problem.stops_baking());
        let urgent: BTreeMap<_, _> = urgent
            .filter_map(|problem| Some((problem.key?, problem)))
            .collect();
        let keys = facts
            .enrolled
            .values()
            .map(|key| today(&facts, key, urgent.get(&key.hash).copied()))
            .collect();
        let mut problems = Vec::new();
        for alike in all.chunk_by(|one, other| (one.cost, one.code) == (other.cost, other.code)) {
            problems.extend(alike.iter().take(ALIKE_MAX).cloned());
            if let Some((last, more @ 1..)) =
                problems.last_mut().zip(alike.len().checked_sub(ALIKE_MAX))
            {
                last.what = format!("{} (and {more} more like it)", last.what);
            }
        }
        let mut unsigned: Vec<_> = facts.unsigned().map(|it| it.last.clone()).collect();
        unsigned.sort_by_key(|request| request.age_s);
        unsigned.truncate(UNSIGNED_MAX);
        Self {
            warnings: problems
                .iter()
                .filter(|it| it.cost <= Cost::Later)
                .map(Problem::to_string)
                .collect(),
            signing: Headline::of(&facts, &problems),
            not_baking: problems
                .first()
                .filter(|it| it.stops_baking())
                .map(Problem::to_string),
            problems: Some(problems),
            load_balancers: load_balancers(&Vec::from_iter(facts.answering())),
            keys,
            unsigned,
            facts,
        }
    }

    /// Returns what is wrong, the most expensive first. After an upgrade, the old node runs until it is restarted. It
    /// has only texts.
    pub fn problems(&self) -> Vec<Problem> {
        self.problems.clone().unwrap_or_else(|| {
            let now = self
                .not_baking
                .iter()
                .map(|text| Problem::new(Code::Other, Cost::Now, text));
            now.chain(
                self.warnings
                    .iter()
                    .map(|text| Problem::new(Code::Other, Cost::Later, text)),
            )
            .collect()
        })
    }

    /// Returns whether this cluster has no enabled key, because another one signs instead.
    pub fn has_given_way(&self) -> bool {
        let is_ours = |key| self.keys.is_empty() || self.keys.iter().any(|it| it.key == key);
        let is_found = self.keys.iter().any(|key| key.other_signer.is_some());
        self.has_no_key() && (is_found || self.rivals.iter().any(|rival| is_ours(rival.key)))
    }

    fn has_no_key(&self) -> bool {
        self.nodes.iter().all(|node| node.can_sign.is_empty())
    }

    /// Says how many nodes may fail now.
    pub fn summary(&self) -> String {
        let all = self.voters().count();
        let lacks = |key: &KeyToday| {
            let mut can_sign = self.answering().map(|node| node.can_sign.get(&key.key));
            can_sign.all(|can| can == Some(&false))
        };
        match (
            self.may_fail,
            self.keys.iter().filter(|key| lacks(key)).count(),
        ) {
            (None, _) => format!(
                "no majority: this node reaches {} of {all} nodes",
                self.answering().count()
            ),
            _ if self.has_no_key() => "no key may sign".to_owned(),
            (Some(count), 0) => format!("{count} of {all} nodes may fail now"),
            (_, keys) => format!("no node can sign with {keys} of the keys"),
        }
    }
}

impl Deref for Status {
    type Target = Facts;

    fn deref(&self) -> &Facts {
        &self.facts
    }
}

fn today(facts: &Facts, key: &KeyFacts, problem: Option<&Problem>) -> KeyToday {
    let (blocks, blocks_due) = key.blocks;
    let at_least = if key.is_partial { "at least " } else { "" };
    let missed = key
        .missed
        .map(|missed| format!(", {missed} missed"))
        .unwrap_or_default();
    let made = match blocks_due {
        _ if !key.policy.kinds.contains(&Kind::Block) => String::new(),
        Some(due) => format!("; {blocks} of {}", count(due, "block")),
        None => format!("; {}", count(blocks, "block")),
    };
    let counts = format!(
        "today {at_least}{}{missed}{made}",
        count(key.attestations, "attestation")
    );
    let other_signer = key.other_signer.clone().map(|(finding, _)| finding);
    let text = match &other_signer {
        Some(Finding {
            shown_by,
            level,
            round,
            signature,
            ..
        }) => {
            let what = if shown_by.is_some() {
                "signature"
            } else {
                "preattestation"
            };
            format!(
                "disabled: another signer made this {what} for level {level} round {round}: {signature}"
            )
        }
        None if !key.enabled => format!("disabled; {counts}"),
        None if let Some(waits) = activation_notice(facts, key) => waits,
        None if key.baker.is_some() && !key.bakes() => {
            format!("its baker uses another key now; {counts}")
        }
        None => format!("{counts}{}", bakers::summary(key)),
    };
    KeyToday {
        key: key.hash,
        text,
        attestations: key.attestations,
        missed: key.missed,
        blocks,
        blocks_due,
        bakers: key.bakers.clone(),
        denunciations: key.denunciations,
        other_signer,
        problem: problem.map(Problem::to_string),
    }
}
