//! Invites new machines, and adds them once the operator has confirmed them.
//!
//! The node stores the invitation and does the work of adding the machines and sending them the
//! keys. This process only creates the invitation, confirms it and watches it, so an interrupted
//! command can resume.

mod access;
pub(crate) mod wait;

use std::collections::BTreeSet;
use std::time::Duration;

use node::exit::{Exit, ExitError};
use node::peers::invitation::{Invitation, InvitationCode, JoiningNode};
use raft_store::replica::system_clock;
use rules::NodeId;
use status::phrasing::join_with_and;
use status::{NodeReport, Status};

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::cluster::checks::{check_responding, confirm_stranding};
use crate::operations::key::enrolled;
use crate::operations::next_steps::{self, no_quorum};
use crate::ui::{Prompt, Style, Text, output, prompt, terminal};

const LIFETIME: Duration = Duration::from_hours(24);

/// With `--yes`, the code alone is enough to obtain the secret keys, so it expires sooner.
const PRECONFIRMED_LIFETIME: Duration = Duration::from_hours(1);

pub(crate) struct Invite {
    /// The nodes to replace, by name, address or ID. The default is the unreachable ones.
    pub(crate) nodes: Vec<String>,
    /// With `--yes`, whoever uses the invitation is added without confirmation.
    pub(crate) prompt: Prompt,
}

impl Invite {
    pub(crate) async fn run(&self, machine: &Machine) -> Result<()> {
        let old_nodes = machine.status().await?.facts.nodes;
        let Some(invitation) = self.invite(machine, "invite").await? else {
            next_steps::show_status(machine, &machine.admin_client()?.status().await?)?;
            return next_steps::show_balancer_update(machine, "each new node");
        };

        // `finished` holds the node's errors, and `guests` are the machines that used the
        // invitation.
        let failures = invitation.finished.unwrap_or_default();
        let mut has_followed = false;
        if failures.is_empty() {
            has_followed = wait::for_load_balancers(machine).await?;
            next_steps::show_health(machine).await?;
        }
        next_steps::show_withheld_keys(&invitation.guests);

        let new_addresses: Vec<_> = invitation
            .guests
            .iter()
            .map(|new_node| &new_node.member.address)
            .filter(|address| old_nodes.iter().all(|node| node.address != **address))
            .map(|address| address.without_default_port())
            .collect();
        if !new_addresses.is_empty() && !has_followed {
            next_steps::show_balancer_update(machine, &join_with_and(new_addresses))?;
        }

        if !failures.is_empty() {
            return Err(ExitError::failed(failures.join("\n")));
        }
        Ok(())
    }

    /// Prints the join command, and returns the invitation once the new nodes have been added. With
    /// `--yes`, returns `None` instead of waiting for them to connect.
    ///
    /// `command` is the subcommand that resumes after an interruption.
    pub(crate) async fn invite(
        &self,
        machine: &Machine,
        command: &str,
    ) -> Result<Option<Invitation>> {
        let node = machine.admin_client()?;
        let status = machine.status().await?;
        let invitation = self.reuse_or_create(machine, &status).await?;

        if invitation.is_used() {
            output::paragraph(&format!(
                "Still adding {} from the previous invitation. If a new machine has failed, press \
                 Ctrl-C and replace it with `quorate invite NAME`.",
                join_with_and(invitation.guests.iter().map(JoiningNode::describe))
            ));
            return wait::until_added(machine, &invitation.code).await.map(Some);
        }

        let join_command = format!(
            "quorate join {} {}",
            machine.config()?.peers_address.without_default_port(),
            invitation.code
        );
        let introduction = introduction(&replaced_nodes(&status, &invitation.replaces));
        if self.prompt.assumes_yes() {
            output::paragraph(&format!("{introduction}\n"));
            output::line(&join_command);
            output::eprint(
                &Text::new(Style::Warning, "\nKeep this command secret.").then(
                    Style::Plain,
                    " For up to an hour, anyone who has it and can reach this node can obtain your \
                 secret keys.",
                ),
            );
            return Ok(None);
        }

        output::command(&introduction, &join_command);
        output::paragraph(&format!(
            "\nYou can press Ctrl-C and resume later with `quorate {command}`.\n"
        ));
        let full_invitation = wait::until_connected(&node, &invitation.code).await?;

        // Whatever was typed during the wait is not an answer to the next question.
        terminal::discard_input();
        confirm(machine, &status, full_invitation, command).await?;
        wait::until_added(machine, &invitation.code).await.map(Some)
    }

