//! Checks that the baker of a wallet runs, may ask for signatures, and keeps up with a second baker.

use node::facts::RosterKey;
use status::words::{and, authorizing};
use status::{BEHIND_MAX, Cost, Problem};
use tezos::printed::shell;
use tezos::{PublicKey, PublicKeyHash};

use super::findings::{Findings, found};
use super::signers::revived_by;
use crate::baker_host::client::Client;
use crate::local::http::get;
use crate::local::octez::Program;
use crate::local::old_signer::Sighting;
use crate::local::wallets::{Alias, REQUESTS, Signs, Wallet};

/// `keys` are those that the wallet asks for at `base`, as far as they are known.
pub(super) async fn check(
    findings: &mut Findings,
    base: &str,
    client: &Client<'_>,
    keys: &[&RosterKey],
    signers: &[Sighting<'_>],
) {
    let Client {
        wallet, aliases, ..
    } = client;
    let baker = client.bakers.first();

    request_key(findings, base, (wallet, aliases), keys).await;
    if let Some(baker) = baker {
        running(findings, baker, aliases, keys, signers);
    }
    if baker.is_none_or(|it| it.pid.is_some()) {
        keeps_up(findings, aliases, keys);
    }
}

pub(super) fn starts_at_boot(findings: &mut Findings, client: &Client<'_>) {
    let Some((baker, service)) = client
        .bakers
        .iter()
        .find_map(|baker| Some((baker, baker.service.as_ref()?)))
    else {
        findings.notes.push(
            "Not checked: whether your baker starts at boot, because no unit was found for it."
                .to_owned(),
        );
        return;
    };

    let fix = match baker.is_enabled {
        true => service
            .unit
            .waits_for_login()
            .map(|user| format!("loginctl enable-linger {}", shell(user))),
        false => Some(service.handle.systemctl("enable").text()),
    };
    let problem = found(
        findings.advisory(Cost::Later),
        format!("Your baker {} won't start after a reboot", baker.name()),
    );
    findings.add(
        "your baker starts at boot",
        fix.map(|command| problem.run("Once its wallet uses Quorate, run", command)),
    );
}

/// Returns the keys that a wallet can sign with, in the order in which octez looks for a request key.
fn own(aliases: &[Alias]) -> impl Iterator<Item = PublicKeyHash> {
    aliases
        .iter()
        .filter(|it| it.signs != Signs::Never)
        .map(|it| it.key)
}

fn running(
    findings: &mut Findings,
    baker: &Program,
    aliases: &[Alias],
    keys: &[&RosterKey],
    signers: &[Sighting<'_>],
) {
    let others = keys.iter().filter(|key| !key.shared).flat_map(|key| {
        let others = key
            .bakers
            .iter()
            .filter(|(other, _)| own(aliases).all(|it| it != **other));
        others.map(|(_, level)| key.is_current(*level))
    });
    // `None` if there is no other baker.
    let other_bakes = others.max();
    let off = baker.restart().filter(|_| baker.pid.is_none()).map(|restart| {
        let (cost, next) = match other_bakes {
            Some(false) => (Cost::Now, "If no other machine has its request key, run"),
            Some(true) => {
                (Cost::Later, "If no other machine has its request key, start it before the next cycle begins")
            }
            None => (Cost::Now, "If no other baker uses its keys, run"),
        };
        let problem = found(cost, format!("Your baker {} is off", baker.name()));
        match revived_by(baker, signers) {
            Some(advice) => problem.next(advice),
            None => problem.run(next, restart.text()),
        }
    });
    if other_bakes.is_some() && !baker.words.is_empty() {
        let forgets = baker.words.iter().all(|word| word != "--record-state").then(|| {
            found(
                Cost::Later,
                format!("Your baker {} is one of two, and forgets its lock when it restarts", baker.name()),
            )
            .next("Add `--record-state` to its command line, after `run ...`. If it runs, restart it.")
        });
        findings.add("your baker remembers its lock", forgets);
    }
    findings.add("your baker runs", off);
}

/// Compares the baker of a wallet with the other bakers of its keys.
fn keeps_up(findings: &mut Findings, aliases: &[Alias], keys: &[&RosterKey]) {
    for key in keys
        .iter()
        .filter(|key| key.bakers.len() > 1 && !key.shared)
    {
        let levels = and(key
            .bakers
            .iter()
            .map(|(baker, level)| format!("level {level} for {baker}")));
        findings
            .notes
            .push(format!("{} has signed {levels}.", key.key));
        let Some((own, last)) = own(aliases)
            .find_map(|it| key.bakers.get(&it))
            .zip(key.bakers.values().max())
        else {
            continue;
        };
        let behind = last.get().saturating_sub(own.get());
        let problem = (behind > BEHIND_MAX && !key.is_current(*own)).then(|| {
            found(Cost::Later, format!("The baker of this machine is {behind} levels behind with {}", key.key))
                .next("Start it before the next cycle begins. If it runs, read its log, and check its octez-node and its DAL node.")
        });
        findings.add("your baker keeps up with the other one", problem);
    }
}

/// Checks that a wallet can sign its requests for these keys, if the cluster demands that.
async fn request_key(
    findings: &mut Findings,
    base: &str,
    (wallet, aliases): (&Wallet, &[Alias]),
    keys: &[&RosterKey],
) {
    let listed = get(&format!("{base}/authorized_keys"), None).await;
    let Some(listed) = listed
        .ok()
        .filter(|response| response.status == 200 && response.body.contains("tz"))
    else {
        return;
    };
    let (used, dir) = (
        own(aliases).find(|key| listed.body.contains(&key.to_string())),
        wallet.0.display(),
    );
    findings
        .notes
        .extend(used.map(|key| format!("The request key of {dir} is {key}.")));
    let refuses = |key: &&RosterKey| {
        !key.authorized_keys.is_empty() && !used.is_some_and(|it| key.authorizes(it))
    };
    let refusing = Vec::from_iter(keys.iter().copied().filter(refuses));
    let problem = (used.is_none() || !refusing.is_empty()).then(|| {
        let name = aliases.iter().find(|it| Some(it.key) == used).map_or(REQUESTS, |it| &it.name);
        // A shared key also needs `key trust`, and must lose its earlier request key.
        match wallet.public_key(name).filter(|_| !refusing.is_empty() && !keys.iter().any(|it| it.shared)) {
            Some(new) => not_authorized(wallet, &new, &refusing),
            None => {
                found(Cost::Now, format!("{dir} gets no signatures: it has none of the keys that may ask for them"))
                    .run(
                        format!(
                            "To create one, run `quorate connect --request-key --base-dir {}`.\n\
                     Then run on a node for each key, and repeat the option for each request key that must stay",
                            shell(&wallet.0)
                        ),
                        "quorate key edit KEY --authorized-key PUBLIC_KEY",
                    )
            }
        }
    });
    findings.add("no wallet here lacks a key to sign its requests", problem);
}

fn not_authorized(wallet: &Wallet, new: &PublicKey, keys: &[&RosterKey]) -> Problem {
    let (dir, names) = (wallet.0.display(), and(keys.iter().map(|it| it.key)));
    let mut next = vec![
        "If this machine replaces a baker, stop that one first, and leave out its `--authorized-key`.",
    ];
    next.extend(
        (keys.len() > 1).then_some("Between the commands, the keys differ. Ignore that warning."),
    );
    next.push("Run on a node");
    let edits = keys.iter().map(|it| {
        format!(
            "quorate key edit {} {}",
            it.key,
            authorizing(it.authorized_keys.iter().chain([new]))
        )
    });
    found(
        Cost::Now,
        format!("The request key of {dir} is not authorized for {names} yet"),
    )
    .run(next.join("\n"), Vec::from_iter(edits).join(" && "))
}
