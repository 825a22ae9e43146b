//! Decides which wallets should request which of the cluster's keys.

use node::exit::{Exit, ExitError};
use node::facts::{Roster, RosterKey};
use status::manual;
use status::phrasing::join_with_and;
use tezos::PublicKeyHash;

use crate::Result;
use crate::baker_host::client::WalletClient;
use crate::local::old_signer::DetectedSigner;
use crate::local::shell_command::ShellCommand;
use crate::local::stopping::stop_command;
use crate::local::wallets::{AUTHORIZED_KEY_ALIAS, Alias, SigningMethod};
use crate::operations::check::signers::restart_dependency_advice;

/// A wallet, and the keys that it should request from the cluster.
pub(super) struct Target<'a> {
    pub(super) client: &'a WalletClient<'a>,
    /// Whether a baker may use this wallet.
    pub(super) bakes: bool,
    pub(super) keys: Vec<&'a RosterKey>,
    /// Whether this is the wallet of the host's only baker, which receives any unassigned keys.
    pub(super) is_only_baker: bool,
    /// Whether another baker on this host has one of the keys.
    has_other_local_baker: bool,
}

/// Assigns the cluster's keys to the wallets. `named` are the keys that the baker must get in any
/// case.
///
/// Every wallet gets the keys that it already has or needs. A key that no baker here uses could be
/// another baker's, so it is added (as `missing`) only if it is named or the choice is obvious, and
/// only to the host's one baker. If no baker here uses any of the keys and none can be added, there
/// would be nothing to connect, so we ask for `--key` or `--base-dir`.
pub(super) fn assign_keys<'a>(
    clients: &'a [WalletClient<'a>],
    roster: &'a Roster,
    named: &[PublicKeyHash],
) -> Result<Vec<Target<'a>>> {
    let keys = Vec::from_iter(roster.keys.iter().map(|key| key.key));
    if clients.is_empty() || keys.is_empty() {
        return Ok(Vec::new());
    }

    let user_count = |key| {
        clients
            .iter()
            .filter(|client| client.may_bake(clients) && client.has_or_needs_key(key))
            .count()
    };
    let uses_no_key = keys.iter().all(|key| user_count(*key) == 0);

    // With a single consensus key, it is obvious what the baker needs. The exception is a key that
    // bakes elsewhere without request authentication, because nothing would keep a second baker
    // out.
    let can_add_unasked = roster.sole_non_companion_key().is_some_and(|key| {
        user_count(key.key) > 0 || !key.is_baking() || !key.authorized_keys.is_empty()
    });
    let mut missing = keys.clone();
    missing.retain(|key| user_count(*key) == 0);
    if !can_add_unasked {
        missing.retain(|key| named.contains(key));
    }

    // An ambiguous choice of baker is an error only if we must give it a key.
    let must_add_key = uses_no_key || missing.iter().any(|key| named.contains(key));
    let only_baker = match WalletClient::only_baker(clients) {
        Err(error) if must_add_key => return Err(error),
        found => found.ok(),
    };
    if uses_no_key && missing.is_empty() {
        return Err(no_key_in_use(&keys));
    }

    let target = |client: &'a WalletClient<'a>| {
        let is_only_baker = only_baker.is_some_and(|baker| baker.wallet == client.wallet);
        let is_wanted = |key: &&RosterKey| {
            let is_added = is_only_baker && missing.contains(&key.key);
            client.has_or_needs_key(key.key) || is_added
        };
        let keys = Vec::from_iter(roster.keys.iter().filter(is_wanted));
        let has_other_local_baker = keys.iter().any(|key| user_count(key.key) > 1);
        Target {
            client,
            bakes: client.may_bake(clients),
            keys,
            is_only_baker,
            has_other_local_baker,
        }
    };
    Ok(clients
        .iter()
        .map(target)
        .filter(|target| !target.keys.is_empty())
        .collect())
}

fn no_key_in_use(keys: &[PublicKeyHash]) -> ExitError {
    let message = format!(
        "no baker on this host uses {}.\n\
         Add `--key KEY` for each key that this baker should use. If another baker already uses \
         that key, read {} first.",
        join_with_and(keys),
        manual::page("redundant-bakers")
    );
    ExitError::new(Exit::Config, message)
}

impl Target<'_> {
    pub(super) fn has_key(&self, hash: PublicKeyHash) -> bool {
        self.keys.iter().any(|key| key.key == hash)
    }

    /// Returns whether a baker on another host uses one of the keys.
    ///
    /// `key.bakers` lists the authorized keys that the cluster has signed for. If the host's only
    /// baker lacks one of them, it belongs to a baker elsewhere. Threshold (`shared`) keys don't
    /// count, because they can't have redundant bakers.
    pub(super) fn has_baker_on_other_host(&self) -> bool {
        let has_other = |key: &&RosterKey| {
            !key.shared
                && key
                    .bakers
                    .keys()
                    .any(|baker| !self.client.can_sign_with(*baker))
        };
        self.is_only_baker && self.keys.iter().any(has_other)
    }

    /// Returns a command that requests a harmless signature, if the wallet is allowed to.
    pub(super) fn test_command(&self) -> Option<ShellCommand> {
        let client = self.client;
        if !client.has_baker() || client.commands.unrunnable_reason.is_some() {
            return None;
        }

        let key = self
            .keys
            .iter()
            .find(|key| key.signs_text && client.is_authorized_for(key))?
            .key;
        let alias = client
            .aliases
            .iter()
            .find(|alias| alias.key == key && alias.signing_method != SigningMethod::WatchOnly);
        let name = alias.map_or_else(|| client.alias_for(key), |alias| alias.name.clone());
        Some(
            client
                .commands
                .octez_client(["sign", "message", "quorate", "for", &name]),
        )
    }

    /// A stopped baker may be a spare, or have a key that bakes elsewhere, so it is started only in
    /// the clearest case: its service is enabled, it has only this cluster's keys, no other baker
    /// uses them, and we understand what its service runs. Returns the command without running it.
    pub(super) fn start_command_if_stopped(
        &self,
        signers: &[DetectedSigner<'_>],
    ) -> Option<ShellCommand> {
        let baker = self.client.bakers.first()?;
        let is_running = baker.pid.is_some();
        if is_running || !baker.is_enabled {
            return None;
        }

        let is_authorized_key = |alias: &Alias| {
            alias.name == AUTHORIZED_KEY_ALIAS
                || self.keys.iter().any(|key| key.authorizes(alias.key))
        };
        let is_other_key = |alias: &Alias| {
            alias.signing_method != SigningMethod::WatchOnly
                && !is_authorized_key(alias)
                && !self.has_key(alias.key)
        };
        if self.has_other_local_baker
            || self.client.aliases.iter().any(is_other_key)
            || self.keys.iter().any(|key| key.is_baking())
        {
            return None;
        }

        let is_understood = !baker.argv.is_empty()
            && stop_command(baker).is_ok()
            && restart_dependency_advice(baker, signers).is_none();
        if is_understood {
            baker.restart_command()
        } else {
            None
        }
    }
}