    /// Reuses the pending invitation if it matches, so that its join command stays valid.
    async fn reuse_or_create(&self, machine: &Machine, status: &Status) -> Result<Invitation> {
        let node = machine.admin_client()?;
        let current = node.invitation().await?;
        let pending = current
            .as_ref()
            .filter(|invitation| invitation.finished.is_none());
        // A used invitation is one whose machines have all connected and been confirmed. The node
        // is still adding them, so we let it finish unless the operator names a node to replace.
        if let Some(pending) = pending
            && pending.is_used()
            && self.nodes.is_empty()
        {
            return Ok(pending.clone());
        }

        let replaces = self.nodes_to_replace(status, pending)?;
        check_replaceable(status, &replaces)?;
        if self.prompt == Prompt::Unavailable {
            return Err(prompt::missing_options_error("--yes"));
        }
        // A baker host whose load balancer knows only these nodes would lose the cluster.
        confirm_stranding(status, &replaces, self.prompt)?;

        let keys = enrolled::enabled(machine).await?;
        access::review(
            status,
            &replaced_nodes(status, &replaces),
            &keys,
            self.prompt,
        )?;

        // A confirmation lists the keys that new nodes may receive. `--yes` gives it in advance.
        let confirmed = self.prompt.assumes_yes().then_some(keys);
        if let Some(pending) = pending
            && pending.replaces == replaces
            && pending.confirmed == confirmed
        {
            return Ok(pending.clone());
        }

        let lifetime = if confirmed.is_some() {
            PRECONFIRMED_LIFETIME
        } else {
            LIFETIME
        };
        let invitation = Invitation {
            code: InvitationCode::random()?,
            ends_at_s: system_clock()().saturating_add(lifetime).as_secs(),
            replaces,
            guests: Vec::new(),
            confirmed,
            finished: None,
        };
        node.replace_invitation(current.as_ref(), Some(&invitation))
            .await?;
        Ok(invitation)
    }

    /// Returns the named nodes, or else the unreachable ones, or else those that the pending
    /// invitation replaces.
    fn nodes_to_replace(
        &self,
        status: &Status,
        pending: Option<&Invitation>,
    ) -> Result<BTreeSet<NodeId>> {
        if !self.nodes.is_empty() {
            return self
                .nodes
                .iter()
                .map(|name| {
                    status
                        .resolve_node_id(name)
                        .map_err(|error| ExitError::new(Exit::Config, error))
                })
                .collect();
        }

        let mut ids: BTreeSet<_> = members(status)
            .filter(|node| !node.is_responsive())
            .map(|node| node.id)
            .collect();
        if ids.is_empty()
            && let Some(pending) = pending
        {
            ids.extend(pending.replaces.iter().filter(|id| is_member(status, **id)));
        }
        Ok(ids)
    }
}

/// Revokes the current invitation, and returns it.
pub(crate) async fn revoke(machine: &Machine) -> Result<Option<Invitation>> {
    let node = machine.admin_client()?;
    let current = node.invitation().await?;
    // Unlike an update, a revocation doesn't have to name the invitation that it replaces.
    node.replace_invitation(None, None).await?;
    Ok(current)
}

