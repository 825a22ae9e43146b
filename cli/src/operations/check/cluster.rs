//! The problems that the node knows, and what only a command can find out about the cluster.

use node::admin::KeyReports;
use node::keys::device::listeners::open_to_others;
use node::octez_node::OctezNode;
use status::words::{and, capital, duration};
use status::{Code, Cost, NodeReport, Problem, Status, needed_keys};
use tezos::{ChainId, OperationName, PublicKeyHash};

use super::findings::{Findings, found};
use super::signers;
use crate::Result;
use crate::local::AdminClient;
use crate::local::machine::Machine;
use crate::local::octez::Program;
use crate::local::old_signer::{self, LocalNode, Scan, Sighting};

pub(crate) async fn check(
    findings: &mut Findings,
    machine: &Machine,
    status: &Status,
) -> Result<()> {
    let (config, node, mut problems) = (machine.config()?, machine.node()?, status.problems());
    let headline = if status.not_baking.is_some() {
        status.signing.title.clone()
    } else {
        status.signing.to_string()
    };
    findings.title = (!headline.is_empty()).then(|| format!("{}.", capital(&headline)));
    let applied = |id| {
        status
            .nodes
            .iter()
            .find(|node| Some(node.id) == id)
            .and_then(|node| node.applied)
    };
    let is_cut_off = applied(status.me) < applied(status.leader)
        && problems.iter().any(|it| {
            matches!(
                it.code,
                Code::NewAddress | Code::LinkCut | Code::DiskHangs | Code::NodeBehind
            )
        });
    // Without a leader, the rest would only show what follows from that. Beside a rival, it would keep this cluster going.
    if status.leader.is_some() && !is_cut_off && !status.has_given_way() {
        let reports = node.keys().await?;
        let enabled = reports.enabled();
        findings.report(
            enabled
                .iter()
                .filter_map(|key| can_register_keys(&reports, *key)),
        );
        if let Some(chain) = config.octez_node.as_ref().filter(|_| !enabled.is_empty()) {
            let compared = async {
                let (id, _) = chain.head().await?;
                // The node asks for these only every few minutes.
                let keys = match config.baker {
                    Some(baker) => chain.keys_of(baker).await?,
                    None => Vec::new(),
                };
                let enrolled = |hash| reports.enrolled(hash).map(|it| (it.enabled, &it.policy));
                let mut needed = needed_keys(&keys, id, enrolled, &status.rivals);
                needed.retain(|new| {
                    !problems
                        .iter()
                        .any(|it| it.key == new.key && it.cost <= Cost::Soon)
                });
                problems.extend(needed);
                other_signers(findings, (chain, id), &node, &enabled).await
            };
            let failed = compared
                .await
                .err()
                .filter(|_| problems.iter().all(|it| it.code != Code::Setting));
            let failed = failed.map(|error| {
                found(
                    Cost::Later,
                    format!("Nothing compares your keys with the chain: {error}"),
                )
            });
            findings.add("the octez-node answers, and is synced", failed);
        }
        // An open signer of this node is listed already, and ends the search.
        if reports
            .signers
            .iter()
            .all(|it| open_to_others(it).is_none())
        {
            let mut programs = Program::find(machine.is_service());
            programs.retain(|program| !program.is_one_of(&machine.signers()));
            let sightings = old_signer::search(
                &programs,
                &[],
                &enabled,
                &LocalNode::running(&config, &reports),
            )
            .await;
            let scan = Scan::of(&sightings, &[]);
            findings
                .notes
                .extend(scan.doubts.iter().map(|doubt| format!("Note: {doubt}.")));
            let old = old_signer(machine, status, &reports, &sightings, &scan);
            findings.add(
                "no signer at the usual ports of this machine, in its processes or in its units has your keys",
                old,
            );
        }
        if status.nodes.len() > 1 {
            findings.notes.push(drills(status));
            problems.extend(status.nodes.iter().filter(|node| node.drill_failed).map(|NodeReport { name, .. }| {
                let next =
                    format!("Run `quorate check` on the machine of your baker. When that finds nothing, run on {name}");
                found(Cost::Later, format!("The last drill of {name} has failed, so your baker may stop without it"))
                    .run(next, "quorate drill")
            }));
        }
    }
    let (hints, problems): (Vec<_>, Vec<_>) = problems
        .into_iter()
        .partition(|it| it.cost == Cost::Nothing);
    findings
        .add("the nodes see no problem with each other, your keys, the chain, disks, settings or backups", problems);
    findings.report(hints);
    Ok(())
}

