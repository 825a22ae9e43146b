//! Invites new machines, and adds them once the operator has confirmed them.

use std::collections::BTreeSet;
use std::time::Duration;

use node::exit::{Exit, ExitError};
use node::peers::invitation::{Code, Invitation};
use raft_store::replica::system_clock;
use status::Status;
use status::words::{allow_peer, and};
use tokio::time::{Instant, sleep};

use super::backups;
use super::cluster::change::{check_responding, confirm_stranding};
use super::key::enrolled;
use super::next_steps::{no_quorum, show_health, show_status};
use crate::Result;
use crate::local::AdminClient;
use crate::local::machine::{Machine, PAUSE};
use crate::ui::output::{self, note};
use crate::ui::prompt::{self, number};
use crate::ui::{Prompt, terminal};

/// How long a line is valid, in seconds. That of a script needs no further yes.
const VALID_S: u64 = 24 * 3600;
const VALID_CONFIRMED_S: u64 = 3600;

/// How long new nodes may take to become members and receive their keys.
pub(crate) const ADDING: Duration = Duration::from_secs(120);

/// New nodes are usually added within this time.
const SLOW: Duration = Duration::from_secs(20);

/// The nodes to replace. With `--yes`, whoever uses the invitation is added without a question.
pub(crate) struct Invite {
    pub(crate) nodes: Vec<String>,
    pub(crate) prompt: Prompt,
}

impl Invite {
    pub(crate) async fn run(&self, machine: &Machine) -> Result<()> {
        let before = machine.status().await?.facts.nodes;
        let Some(done) = self.invite(machine, "invite").await? else {
            show_status(machine, &machine.node()?.status().await?)?;
            return show_update(machine, "each new node");
        };
        let failures = done.finished.unwrap_or_default();
        if failures.is_empty() {
            show_health(machine).await?;
        }
        let addresses = done.guests.iter().map(|guest| &guest.member.address);
        let new = and(addresses
            .filter(|new| before.iter().all(|old| old.address != **new))
            .map(|new| new.short()));
        if !new.is_empty() {
            show_update(machine, &new)?;
        }
        failures
            .is_empty()
            .then_some(())
            .ok_or_else(|| ExitError::failed(failures.join("\n")))
    }

    /// Returns the invitation when its guests are members. With `--yes`, it does not wait for guests, and returns none.
    pub(crate) async fn invite(
        &self,
        machine: &Machine,
        command: &str,
    ) -> Result<Option<Invitation>> {
        let (node, status) = (machine.node()?, machine.status().await?);
        let invitation = self.open(machine, &status).await?;
        if !invitation.is_used() {
            let line = format!(
                "quorate join {} {}",
                machine.config()?.peers_address.short(),
                invitation.code
            );
            note(&introduction(&status, &invitation.replaces));
            if self.prompt.assumes_yes() {
                output::line(&line);
                note("\nFor one hour, this line is worth as much as your secret key.");
                return Ok(None);
            }
            note(&format!("    {line}\n"));
            note(&match invitation.replaces.len() {
                1 => "Waiting for it.\n".to_owned(),
                _ => format!(
                    "Waiting for them. You may press Ctrl-C: `quorate {command}` continues here.\n"
                ),
            });
            let all_here = wait_for_guests(&node, &invitation.code).await?;
            // What was typed meanwhile is no answer.
            terminal::discard_input();
            confirm(machine, &status, all_here, command).await?;
        } else {
            let guests = and(invitation.guests.iter().map(|guest| guest.describe()));
            note(&format!(
                "Waiting for {guests}, from the last line. If a machine is lost, press Ctrl-C, and run\n\
                 `quorate invite` with its name."
            ));
        }
        wait_until_added(machine, &invitation.code).await.map(Some)
    }

