//! Turns additions to and removals from a policy's lists into the complete lists that the cluster
//! stores.
//!
//! **Invariant:** lists that were derived from one
//! [generation](rules::state::EnrolledKey::generation) of a key are proposed only for that
//! generation. A concurrent edit therefore makes the command fail instead of being overwritten.

use std::collections::BTreeSet;
use std::fmt::Display;

use node::admin::KeyPolicyReport;
use rules::command::Edit;
use rules::state::Chains;
use status::phrasing::join_with_and;
use tezos::{Ballot, ChainId, Kind, Level, OperationName, PublicKey, PublicKeyHash};

use crate::migrate::highest;

/// Everything that one `quorate key edit` asks for. A list is either replaced or edited, never
/// both.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct PolicyEdit {
    pub(crate) replace: Edit,
    pub(crate) lists: ListEdits,
}

impl PolicyEdit {
    /// Computes the edit for the key's current policy. `generation` is the value of `--generation`.
    pub(super) fn resolve(
        &self,
        current: &KeyPolicyReport,
        generation: Option<u64>,
    ) -> Result<ResolvedEdit, String> {
        // If this node is lagging, the cluster may really be at the requested generation, and would
        // accept lists that we derived from an older policy.
        let generation = generation.unwrap_or(current.generation);
        if generation != current.generation && self.lists != ListEdits::default() {
            return Err(format!(
                "expected generation {generation}, but this node has the key at generation {}; \
                 check `quorate key list`, then try again",
                current.generation
            ));
        }

        let policy = &current.policy;
        let lists = &self.lists;
        let mut edit = self.replace.clone();
        if !lists.chains.is_empty() {
            edit.chains = Some(edit_chains(&policy.chains, &lists.chains)?);
        }
        if !lists.kinds.is_empty() {
            edit.kinds = Some(edit_set("kinds", &policy.kinds, &lists.kinds)?);
        }
        if !lists.operations.is_empty() {
            edit.operations = Some(edit_set(
                "operations",
                &policy.operations,
                &lists.operations,
            )?);
        }
        if !lists.ballots.is_empty() {
            edit.ballots = Some(edit_set("ballots", &policy.ballots, &lists.ballots)?);
        }
        if !lists.authorized_keys.is_empty() {
            edit.authorized_keys = Some(edit_authorized_keys(
                &policy.authorized_keys,
                &lists.authorized_keys,
            )?);
        }
        Ok(ResolvedEdit { edit, generation })
    }
}

#[derive(Debug)]
pub(super) struct ResolvedEdit {
    pub(super) edit: Edit,
    /// The generation that the command must name.
    pub(super) generation: u64,
}

#[derive(Debug, Default, PartialEq)]
pub(crate) struct ListEdits {
    pub(crate) chains: ListEdit<(ChainId, Level), ChainId>,
    pub(crate) kinds: ListEdit<Kind>,
    pub(crate) operations: ListEdit<OperationName>,
    pub(crate) ballots: ListEdit<Ballot>,
    pub(crate) authorized_keys: ListEdit<PublicKey, PublicKeyHash>,
}

/// Changes to one list. Adding an item that is already there has no effect. Removing one that isn't
/// there is an error, because the operator may believe that they have revoked a permission.
#[derive(Debug, PartialEq)]
pub(crate) struct ListEdit<Item, Id = Item> {
    pub(crate) add: Vec<Item>,
    pub(crate) remove: Vec<Id>,
}

impl<Item, Id: Display + Ord> ListEdit<Item, Id> {
    fn is_empty(&self) -> bool {
        self.add.is_empty() && self.remove.is_empty()
    }

    fn check_removals(
        &self,
        list: &str,
        current: &BTreeSet<Id>,
        id_of: impl Fn(&Item) -> Id,
    ) -> Result<(), String> {
        for id in &self.remove {
            if self.add.iter().any(|item| id_of(item) == *id) {
                return Err(format!("cannot both add and remove {id}"));
            }
            if current.is_empty() {
                return Err(format!("cannot remove {id}: the key has no {list}"));
            }
            if !current.contains(id) {
                return Err(format!(
                    "cannot remove {id}: it is not among the key's {list} ({})",
                    join_with_and(current)
                ));
            }
        }
        Ok(())
    }
}

impl<Item, Id> Default for ListEdit<Item, Id> {
    fn default() -> Self {
        Self {
            add: Vec::new(),
            remove: Vec::new(),
        }
    }
}

fn edit_set<T: Clone + Display + Ord>(
    list: &str,
    current: &BTreeSet<T>,
    edit: &ListEdit<T>,
) -> Result<BTreeSet<T>, String> {
    edit.check_removals(list, current, T::clone)?;

    let kept = current.iter().filter(|item| !edit.remove.contains(item));
    Ok(kept.chain(&edit.add).cloned().collect())
}

fn edit_chains(
    current: &Chains,
    edit: &ListEdit<(ChainId, Level), ChainId>,
) -> Result<Chains, String> {
    let Chains::Listed(current) = current else {
        return Err(
            "the key can sign on any chain, so there is no list to edit; to restrict it, use \
             `--chain CHAIN=LEVEL`"
                .to_owned(),
        );
    };
    edit.check_removals(
        "chains",
        &current.keys().copied().collect(),
        |(chain, _)| *chain,
    )?;

    let mut chains = current.clone();
    chains.retain(|chain, _| !edit.remove.contains(chain));
    for (chain, level) in highest(edit.add.iter().copied()) {
        // The first level keeps the key clear of a previous signer, so an addition must not move
        // it.
        if let Some(existing) = chains.get(&chain)
            && *existing != level
        {
            return Err(format!(
                "the key already signs on {chain} from level {existing}; to change that level, \
                 list all of its chains with `--chain`"
            ));
        }
        chains.insert(chain, level);
    }

    if chains.is_empty() {
        return Err(
            "cannot remove the key's last chain; to stop signing, run `quorate key disable`"
                .to_owned(),
        );
    }
    Ok(Chains::Listed(chains))
}

fn edit_authorized_keys(
    current: &[PublicKey],
    edit: &ListEdit<PublicKey, PublicKeyHash>,
) -> Result<Vec<PublicKey>, String> {
    let hashes = current.iter().map(PublicKey::hash).collect();
    edit.check_removals("authorized keys", &hashes, PublicKey::hash)?;

    let mut keys = current.to_vec();
    keys.retain(|key| !edit.remove.contains(&key.hash()));
    for key in &edit.add {
        if !keys.contains(key) {
            keys.push(key.clone());
        }
    }

    if keys.is_empty() {
        return Err(
            "removing the last authorized key would turn request authentication off, so anyone \
             who can reach a node could request signatures. Add a replacement with \
             `--add-authorized-key`, or stop signing with `quorate key disable`. To turn \
             authentication off deliberately, use `--authorized-key none`"
                .to_owned(),
        );
    }
    Ok(keys)
}

#[cfg(test)]
mod tests;
