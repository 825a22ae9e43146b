//! Refuses to connect a second baker to a key unless that is safe.
//!
//! The cluster tells redundant bakers apart by their authorized keys, so each needs its own. The
//! usual mistake is to copy the first baker's wallet.
//!
//! For each key in the [roster](Roster), `bakers` has the last level signed for each authorized
//! key, and `attested` lists recent levels, newest first.
//!
//! Here, `key` is always a baking key. A wallet's *credentials* are its authorized keys or, if
//! authentication is off, nothing at all, in which case all wallets look alike to the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use node::exit::{Exit, ExitError};
use node::facts::{Roster, RosterKey};
use rules::state::KeyRole;
use status::BLOCK_TIME_S;
use tezos::{Level, PublicKeyHash};
use tokio::time::{Instant, sleep};

use crate::Result;
use crate::baker_host::client::WalletClient;
use crate::baker_host::nodes;
use crate::baker_host::record::ConnectionRecord;
use crate::local::http::get;
use crate::local::shell_command::ShellCommand;
use crate::local::signer_url::SignerUrl;
use crate::local::stopping::stop_command;
use crate::local::wallets::{AUTHORIZED_KEY_ALIAS, SigningMethod};
use crate::ui::Progress;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// This must run before the load balancer starts, because a running baker would use it right away.
/// `named` are the values of `--key`.
pub(super) async fn check(
    clients: &[WalletClient<'_>],
    roster: &Roster,
    record: &ConnectionRecord,
    named: &[PublicKeyHash],
) -> Result<()> {
    for key in roster.keys.iter().filter(|key| key.is_baking()) {
        let mut users: Vec<_> = clients
            .iter()
            .filter(|client| client.may_bake(clients) && client.has_or_needs_key(key.key))
            .collect();
        // No wallet has the key yet, but `connect` may be about to give it to the only baker.
        if users.is_empty()
            && (named.contains(&key.key) || roster.sole_non_companion_key().is_some())
        {
            users.extend(WalletClient::only_baker(clients).ok());
        }

        let mut refusals = Vec::new();
        for client in &users {
            if let Some(reason) = refusal(client, key, record).await {
                refusals.push((client, reason));
            }
        }

        // An unused wallet is harmless next to the one that bakes. It may be for voting, or left
        // over from an earlier baker.
        let refuses_all = refusals.len() == users.len();
        for (client, reason) in refusals {
            if client.is_in_use() || refuses_all {
                let message = format!(
                    "another baker uses {}, so {} cannot be connected yet.\n\
                     {reason}\n\n\
                     Nothing was changed. If you have just retired the other baker, wait a minute \
                     instead, and try again.",
                    key.key,
                    client.wallet.dir.display()
                );
                return Err(ExitError::new(Exit::Config, message));
            }
        }
    }
    Ok(())
}

/// Explains why this wallet must not bake with a key that is already in use.
///
/// A wallet can be a second baker in two ways. It is a *newcomer* if the cluster hasn't signed for
/// its credentials, and a *copy* if someone else is baking with them. If it is neither, we take it
/// for an existing baker that is reconnecting.
///
/// The obstacles that apply to any second baker come first, because a new authorized key wouldn't
/// remove them. Past those, only a copy is refused: the cluster can tell a newcomer apart.
async fn refusal(
    client: &WalletClient<'_>,
    key: &RosterKey,
    record: &ConnectionRecord,
) -> Option<String> {
    let is_newcomer = last_level(client, key).is_none();
    // Without request authentication, a wallet that no baker uses might just be for voting.
    let is_copy = (client.has_baker() || !key.authorized_keys.is_empty())
        && bakes_elsewhere(client, key, record).await;
    if !is_newcomer && !is_copy {
        return None;
    }

    if key.shared {
        return Some(
            "A threshold key must have only one baker: with two, a single compromised node can \
             double sign."
                .to_owned(),
        );
    }
    if key.authorized_keys.is_empty() {
        return Some(format!(
            "Each baker needs its own authorized key. First run `quorate connect --request-key` \
             on the other baker host. Then, for each key, run this on a node: quorate key edit {} \
             --add-authorized-key PUBLIC_KEY",
            key.key
        ));
    }
    if is_copy {
        return Some(how_to_replace_copied_key(client, key));
    }
    None
}

fn how_to_replace_copied_key(client: &WalletClient<'_>, key: &RosterKey) -> String {
    let stops: BTreeSet<_> = client.running_bakers().flat_map(stop_command).collect();
    let mut commands = Vec::from_iter(stops);
    commands.extend(client.commands.backup().map(|(command, _)| command));
    for alias in &client.aliases {
        if (key.authorizes(alias.key) || alias.name == AUTHORIZED_KEY_ALIAS)
            && alias.signing_method != SigningMethod::WatchOnly
        {
            commands.push(client.commands.octez_client([
                "forget",
                "address",
                &alias.name,
                "--force",
            ]));
        }
    }

    let script: Vec<_> = commands.iter().map(ShellCommand::text).collect();
    format!(
        "Both wallets have the same authorized key, so the cluster can't tell the bakers apart, \
         and they could harm consensus. These commands back up this wallet and remove that key; \
         keep the backup if the key holds tez. Then repeat your `quorate connect` command to \
         create a new key:\n\n    {}",
        script.join(" &&\n    ")
    )
}

/// Returns the last level that the cluster signed for a client with this wallet's credentials.
fn last_level(client: &WalletClient<'_>, key: &RosterKey) -> Option<Level> {
    // Without a record of who asked, as when authentication is off, every attestation could have
    // been this wallet's. `ZERO` stands for an unknown level, since `None` would mean a newcomer.
    if key.bakers.is_empty() && client.is_authorized_for(key) {
        return Some(key.attested.first().copied().unwrap_or(Level::ZERO));
    }

    key.bakers
        .iter()
        .filter(|(baker, _)| client.can_sign_with(**baker))
        .map(|(_, level)| *level)
        .max()
}

/// Returns whether another wallet is baking with this wallet's credentials.
///
/// The cluster can't tell copies apart, so we look for a signature that this wallet can't have
/// requested: one above its own watermark, or one that appears while it is unable to bake. If this
/// wallet could account for the signatures, it gets the benefit of the doubt.
async fn bakes_elsewhere(
    client: &WalletClient<'_>,
    key: &RosterKey,
    record: &ConnectionRecord,
) -> bool {
    let Some(level) = last_level(client, key).filter(|level| key.is_current(*level)) else {
        return false;
    };

    // Octez records each level in the wallet before it requests the signature.
    let requested = client.wallet.highest_requested_level(key.key);
    if requested.is_some_and(|own| own < level) {
        return true;
    }

    // A stopped baker without a watermark has never used this key. That doesn't follow for a
    // companion key, for which Octez keeps no watermarks.
    let has_never_run = requested.is_none()
        && key.role != KeyRole::Companion
        && client.is_in_use()
        && client.running_bakers().next().is_none();
    if !has_never_run && may_reach_signer(client, key.key).await {
        return false;
    }

    // This wallet can't be baking now, but it may have been until a moment ago. Only another baker
    // can make the level rise further. Waiting until two block times after the last attestation
    // covers the next level, with one to spare.
    let wait = Duration::from_secs((2 * BLOCK_TIME_S).saturating_sub(key.attested_s.unwrap_or(0)));
    let _progress = Progress::countdown("Checking whether another baker is using the key", wait);
    let started = Instant::now();
    while started.elapsed() < wait {
        sleep(POLL_INTERVAL).await;
        if let Ok(roster) = nodes::best_roster(record).await
            && let Some(current) = roster.keys.iter().find(|current| current.key == key.key)
            && last_level(client, current) > Some(level)
        {
            return true;
        }
    }
    false
}

/// Returns whether a remote signer that the wallet names for `key` responds, or can't be tested.
async fn may_reach_signer(client: &WalletClient<'_>, key: PublicKeyHash) -> bool {
    for alias in client.aliases.iter().filter(|alias| alias.key == key) {
        let SigningMethod::Remote { url, .. } = &alias.signing_method else {
            continue;
        };

        // We can only test an IP address, because a name may mean something else in a container.
        let address = url
            .as_ref()
            .filter(|url| url.is_plain())
            .and_then(SignerUrl::socket_address);
        let Some(address) = address else { return true };
        if get(&format!("http://{address}/authorized_keys"), None)
            .await
            .is_ok()
        {
            return true;
        }
    }
    false
}
