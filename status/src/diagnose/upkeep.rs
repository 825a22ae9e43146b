//! Reminds the operator of unfinished work: an upgrade, a missing node or backup, an open invitation.

use crate::phrasing::duration;
use crate::{Code, Facts, NodeReport, Problem, Severity};

const BACKUP_AGE_MAX_S: u64 = 2 * 86_400;

pub(super) fn diagnose(facts: &Facts) -> Vec<Problem> {
    let mut problems = Vec::new();
    problems.extend(mixed_versions(facts));
    problems.extend(single_node(facts));
    problems.extend(no_backup(facts));
    problems.extend(facts.reachable_voters().filter_map(open_invitation));
    problems
}

fn mixed_versions(facts: &Facts) -> Option<Problem> {
    // Without fault tolerance, the restart that we suggest would stop signing.
    if facts.fault_tolerance? == 0 {
        return None;
    }

    // Upgrade the leader last, because restarting it requires a leadership transfer.
    let numbers = |node: &NodeReport| node.version.as_ref()?.numbers();
    let newest = facts.nodes.iter().filter_map(numbers).max()?;
    let next = facts
        .nodes
        .iter()
        .filter(|node| numbers(node).is_some_and(|version| version != newest))
        .min_by_key(|node| facts.leader == Some(node.id))?;

    let fix = format!("Upgrade {} next, and restart it.", next.name);
    Some(
        Problem::new(
            Code::VersionsDiffer,
            Severity::Later,
            "The nodes run different versions",
        )
        .with_fix(fix),
    )
}

fn single_node(facts: &Facts) -> Option<Problem> {
    if facts.nodes.len() != 1 {
        return None;
    }

    let diagnosis = format!(
        "{} is the only node, so signing will stop if it fails",
        facts.own_name()
    );
    Some(
        Problem::new(Code::OneNode, Severity::Little, diagnosis).with_command(
            "To add two more machines, run this on the existing node",
            "quorate invite",
        ),
    )
}

fn open_invitation(node: &NodeReport) -> Option<Problem> {
    let invitation = node.facts.diagnostics.invitation?;
    let name = &node.name;
    let time_left = duration(invitation.minutes_left.saturating_mul(60));
    let risk = if invitation.is_confirmed {
        "Anyone who has its join command can join the cluster without confirmation."
    } else {
        "A machine that uses it still needs your confirmation."
    };

    let diagnosis = format!("{name} has an open invitation, which expires in {time_left}");
    Some(
        Problem::new(Code::OpenInvitation, Severity::Nothing, diagnosis).with_command(
            format!("{risk} If you no longer need it, run this on {name}"),
            "quorate invite --cancel",
        ),
    )
}

fn no_backup(facts: &Facts) -> Option<Problem> {
    if facts
        .backup_age_s
        .is_some_and(|age_s| age_s <= BACKUP_AGE_MAX_S)
    {
        return None;
    }

    let diagnosis = "There is no recent backup to recover from if all nodes are lost";
    let command = if facts.is_service {
        "systemctl start quorate-backup"
    } else {
        "quorate watermarks export --out DIR"
    };
    Some(Problem::new(Code::NoBackup, Severity::Little, diagnosis).with_command("Run", command))
}