    /// Returns the open invitation if it fits, or a new one.
    async fn open(&self, machine: &Machine, status: &Status) -> Result<Invitation> {
        let node = machine.node()?;
        let seen = node.invitation().await?;
        let open = seen.clone().filter(|seen| seen.finished.is_none());
        if let Some(used) = open
            .as_ref()
            .filter(|open| open.is_used() && self.nodes.is_empty())
        {
            return Ok(used.clone());
        }
        let replaces = self.replaces(status, open.as_ref())?;
        if self.prompt == Prompt::Unavailable {
            return Err(prompt::missing("--yes"));
        }
        confirm_stranding(status, &replaces, self.prompt)?;
        let confirmed =
            Some(enrolled::enabled(machine).await?.0).filter(|_| self.prompt.assumes_yes());
        if let Some(same) =
            open.filter(|open| open.replaces == replaces && open.confirmed == confirmed)
        {
            return Ok(same);
        }
        let valid_s = if self.prompt.assumes_yes() {
            VALID_CONFIRMED_S
        } else {
            VALID_S
        };
        let new = Invitation {
            code: Code::random().map_err(ExitError::io)?,
            ends_at_s: system_clock()().as_secs().saturating_add(valid_s),
            replaces,
            guests: Vec::new(),
            confirmed,
            finished: None,
        };
        node.replace_invitation(seen.as_ref(), Some(&new)).await?;
        Ok(new)
    }

    fn replaces(&self, status: &Status, open: Option<&Invitation>) -> Result<BTreeSet<u64>> {
        let members = || status.nodes.iter().filter(|node| node.status.stays());
        let is_member = |id: &u64| members().any(|node| node.id == *id);
        let mut ids: BTreeSet<_> = self
            .nodes
            .iter()
            .map(|text| status.find(text))
            .collect::<Result<_, _>>()
            .map_err(|what| ExitError::new(Exit::Config, what))?;
        if ids.is_empty() {
            ids.extend(members().filter(|node| !node.answers()).map(|node| node.id));
        }
        if ids.is_empty() {
            ids.extend(
                open.iter()
                    .flat_map(|open| open.replaces.clone())
                    .filter(is_member),
            );
        }
        let what = match status.me {
            None => "this node is in no cluster yet. On the first machine, run: quorate setup",
            Some(_) if status.may_fail.is_none() => return Err(no_quorum(status)),
            Some(me) if ids.contains(&me) => {
                "a node cannot invite its own replacement. Run this on another one."
            }
            Some(_) if !ids.iter().all(is_member) => {
                "this is no node of the cluster; see `quorate cluster status`"
            }
            Some(_) if ids.is_empty() && members().count() > 1 => {
                "all nodes answer. To replace one anyway, run: quorate invite NAME"
            }
            Some(_) => return check_responding(status, &ids).map(|()| ids),
        };
        Err(ExitError::failed(what))
    }
}

fn introduction(status: &Status, replaces: &BTreeSet<u64>) -> String {
    let old: Vec<_> = status
        .nodes
        .iter()
        .filter(|node| replaces.contains(&node.id))
        .collect();
    let names = and(old.iter().map(|node| node.describe()));
    match old.as_slice() {
        [] => "\nTwo more machines keep you baking if this one fails. Install Quorate on both,\nand run this there:\n"
            .to_owned(),
        [one] if !one.answers() => format!(
            "{names} does not answer. A new machine can replace it, or\nthe same one with a new disk. Install Quorate there, and run:\n"
        ),
        _ => format!("To replace {names}, install Quorate on each new machine, and run:\n"),
    }
}

/// Waits for the nodes that an interrupted command was adding, if there are any.
pub(crate) async fn finish_adding_nodes(machine: &Machine) -> Result<()> {
    if let Some(invitation) = machine.node()?.invitation().await?
        && invitation.is_used()
        && invitation.finished.is_none()
    {
        note("Waiting until the new nodes are added...");
        // The caller's next steps report whatever is still missing.
        wait_until_added(machine, &invitation.code).await.ok();
    }
    Ok(())
}

