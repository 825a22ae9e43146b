//! The inviting node's side of `quorate invite`.
//!
//! A new machine connects twice with the invitation code: first to learn its name and the cluster's
//! settings, and again once its node is running. When the operator has confirmed the new nodes,
//! [`complete_invitations`] adds them to the cluster and sends them their keys. The daemon does
//! this work so that interrupting the CLI doesn't leave a join half done.
//!
//! An invitation has one *slot* for each node that it adds, and its `guests` are the nodes that
//! have taken one. It is *used* once every slot is taken and the operator has set `confirmed` to
//! the keys that the guests will receive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use raft_store::data_dir::{DataDir, layout};
use raft_store::replica::system_clock;
use raft_store::runtime::lock_blocking;
use rules::NodeId;
use rules::command::{ApplyOutcome, OperatorCommand};
use rules::member::{Fingerprint, Member};
use rules::names::{Address, NodeName, Version};
use rules::state::NodeStatus;
use status::{NodeReport, Status};
use tokio::sync::broadcast::Receiver;

use super::Admin;
use crate::keys::delivery::tokens;
use crate::metrics::RequestOutcome;
use crate::peers::invitation::{
    Invitation, InvitationCode, JoinRequest, JoinResponse, JoiningNode, Refusal,
};
use crate::peers::join_protocol::OperatorService;
use crate::peers::probe::fetch_fingerprint;
use crate::resolver;
use crate::side_file::{Checksummed, load, store};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RESERVED_NAMES_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct InvitationState {
    invitation: Option<Invitation>,
    /// The names offered so far, by address, so that concurrent joins get different ones.
    reserved_names: BTreeMap<Address, NodeName>,
}

impl InvitationState {
    pub(super) fn load(dir: &DataDir) -> Self {
        // A node that was created later in the same directory must not inherit the invitation.
        let stored: Option<(Fingerprint, Option<Checksummed<Invitation>>)> =
            load(&dir.path().join(layout::INVITATION));
        let invitation = match stored {
            Some((owner, Some(Checksummed(invitation)))) if owner == dir.fingerprint() => {
                Some(invitation)
            }
            _ => None,
        };
        Self {
            invitation,
            reserved_names: BTreeMap::new(),
        }
    }

    /// Returns whether no machine at another address has taken or reserved `name`.
    fn is_name_available(&self, name: &NodeName, address: &Address) -> bool {
        let guests = self
            .invitation
            .iter()
            .flat_map(|invitation| &invitation.guests);
        for guest in guests {
            if guest.name == *name && guest.member.address != *address {
                return false;
            }
        }

        !self
            .reserved_names
            .iter()
            .any(|(owner, reserved)| reserved == name && owner != address)
    }

    /// Returns the invitation unless it has expired. A used invitation doesn't expire, because its
    /// nodes may still need their keys.
    fn unexpired(&self) -> Option<Invitation> {
        let now_s = system_clock()().as_secs();
        self.invitation
            .clone()
            .filter(|invitation| now_s < invitation.ends_at_s || invitation.is_used())
    }
}

/// What a machine says about itself in either of its requests.
struct Applicant {
    address: Address,
    preferred_name: Option<NodeName>,
    /// `None` until its node is running.
    fingerprint: Option<Fingerprint>,
    is_voting_only: bool,
}

impl From<JoinRequest> for Applicant {
    fn from(request: JoinRequest) -> Self {
        match request {
            JoinRequest::Ask { address, name } => Self {
                address,
                preferred_name: name,
                fingerprint: None,
                is_voting_only: false,
            },
            JoinRequest::Arrive(node) => Self {
                address: node.member.address,
                preferred_name: Some(node.name),
                fingerprint: Some(node.member.fingerprint),
                is_voting_only: node.is_voting_only,
            },
        }
    }
}

impl Admin {
    pub(super) fn invitation(&self) -> Option<Invitation> {
        lock_blocking(&self.invitation).unexpired()
    }

    /// Replaces the invitation if it still equals `seen`, so that a confirmation covers only the
    /// nodes that the operator was shown. Revoking the invitation is always allowed.
    pub(super) fn replace_invitation(
        &self,
        seen: Option<&Invitation>,
        new: Option<Invitation>,
    ) -> Result<(), String> {
        let mut state = lock_blocking(&self.invitation);
        if new.is_some() && state.unexpired().as_ref() != seen {
            return Err(
                "the invitation changed while this command was running; run it again".to_owned(),
            );
        }

        // Start over with the names, unless this updates an invitation that already has guests.
        if new.as_ref().is_none_or(|new| new.guests.is_empty()) {
            state.reserved_names.clear();
        }
        self.store_invitation(&mut state, new)
    }

    fn store_invitation(
        &self,
        state: &mut InvitationState,
        new: Option<Invitation>,
    ) -> Result<(), String> {
        let dir = self.cluster.data_dir();
        store(
            &dir.path().join(layout::INVITATION),
            &(dir.fingerprint(), new.as_ref().map(Checksummed)),
        )
        .map_err(|error| error.to_string())?;
        self.observer.record_invitation(new.clone());
        state.invitation = new;
        Ok(())
    }