fn check_replaceable(status: &Status, ids: &BTreeSet<NodeId>) -> Result<()> {
    let Some(own_id) = status.me else {
        return Err(ExitError::failed(
            "this node is not in a cluster yet. On the first machine, run: quorate setup",
        ));
    };
    if status.fault_tolerance.is_none() {
        return Err(no_quorum(status));
    }

    if ids.contains(&own_id) {
        return Err(ExitError::failed(
            "a node cannot invite its own replacement. Run this command on another node.",
        ));
    }
    if let Some(id) = ids.iter().find(|id| !is_member(status, **id)) {
        return Err(ExitError::failed(format!(
            "node {id} is not a member of the cluster, or is already leaving; see `quorate status`"
        )));
    }
    if ids.is_empty()
        && let Some(node) = members(status).find(|node| node.damaged && node.id != own_id)
    {
        return Err(ExitError::failed(format!(
            "all nodes are reachable, but {0} has damaged data. To replace it, run: quorate invite \
             {0}",
            node.name
        )));
    }
    // An invitation that replaces nobody adds two nodes, which is only for growing a single node.
    if ids.is_empty() && members(status).count() > 1 {
        return Err(ExitError::failed(
            "all nodes are reachable. To replace one anyway, run: quorate invite NAME",
        ));
    }

    check_responding(status, ids)
}

/// Returns the nodes that aren't being removed.
fn members(status: &Status) -> impl Iterator<Item = &NodeReport> {
    status
        .nodes
        .iter()
        .filter(|node| node.status.is_in_target_membership())
}

fn is_member(status: &Status, id: NodeId) -> bool {
    members(status).any(|node| node.id == id)
}

fn replaced_nodes<'a>(status: &'a Status, ids: &BTreeSet<NodeId>) -> Vec<&'a NodeReport> {
    status
        .nodes
        .iter()
        .filter(|node| ids.contains(&node.id))
        .collect()
}

fn introduction(replaced: &[&NodeReport]) -> String {
    let names = join_with_and(replaced.iter().map(|node| node.describe()));
    match replaced {
        [] => "\nAdd two more nodes so that signing continues if one fails. Install Quorate on \
               both machines, and run this on each:"
            .to_owned(),
        [node] if !node.is_responsive() => format!(
            "{names} is unreachable. To replace it, run this on the same machine, or on a new one \
             with Quorate installed:"
        ),
        _ => format!("To replace {names}, install Quorate on each new machine, and run:"),
    }
}

/// Asks whether the machines that have connected are the operator's, and if so lets the node add
/// them.
async fn confirm(
    machine: &Machine,
    status: &Status,
    invitation: Invitation,
    command: &str,
) -> Result<()> {
    let keys = enrolled::enabled(machine).await?;
    let access = access::describe(machine, status, &invitation.guests, &keys).await?;
    let replaced = join_with_and(
        replaced_nodes(status, &invitation.replaces)
            .iter()
            .map(|node| &node.name),
    );
    let question = match invitation.replaces.len() {
        0 => format!("\n{access} Are both of them yours?"),
        1 => format!("\n{access} It will permanently replace {replaced}. Is it yours?"),
        _ => format!("\n{access} They will permanently replace {replaced}. Are they yours?"),
    };

    if !Prompt::interactive_only().ask_yes_no(&question)? {
        machine
            .admin_client()?
            .replace_invitation(None, None)
            .await?;
        return Err(ExitError::failed(format!(
            "nothing was sent, and the invitation has been revoked. For a new one, run: quorate \
             {command}"
        )));
    }
    check_responding(&machine.status().await?, &invitation.replaces)?;

    // The node rejects this update if the invitation has changed in the meantime, so the answer
    // applies only to the machines that the operator saw.
    let confirmed = Invitation {
        confirmed: Some(keys),
        ..invitation.clone()
    };
    machine
        .admin_client()?
        .replace_invitation(Some(&invitation), Some(&confirmed))
        .await
}
