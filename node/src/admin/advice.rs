//! Says in words how safe the cluster is, and what an operator should do next.

use std::collections::BTreeSet;

use raft_store::hello::Power;
use rules::state::NodeStatus;

use super::signing::{Outlook, Signing};
use super::types::{NodeReport, Status};
use crate::cluster::{Rival, Verdict};
use crate::exit::{Exit, ExitError};
use crate::peers::tls_transport::OTHER_VERSION;

/// A stranger can invent many keys.
const RIVALS_SHOWN: usize = 4;

impl Status {
    /// Returns the name of this node.
    pub fn own_name(&self) -> &str {
        let own = self.nodes.iter().find(|node| self.me == Some(node.id));
        own.map_or("this node", |node| &node.name)
    }

    /// Returns a name and the host of each voter. A load balancer needs different names.
    pub fn hosts(&self) -> Vec<(String, &str)> {
        let names: BTreeSet<_> = self.nodes.iter().map(|node| &node.name).collect();
        let name = |node: &NodeReport| match names.len() == self.nodes.len() {
            true => node.name.clone(),
            false => format!("n{}", node.id),
        };
        let voters = self.nodes.iter().filter(|node| node.votes);
        voters.filter_map(|node| Some((name(node), node.address.rsplit_once(':')?.0))).collect()
    }

    /// Returns the id of the node with this name, address or id. An id need not be a member any more.
    pub fn find(&self, text: &str) -> Result<u64, ExitError> {
        let mut found = self.nodes.iter().filter(|node| {
            let host = node.address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']));
            node.name.eq_ignore_ascii_case(text) || node.address == text || host == Some(text)
        });
        let what = match (text.parse(), found.next(), found.next()) {
            (Ok(id), ..) | (_, Some(&NodeReport { id, .. }), None) => return Ok(id),
            (_, None, _) => "is not the id of a node, nor its name or address",
            _ => "stands for several nodes, so use an id",
        };
        Err(ExitError::new(Exit::Config, format!("{text:?} {what}; see `quorate cluster status`")))
    }

    /// Returns the number of enabled keys that no responding node can sign with.
    pub fn keys_without_signer(&self) -> usize {
        let nodes = || self.nodes.iter().filter(|node| node.role != "unknown");
        let mut keys: BTreeSet<_> = nodes().flat_map(|node| node.can_sign.keys()).collect();
        keys.retain(|key| !nodes().any(|node| node.can_sign.get(*key) == Some(&true)));
        keys.len()
    }

    /// Says that another signer uses a key or may do so, or that a baker was denounced.
    pub fn stake_at_risk(&self) -> Option<Signing> {
        let bad = |title, reason| Some(Signing::new(Outlook::Bad, title, reason));
        if let Some(key) = self.keys.iter().find(|key| key.other_signer.is_some()) {
            // While that cluster runs, the advice must not enable the key.
            let rival = self.rivals.iter().find(|it| it.key == key.key && it.verdict == Verdict::Elsewhere);
            let reason = rival.map(|rival| format!("it is disabled here, because {rival}"));
            return bad("another signer uses your key", reason.or_else(|| key.problem.clone())?);
        }
        if let Some(rival) = self.rivals.iter().find(|rival| rival.is_dangerous()) {
            return bad("another cluster has your key", rival.to_string());
        }
        let denounced = self.keys.iter().find(|key| key.denunciations > 0)?;
        bad("your stake is at risk", denounced.problem.clone()?)
    }

    /// Says what to do about the first rivals. A key that has moved to another cluster is no problem while
    /// this one has others. The first line of the status is not repeated.
    pub fn rival_warnings(&self) -> Vec<String> {
        let rivals = self.rivals.iter().filter(|rival| self.has_no_key() || rival.verdict >= Verdict::Warn);
        let texts = rivals.take(RIVALS_SHOWN).map(ToString::to_string);
        texts.filter(|text| !self.signing.reason.contains(text)).collect()
    }

    /// Returns the rival that has the key instead, if this cluster has no enabled one.
    pub fn rival_instead(&self) -> Option<&Rival> {
        let is_ours = |rival: &&Rival| self.keys.is_empty() || self.keys.iter().any(|it| it.key == rival.key);
        self.rivals.iter().find(is_ours).filter(|_| self.has_no_key())
    }

    /// Returns whether this cluster has no enabled key, because another one signs instead.
    pub fn has_given_way(&self) -> bool {
        let is_found = self.keys.iter().any(|key| key.other_signer.is_some());
        self.has_no_key() && is_found || self.rival_instead().is_some()
    }

    pub(super) fn has_no_key(&self) -> bool {
        self.nodes.iter().all(|node| node.can_sign.is_empty())
    }