fn old_signer(
    machine: &Machine,
    status: &Status,
    reports: &KeyReports,
    sightings: &[Sighting<'_>],
    scan: &Scan,
) -> Option<Problem> {
    let mut old = match scan.dangers.first() {
        Some(danger) => found(Cost::Stake, danger),
        None => most_serious_signer(machine, sightings)?,
    };
    if reports
        .keys
        .iter()
        .any(|key| !key.loaded && status.is_in_device(&key.public_key_hash))
    {
        let own = match reports.signers.first() {
            Some(address) => format!("let it listen only at {address}"),
            None => {
                "move it as devices.md says, and run `quorate setup --signer ADDRESS`".to_owned()
            }
        };
        let otherwise = if old.next.is_empty() {
            ""
        } else {
            " Otherwise:\n"
        };
        old.next = format!(
            "If it is meant for the device of this node, keep it: {own}.{otherwise}{}",
            old.next
        );
    }
    Some(old)
}

fn most_serious_signer(machine: &Machine, sightings: &[Sighting<'_>]) -> Option<Problem> {
    let problems = sightings.iter().filter_map(|sighting| {
        let mut problem = signers::problem(sighting)?;
        // On a packaged node, every release has failed the check while a signer with unknown keys is running.
        if sighting
            .program()
            .is_some_and(|signer| signer.pid.is_some())
            && machine.is_service()
        {
            problem.cost = problem.cost.min(Cost::Later);
        }
        Some(problem)
    });
    problems.min_by_key(|problem| problem.cost)
}

/// Points out a permission that is easy to leave behind after a key rotation.
fn can_register_keys(reports: &KeyReports, key: PublicKeyHash) -> Option<Problem> {
    reports.enrolled(key)?.policy.operations.contains(&OperationName::UpdateConsensusKey).then(|| {
        found(
            Cost::Nothing,
            format!("{key} can register consensus keys, so an attacker on the baker host could take your tez"),
        )
        .next("Unless you are rotating keys right now, remove `update_consensus_key` from its operations.")
    })
}

/// Says when each node has last passed a drill.
fn drills(status: &Status) -> String {
    let age = |node: &NodeReport| {
        node.drill_age_s
            .map_or_else(|| "never".to_owned(), |it| format!("{} ago", duration(it)))
    };
    let all = and(status
        .nodes
        .iter()
        .map(|node| format!("{} {}", node.name, age(node))));
    format!("Last passed `quorate drill`: {all}.")
}

/// Looks for an attestation above the high watermarks (R24). These are read after the chain, and confirmed by a
/// majority, so an own signature is never above them.
async fn other_signers(
    findings: &mut Findings,
    (chain, id): (&OctezNode, ChainId),
    node: &AdminClient,
    keys: &[PublicKeyHash],
) -> Result<()> {
    let mut problems = Vec::new();
    for hash in keys {
        let Some(level) = chain.last_attested(&[*hash]).await? else {
            continue;
        };
        let own = node.watermarks().await?;
        if !own.confirmed {
            return Ok(());
        }
        let mut watermarks = own
            .keys
            .iter()
            .filter(|key| key.public_key_hash == *hash)
            .flat_map(|key| &key.enrolled.watermarks);
        if !watermarks.any(|watermark| watermark.chain == id && watermark.level >= level) {
            let what = format!(
                "You can get slashed: another signer has attested level {level} with {hash}"
            );
            let disable = format!("quorate key disable {hash}");
            problems.push(
                found(Cost::Stake, what)
                    .run("Unless you have just stopped it, run here now", disable),
            );
        }
    }
    findings.add(
        "the last minute of the chain shows no other signer",
        problems,
    );
    Ok(())
}