    /// Answers a join request from a machine that is known to be reachable.
    ///
    /// Once its node is running, it takes one of the invitation's slots. Until then, the request
    /// only reserves a name.
    fn handle_join_request(
        &self,
        code: &InvitationCode,
        applicant: Applicant,
    ) -> Result<JoinResponse, String> {
        let Applicant {
            address,
            preferred_name,
            fingerprint,
            is_voting_only,
        } = applicant;
        let status = self.observer.status();
        let last_id = self.cluster.view().borrow().nodes.keys().max().copied();
        let mut state = lock_blocking(&self.invitation);
        let mut invitation = state
            .unexpired()
            .filter(|invitation| invitation.code == *code && !invitation.is_used())
            .ok_or("the invitation is no longer valid; create a new one with `quorate invite`")?;

        let staying: Vec<_> = status
            .nodes
            .iter()
            .filter(|node| !invitation.replaces.contains(&node.id))
            .collect();
        check_not_member(&staying, &address, fingerprint)?;

        let name = preferred_name
            .into_iter()
            .chain(default_names(last_id))
            .filter(|name| staying.iter().all(|node| node.name != **name))
            .find(|name| state.is_name_available(name, &address))
            .ok_or("no node name is available")?;

        // Admit the machine to a copy, so that even its first request fails if no slot is left.
        let mut admitted = invitation.clone();
        let member = Member {
            address: address.clone(),
            fingerprint: fingerprint.unwrap_or_default(),
        };
        admitted.admit(JoiningNode {
            name: name.clone(),
            member,
            is_voting_only,
            is_role_unknown: !is_voting_only
                && replaces_voting_only(&status, &invitation, &name, &address) != Some(false),
        })?;
        if fingerprint.is_some() {
            self.store_invitation(&mut state, Some(admitted.clone()))?;
            invitation = admitted;
        } else if state.reserved_names.len() < RESERVED_NAMES_MAX {
            state.reserved_names.insert(address.clone(), name.clone());
        }

        self.join_response(name, &address, invitation, &staying, &status)
    }

    /// Describes the cluster and its settings to the machine that will be called `name`.
    /// `staying` lists the members that the invitation doesn't replace.
    fn join_response(
        &self,
        name: NodeName,
        address: &Address,
        invitation: Invitation,
        staying: &[&NodeReport],
        status: &Status,
    ) -> Result<JoinResponse, String> {
        let members = staying.iter().map(|node| Member {
            address: node.address.clone(),
            fingerprint: node.fingerprint,
        });
        let device_keys = status
            .nodes
            .iter()
            .flat_map(|node| &node.device_keys)
            .copied()
            .filter(|key| status.enrolled.get(key).is_none_or(|key| key.enabled));

        Ok(JoinResponse {
            host: status.own_name().parse()?,
            replaces_voting_only: replaces_voting_only(status, &invitation, &name, address)
                == Some(true),
            name,
            version: Version::current(),
            now_s: system_clock()().as_secs(),
            members: members.collect(),
            missing: invitation.remaining_slots(),
            is_confirmed: invitation.confirmed.is_some(),
            guests: invitation.guests,
            octez_node: self.config.octez_node.clone(),
            inherited: self.config.equal_settings(),
            has_outage: status.has_outage(),
            settings: self.config.fingerprints().into_all(),
            has_hsm: tokens(&self.config).next().is_some(),
            has_shares: !status.shared_keys.is_empty(),
            device_keys: device_keys.collect(),
        })
    }

    /// Takes the next step in adding the confirmed nodes and delivering their keys.
    ///
    /// Returns `None` if the caller should try again later, or the permanent failures when done.
    ///
    /// Each call derives its step from the replicated membership, and skips the keys that a node
    /// can already sign with. It is therefore safe to repeat after a restart or a proposal with an
    /// unknown outcome, which is why transient errors just become `None`.
    async fn advance_join(&self, invitation: &Invitation) -> Option<Vec<String>> {
        let keys = invitation.confirmed.as_ref()?;
        let join: Vec<_> = invitation
            .guests
            .iter()
            .map(|node| node.member.clone())
            .collect();
        let fingerprints: Vec<_> = join.iter().map(|member| member.fingerprint).collect();

        let mut added = self.cluster.replica()?.state().nodes.clone();
        added.retain(|_, node| {
            fingerprints.contains(&node.member.fingerprint) && node.status.is_in_target_membership()
        });
        if added.len() < fingerprints.len() {
            let command = OperatorCommand::ChangeNodes {
                join,
                leave: invitation.replaces.clone(),
            };
            tracing::info!(%command, "adding the invited nodes");
            let committed = self.cluster.propose(command, self.deadline()).await.ok()?;
            // If the change was accepted, a later call sends the keys once the nodes are voters.
            let ApplyOutcome::Refused(refusal) = committed.outcome else {
                return None;
            };
            return Some(vec![format!("the new nodes were not added: {refusal}")]);
        }

        for node in invitation.guests.iter().filter(|node| node.is_role_unknown) {
            self.observer.note_undecided(node.member.fingerprint);
        }
        if added.values().any(|node| node.status != NodeStatus::Voter) {
            return None;
        }
        self.send_keys(&invitation.key_recipients(), keys)
            .await
            .ok()
    }
}