    /// Returns the first reason why this node gets no signature, whatever the baker asks for.
    pub(super) fn cannot_sign(&self) -> Option<Signing> {
        let none = "your baker gets no signatures";
        let here = "your baker gets no signatures from this node";
        let bad = |title, reason: String| Some(Signing::new(Outlook::Bad, title, reason));
        let wait = |title, reason: String| Some(Signing::new(Outlook::Warning, title, reason));
        if let Some(rival) = self.rival_instead() {
            return bad(here, rival.to_string());
        }
        if let Some(next) = self.bootstrap_next() {
            return wait("your baker gets no signatures yet", next);
        }
        let own = self.nodes.iter().find(|node| self.me == Some(node.id));
        if own.is_some_and(|own| own.draining) {
            let next = "your load balancer uses the other nodes, if there are any".to_owned();
            return wait("this node is shutting down", next);
        }
        if self.settling && (self.may_fail.is_none() || self.leader.is_none()) {
            let next = "it still connects to the others; look again in a few seconds".to_owned();
            return wait("this node has just started", next);
        }
        if self.may_fail.is_none() {
            if let Some(next) = self.other_version_next() {
                return bad(here, next);
            }
            let reason = "it reaches no majority of the nodes; start the others, and check the network";
            return bad(here, reason.to_owned());
        }
        if self.leader.is_none() {
            let reason = "there is no leader; check that a majority of the nodes is running";
            return bad(here, reason.to_owned());
        }
        let keys = self.nodes.iter().flat_map(|node| node.can_sign.keys());
        let keys: BTreeSet<_> = keys.collect();
        let cannot = !keys.is_empty() && self.keys_without_signer() == keys.len();
        cannot.then(|| self.summary()).and_then(|reason| bad(none, reason))
    }

    /// Says where `quorate cluster bootstrap` must still run.
    fn bootstrap_next(&self) -> Option<String> {
        let nodes = self.bootstrap_on.join(" and ");
        let next = format!("run the same `quorate cluster bootstrap` command on {nodes} too");
        (!nodes.is_empty()).then_some(next)
    }

    /// Says what to do if other nodes run a version that cannot talk to this one.
    fn other_version_next(&self) -> Option<String> {
        let others = self.nodes.iter().filter(|node| is_other_version(node));
        let others: Vec<_> = others.map(|node| format!("node {}", node.id)).collect();
        let next = match self.may_fail {
            _ if others.is_empty() => return None,
            Some(_) => "install the newest version there, and restart it",
            None => "stop all nodes, install the newest version on each, and start them all; nothing is lost",
        };
        let others = others.join(" and ");
        Some(format!("the version on {others} cannot talk to the one here: {next}"))
    }

    /// Says how many nodes may fail now.
    pub fn summary(&self) -> String {
        if let Some(next) = self.bootstrap_next() {
            return format!("no majority yet: {next}");
        }
        if self.may_fail.is_some() && self.has_no_key() {
            return match self.rival_instead().is_none() {
                true => "no key may sign; `quorate key list` shows the next command for each",
                false => "no key may sign here",
            }
            .to_owned();
        }
        let keys = self.keys_without_signer();
        if keys > 0 && self.may_fail.is_some() {
            return format!("no node can sign with {keys} of the keys; run `quorate key check`");
        }
        let voters: Vec<_> = self.nodes.iter().filter(|node| node.votes).collect();
        let all = voters.len();
        match self.may_fail {
            Some(count) => format!("{count} of {all} nodes may fail now"),
            None => {
                let here = voters.iter().filter(|node| node.role != "unknown").count();
                format!("no majority: this node reaches {here} of {all} nodes")
            }
        }
    }

    /// Returns what matters most, for the last line of a command: the first one may be out of sight.
    pub fn conclusion(&self) -> String {
        match self.signing.outlook {
            Outlook::Bad => self.signing.to_string(),
            Outlook::Good | Outlook::Warning => self.summary(),
        }
    }

    /// Says what to do if a node was added, but does not know any member that it could ask.
    pub fn joins_nobody(&self, node: &NodeReport) -> Option<String> {
        let error = node.error.as_deref().unwrap_or_default();
        let trusts_nobody = node.status == NodeStatus::Joining && error.contains("CertificateUnknown");
        trusts_nobody.then(|| {
            format!(
                "node {} does not know this cluster; run `quorate init --again --join {}` there, then \
                 `quorate cluster replace {} MEMBER` here, with the line that it prints",
                node.id, self.member, node.id
            )
        })
    }