/// Waits until the node has added its confirmed guests, and sent their keys.
async fn wait_until_added(machine: &Machine, code: &Code) -> Result<Invitation> {
    let node = machine.node()?;
    let (start, mut is_slow) = (Instant::now(), false);
    while start.elapsed() < ADDING {
        let now = current(&node, code).await?;
        if start.elapsed() > SLOW
            && now.finished.is_none()
            && !std::mem::replace(&mut is_slow, true)
        {
            let rules = now
                .guests
                .iter()
                .map(|it| format!("\n    {}", allow_peer(&it.member.address)));
            note(&format!(
                "This takes long. If your nodes have firewalls, run on each:\n{}\n",
                rules.collect::<String>()
            ));
        }
        if now.finished.is_some() {
            backups::back_up(machine).await; // a recovery needs the new members
            return Ok(now);
        }
        sleep(PAUSE).await;
    }
    Err(ExitError::failed(
        "a new node is not ready yet, and this one keeps trying. `quorate check` says why.\n\
             If that machine is lost, run `quorate invite` with its name.",
    ))
}

async fn current(node: &AdminClient, code: &Code) -> Result<Invitation> {
    let invitation = node
        .invitation()
        .await?
        .filter(|invitation| invitation.code == *code);
    invitation.ok_or_else(|| {
        ExitError::failed("this line is not valid any more. Run the same command again.")
    })
}

async fn wait_for_guests(node: &AdminClient, code: &Code) -> Result<Invitation> {
    let mut shown = Vec::new();
    loop {
        let invitation = current(node, code).await?;
        for guest in invitation
            .guests
            .iter()
            .filter(|guest| !shown.contains(*guest))
        {
            prompt::remark(&format!("{} is here", guest.describe()));
        }
        if invitation.missing() == 0 {
            return Ok(invitation);
        }
        shown = invitation.guests;
        sleep(PAUSE).await;
    }
}

async fn confirm(
    machine: &Machine,
    status: &Status,
    seen: Invitation,
    command: &str,
) -> Result<()> {
    let (keys, _) = enrolled::enabled(machine).await?;
    // Keys that are not enrolled yet may be sent after this yes.
    let has_others = machine
        .node()?
        .keys()
        .await?
        .keys
        .iter()
        .any(|key| key.loaded && !status.is_in_device(&key.public_key_hash));
    let secret = match keys
        .iter()
        .filter(|key| !status.shared_keys.contains(key) && !status.is_in_device(key))
        .count()
    {
        0 if status.nodes.iter().any(|node| !node.device_keys.is_empty()) && !has_others => {
            "a vote"
        }
        0 if !keys.is_empty() => "a vote but no share",
        count => number(count.max(1), "your secret key", "your secret keys"),
    };
    let old = and(status
        .nodes
        .iter()
        .filter(|node| seen.replaces.contains(&node.id))
        .map(|node| &node.name));
    let question = match seen.replaces.len() {
        0 => format!("\nAre both machines yours? They get {secret}."),
        1 => format!("\nIt gets {secret}, and replaces {old} for good. Is it yours?"),
        _ => format!("\nThey get {secret}, and replace {old} for good. Are they yours?"),
    };
    if !Prompt::in_person().agrees(&question)? {
        machine.node()?.replace_invitation(None, None).await?;
        return Err(ExitError::failed(format!(
            "nothing was sent, and the line is worthless now. For a new one, run: quorate {command}"
        )));
    }
    check_responding(&machine.status().await?, &seen.replaces)?;
    let confirmed = Invitation {
        confirmed: Some(keys),
        ..seen.clone()
    };
    machine
        .node()?
        .replace_invitation(Some(&seen), Some(&confirmed))
        .await
}

/// Says how the load balancer learns new addresses.
pub(crate) fn show_update(machine: &Machine, addresses: &str) -> Result<()> {
    let config = machine.config()?;
    note(&match config.signer.tls {
        None => format!(
            "\nYour baker's load balancer needs to know {addresses}. If you manage it yourself, update it.\n\
             Otherwise, run `quorate check` on the baker host. If it hasn't followed the change, run there:\n\n    {}",
            config.connect_command()
        ),
        Some(_) => format!("\nAdd {addresses} to the configuration of your baker's load balancer."),
    });
    Ok(())
}

/// Revokes the current invitation, and returns it.
pub(crate) async fn revoke(machine: &Machine) -> Result<Option<Invitation>> {
    let node = machine.node()?;
    let last = node.invitation().await?;
    node.replace_invitation(None, None).await?;
    Ok(last)
}