/// Returns whether a new machine takes the place of a voting-only node, or `None` if we can't tell.
/// If the invitation replaces several nodes, only a matching name or address singles one out.
fn replaces_voting_only(
    status: &Status,
    invitation: &Invitation,
    name: &str,
    address: &Address,
) -> Option<bool> {
    let (matching, others): (Vec<_>, Vec<_>) = status
        .nodes
        .iter()
        .filter(|node| invitation.replaces.contains(&node.id))
        .partition(|node| node.name == name || node.address == *address);
    let candidates = if matching.is_empty() {
        others
    } else {
        matching
    };

    if candidates
        .iter()
        .all(|node| node.votes_only_known && !node.votes_only)
    {
        return Some(false);
    }
    candidates
        .iter()
        .all(|node| node.votes_only)
        .then_some(true)
}

fn check_not_member(
    members: &[&NodeReport],
    address: &Address,
    fingerprint: Option<Fingerprint>,
) -> Result<(), String> {
    for node in members {
        if node.address == *address || Some(node.fingerprint) == fingerprint {
            return Err(format!(
                "this machine is already a cluster member, {0}. To replace it, run `quorate invite \
                 {0}`.",
                node.name
            ));
        }
    }
    Ok(())
}

/// Returns the names that follow the highest node ID: `n4`, `n5` and so on after node 3.
fn default_names(last_id: Option<NodeId>) -> impl Iterator<Item = NodeName> {
    let last_id = last_id.map_or(1, |id| id.0);
    (last_id..)
        .skip(1)
        .filter_map(|id| format!("n{id}").parse().ok())
}

impl OperatorService for Admin {
    fn subscribe_to_outcomes(&self) -> Option<Receiver<RequestOutcome>> {
        let outcomes = &self.metrics.outcomes;
        let receiver = outcomes.subscribe();
        // Only one drill can observe this node at a time.
        if outcomes.receiver_count() != 1 {
            return None;
        }
        Some(receiver)
    }

    fn invitation_code(&self) -> Option<InvitationCode> {
        self.invitation()
            .filter(|invitation| !invitation.is_used())
            .map(|invitation| invitation.code)
    }

    fn handle_join(
        self: Arc<Self>,
        code: InvitationCode,
        request: JoinRequest,
    ) -> BoxFuture<'static, Result<JoinResponse, Refusal>> {
        Box::pin(async move {
            let applicant = Applicant::from(request);
            let Applicant {
                address,
                fingerprint,
                ..
            } = &applicant;

            resolver::connect(address, CONNECT_TIMEOUT)
                .await
                .map_err(|error| Refusal::Unreachable {
                    unreachable: error.to_string(),
                })?;
            if let Some(claimed) = fingerprint {
                let found = fetch_fingerprint(address).await;
                check_identity(address, *claimed, found).map_err(Refusal::Text)?;
            }

            self.handle_join_request(&code, applicant)
                .map_err(Refusal::Text)
        })
    }
}

/// The operator confirms nodes by address, so the node at `address` must hold the key that the
/// request claims.
fn check_identity(
    address: &str,
    claimed: Fingerprint,
    found: Option<Fingerprint>,
) -> Result<(), String> {
    match found {
        Some(found) if found == claimed => Ok(()),
        Some(_) => Err(format!(
            "a different node is listening at {address}; correct peers.address in node.toml"
        )),
        None => Err(format!(
            "the inviting node could not complete a TLS handshake with {address}; check that \
             peers.address in this machine's node.toml leads to peers.listen, and try again"
        )),
    }
}

/// Adds confirmed nodes to the cluster and sends them their keys. Runs until aborted.
pub(crate) async fn complete_invitations(admin: Arc<Admin>) {
    loop {
        admin
            .cluster
            .ticker()
            .next(admin.config.times.hello_interval)
            .await;

        let Some(invitation) = admin.invitation() else {
            continue;
        };
        if !invitation.is_used() || invitation.finished.is_some() {
            continue;
        }
        let Some(failures) = admin.advance_join(&invitation).await else {
            continue;
        };

        for failure in &failures {
            tracing::warn!("{failure}");
        }
        // Storing the result can fail harmlessly. Either the operator has replaced the invitation,
        // or it remains unfinished and the next tick tries again.
        let finished = Invitation {
            finished: Some(failures),
            ..invitation.clone()
        };
        admin
            .replace_invitation(Some(&invitation), Some(finished))
            .ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_probe_is_refused_without_blaming_a_different_node() {
        let claimed = Fingerprint([1; 32]);
        let check = |found| check_identity("10.0.0.2:7101", claimed, found);
        assert_eq!(check(Some(claimed)), Ok(()));

        let error = check(Some(Fingerprint([2; 32]))).unwrap_err();
        assert!(error.contains("a different node"), "{error}");

        let error = check(None).unwrap_err();
        assert!(error.contains("TLS handshake"), "{error}");
    }
}