    /// Says what to do next, if there is anything.
    pub fn advice(&self) -> Vec<String> {
        let mut advice = Vec::new();
        if !self.bootstrap_on.is_empty() || self.rival_instead().is_some() {
            return advice;
        }
        if self.backup_age_s.is_none() {
            advice.push("no backup yet; run `quorate watermarks export --out DIR`".to_owned());
        }
        let newest = self.nodes.iter().filter_map(version).max();
        let outdated = self.nodes.iter().filter(|node| version(node).is_some() && version(node) != newest);
        // The leader last, because it must transfer leadership first.
        let mut outdated: Vec<_> = outdated.collect();
        outdated.sort_by_key(|node| self.leader == Some(node.id));
        // A restart would stop all signing if no node may fail.
        let may_restart = self.may_fail > Some(0) || self.nodes.len() == 1;
        if let Some(next) = outdated.first().filter(|_| may_restart) {
            advice.push(format!(
                "the nodes run different versions; install the newest one on node {} next, and restart it",
                next.id
            ));
        }
        let other_version = self.other_version_next();
        if self.may_fail.is_none() {
            advice.push(other_version.unwrap_or_else(|| {
                "if this cluster was recovered on other machines, switch this node off: both would sign, and \
                 you would get slashed. Otherwise look at the other nodes, because they may still sign; start \
                 those that are off, and check the network. If most of them are lost permanently, see `quorate \
                 cluster recover --help`"
                    .to_owned()
            }));
            return advice;
        }
        advice.extend(other_version);
        for node in &self.nodes {
            advice.extend(self.joins_nobody(node));
            if is_other_version(node) {
                continue;
            }
            if node.status == NodeStatus::Voter && node.role == "unknown" {
                advice.push(format!(
                    "node {} does not respond; if it is lost, run `quorate invite`. By hand: run `quorate init --join {}` on a new \
                     machine, then `quorate cluster replace {} MEMBER` here, with the line that it prints",
                    node.id, self.member, node.id
                ));
                continue;
            }
            if matches!(node.power, Power::Battery | Power::LowBattery) {
                advice.push(format!("node {} runs on a battery", node.id));
            }
            let unusable = node.can_sign.values().filter(|can_sign| !**can_sign);
            match unusable.count() {
                0 => {}
                count => advice.push(format!(
                    "node {} cannot sign with {count} of {} keys; run `quorate key check`",
                    node.id,
                    node.can_sign.len()
                )),
            }
        }
        advice
    }
}

impl NodeReport {
    /// Returns its name and its address.
    pub fn describe(&self) -> String {
        format!("{} ({})", self.name, crate::peers::invitation::short(&self.address))
    }
}

fn is_other_version(node: &NodeReport) -> bool {
    let error = node.error.as_deref();
    error.is_some_and(|error| error.contains(OTHER_VERSION))
}

/// Returns the numbers in the version of a node.
fn version(node: &NodeReport) -> Option<Vec<u64>> {
    let parts = node.version.as_ref()?.split('.');
    parts.map(|part| part.parse().ok()).collect()
}

/// Formats a duration in its largest unit.
pub fn duration(seconds: u64) -> String {
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    let fits = units.into_iter().find(|(unit, _)| seconds.checked_div(*unit) >= Some(2));
    match fits {
        Some((unit, name)) => format!("{} {name}", seconds.checked_div(unit).unwrap_or(0)),
        None if seconds == 1 => "1 second".to_owned(),
        None => format!("{seconds} seconds"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the status of node 1, which reaches no node that runs 5d0fd31.
    fn status(may_fail: Option<usize>, old: &[u64]) -> Status {
        let node = |id: u64| {
            let error = old.contains(&id).then_some(OTHER_VERSION);
            json!({
                "id": id, "address": "n:7101", "fingerprint": "0a".repeat(32), "status": "voter", "votes": true,
                "role": if error.is_some() { "unknown" } else { "follower" }, "error": error, "can_sign": {},
                "draining": false, "formats": [],
            })
        };
        let nodes: Vec<_> = (1..=3).map(node).collect();
        let status = json!({
            "version": "0.2.0", "me": 1, "joining": false, "member": "", "term": 1, "nodes": nodes,
            "may_fail": may_fail, "backup_age_s": 1, "warnings": [],
        });
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn an_incompatible_version_needs_all_nodes_to_stop_r34() {
        let status = status(None, &[2, 3]);
        let advice = status.advice();
        let [next] = advice.as_slice() else { panic!("{advice:?}") };
        assert!(next.contains("node 2 and node 3") && next.contains("stop all nodes"), "{next}");
        let reason = status.cannot_sign().unwrap().to_string();
        assert!(reason.contains("stop all nodes"), "{reason}");
    }

    #[test]
    fn the_last_node_of_another_version_is_not_replaced_r34() {
        let advice = status(Some(0), &[3]).advice().join("\n");
        assert!(advice.contains("install the newest version there"), "{advice}");
        assert!(!advice.contains("stop all nodes") && !advice.contains("cluster replace"), "{advice}");
    }
}
