//! Refuses a second baker that the cluster could not tell from the first, or must not have.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use node::exit::{Exit, ExitError};
use node::facts::{Roster, RosterKey};
use rules::command::BAKERS_FORMAT;
use rules::state::KeyRole;
use status::LEVEL_S;
use tezos::{Level, PublicKeyHash};
use tokio::time::{Instant, sleep};

use crate::Result;
use crate::baker_host::client::Client;
use crate::baker_host::nodes;
use crate::baker_host::record::Record;
use crate::local::http::get;
use crate::local::stopping::stop_command;
use crate::local::wallets::{REQUESTS, Signs};

/// Checks the wallets before the load balancer starts, because a baker that runs already would use it. `named` are the keys
/// of `--key`.
pub(super) async fn check(
    clients: &[Client<'_>],
    (roster, record): (&Roster, &Record),
    named: &[PublicKeyHash],
) -> Result<()> {
    for key in roster.keys.iter().filter(|key| key.is_baking()) {
        let mut users = Vec::from_iter(
            clients
                .iter()
                .filter(|it| it.may_bake(clients) && it.wants(key.key)),
        );
        if users.is_empty() && (named.contains(&key.key) || roster.only_key().is_some()) {
            users.extend(Client::only_baker(clients).ok());
        }
        let mut refusals = Vec::new();
        for client in &users {
            refusals.extend(
                refusal(client, key, (roster, record))
                    .await
                    .map(|what| (client.is_in_use(), what)),
            );
        }
        // Beside the wallet that bakes, there may be one for votes, or that of an earlier baker.
        if let Some((_, what)) = refusals
            .iter()
            .find(|(is_in_use, _)| *is_in_use || refusals.len() == users.len())
        {
            let moved = "If you have just stopped the other baker for good, wait a minute instead, and run this again.";
            return Err(ExitError::new(
                Exit::Config,
                format!("{what}\n\nNothing was changed. {moved}"),
            ));
        }
    }
    Ok(())
}

async fn refusal(
    client: &Client<'_>,
    key: &RosterKey,
    (roster, record): (&Roster, &Record),
) -> Option<String> {
    let (hash, dir) = (key.key, client.wallet.0.to_string_lossy());
    let is_second = level_of(client, key).is_none();
    // Without signed requests, a wallet that no baker uses may only vote.
    let is_same = (client.has_baker() || !key.authorized_keys.is_empty())
        && bakes_elsewhere(client, key, record).await;
    if !is_second && !is_same {
        return None;
    }
    let why = if key.shared {
        "It is shared, so it must have only one: with two, one hacked node can get two blocks signed.".to_owned()
    } else if roster.log_format < BAKERS_FORMAT {
        "Two can harm consensus until all nodes run this version. On a node, run: quorate check"
            .to_owned()
    } else if key.authorized_keys.is_empty() {
        format!(
            "Each of two bakers needs a separate request key. First run `quorate connect --request-key` on the other machine,\n\
             and on a node for each key: quorate key edit {hash} --authorized-key PUBLIC_KEY"
        )
    } else if is_same {
        let names = client.aliases.iter().filter(|it| {
            (key.authorizes(it.key) || it.name == REQUESTS) && it.signs != Signs::Never
        });
        let forget = names.map(|it| client.command(["forget", "address", &it.name, "--force"]));
        let stops = BTreeSet::from_iter(client.running_bakers().flat_map(stop_command));
        let lines = Vec::from_iter(
            stops
                .into_iter()
                .chain(client.backup().map(|(line, _)| line))
                .chain(forget),
        );
        format!(
            "Its wallet and {dir} have the same request key, so one is a copy. The two could harm consensus.\n\
             These commands move that key into a directory; keep that if the key has tez.\n\
             Then repeat the command that you have just typed, which creates a new one:\n\n    {}",
            Vec::from_iter(lines.iter().map(|it| it.text())).join(" &&\n    ")
        )
    } else {
        return None;
    };
    Some(format!(
        "another baker uses {hash}, so no baker may use {dir} yet.\n{why}"
    ))
}

/// Returns the last level that the cluster has signed for requests like those of this wallet.
fn level_of(client: &Client<'_>, key: &RosterKey) -> Option<Level> {
    match key.bakers.is_empty() {
        true => key
            .attested
            .first()
            .copied()
            .or(Some(Level::ZERO))
            .filter(|_| client.is_authorized_for(key)),
        false => key
            .bakers
            .iter()
            .filter(|(baker, _)| client.can_sign_with(**baker))
            .map(|(_, level)| *level)
            .max(),
    }
}

/// Returns whether such requests come from another wallet.
async fn bakes_elsewhere(client: &Client<'_>, key: &RosterKey, record: &Record) -> bool {
    let Some(level) = level_of(client, key).filter(|level| key.is_current(*level)) else {
        return false;
    };
    // Octez stores each level before it asks.
    let asked = client.wallet.asked_up_to(key.key);
    if asked.is_some_and(|own| own < level) {
        return true;
    }
    let has_never_run = asked.is_none()
        && key.role != KeyRole::Companion
        && client.is_in_use()
        && client.running_bakers().next().is_none();
    if !has_never_run && may_reach_signer(client, key.key).await {
        return false;
    }
    // Its load balancer may have stopped a moment ago. Then no further level comes.
    let (start, left_s) = (
        Instant::now(),
        (2 * LEVEL_S).saturating_sub(key.attested_s.unwrap_or(0)),
    );
    while start.elapsed().as_secs() < left_s {
        sleep(Duration::from_millis(500)).await;
        let keys = nodes::best_roster(record)
            .await
            .map(|it| it.keys)
            .unwrap_or_default();
        if keys
            .iter()
            .any(|now| now.key == key.key && level_of(client, now) > Some(level))
        {
            return true;
        }
    }
    false
}

/// Only a plain address is tried, because a name may mean something else in a container.
async fn may_reach_signer(client: &Client<'_>, key: PublicKeyHash) -> bool {
    for alias in client.aliases.iter().filter(|it| it.key == key) {
        let Signs::At(url) = &alias.signs else {
            continue;
        };
        match url
            .strip_prefix("http://")
            .and_then(|rest| rest.split('/').next()?.parse::<SocketAddr>().ok())
        {
            Some(address)
                if get(&format!("http://{address}/authorized_keys"), None)
                    .await
                    .is_err() => {}
            Some(_) | None => return true,
        }
    }
    false
}
