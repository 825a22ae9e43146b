//! Compares the wallets, bakers and signers of this machine with the keys of the cluster.

use std::collections::BTreeSet;

use node::facts::RosterKey;
use status::words::and;
use status::{Cost, Problem};
use tezos::PublicKeyHash;

use super::findings::{Findings, found};
use super::signers;
use crate::baker_host::client::Client;
use crate::baker_host::frontend::Frontend;
use crate::baker_host::survey::Survey;
use crate::local::http::get;
use crate::local::line::Line;
use crate::local::machine::Machine;
use crate::local::octez::owner;
use crate::local::old_signer::{self, LocalNode, Sighting, stored_keys};
use crate::local::wallets::{Alias, Signs, Wallet};

/// Checks that nothing here signs with the cluster's keys in another way, and returns the signers that might.
///
/// `given` is a key that the baker requests, and `keys` are the cluster's keys if they are known.
pub(super) async fn check<'a>(
    findings: &mut Findings,
    machine: &Machine,
    survey: &'a Survey,
    clients: &[Client<'_>],
    frontend: &Frontend,
    given: Option<PublicKeyHash>,
    keys: &[&RosterKey],
) -> Vec<Sighting<'a>> {
    let read = Vec::from_iter(
        clients
            .iter()
            .map(|client| &client.wallet.0)
            .filter(|dir| dir.is_dir()),
    );
    findings.notes.push(match read.is_empty() {
        true => "No wallet of octez was found here.".to_owned(),
        false => format!(
            "Wallets that were read: {}.",
            and(read.iter().map(|dir| dir.display()))
        ),
    });

    let mut problems = Vec::new();
    for wallet in survey
        .wallets()
        .iter()
        .filter(|wallet| wallet.aliases().is_none())
    {
        let problem = found(
            Cost::Later,
            format!("The wallet {} cannot be read", wallet.0.display()),
        );
        problems.push(
            problem.next("It may have your secret key. Run this as root, and check that octez-client can read it."),
        );
    }

    let aliases = || clients.iter().flat_map(|client| &client.aliases);
    let in_signers = survey
        .programs
        .iter()
        .filter(|program| !program.is_baker)
        .filter_map(stored_keys)
        .flatten();
    let mut enrolled = BTreeSet::from_iter(keys.iter().map(|key| key.key));
    let mut unknown = BTreeSet::new();
    for key in BTreeSet::from_iter(
        aliases()
            .map(|alias| alias.key)
            .chain(in_signers)
            .chain(given),
    ) {
        match get(&format!("{}/keys/{key}", frontend.url), None)
            .await
            .map(|response| response.status)
        {
            Ok(200) => drop(enrolled.insert(key)),
            Ok(404) => drop(unknown.insert(key)),
            _ => problems.push(
                found(
                    Cost::Later,
                    format!("Quorate does not say whether it has {key}"),
                )
                .run("Run again", "quorate check"),
            ),
        }
    }

    for Client {
        wallet, aliases, ..
    } in clients
    {
        let signing = aliases
            .iter()
            .filter(|alias| enrolled.contains(&alias.key) && alias.signs != Signs::Never);
        problems.extend(
            signing
                .filter(|alias| !frontend.serves(alias))
                .map(|alias| bypass(wallet, alias)),
        );
        problems.extend(
            aliases
                .iter()
                .filter_map(|alias| swapped(wallet, alias, frontend)),
        );
        for copy in wallet
            .copies()
            .filter(|copy| enrolled.iter().any(|key| copy.secret_of(*key).is_some()))
        {
            findings.report(kept_secret(&copy));
        }
    }
    if !read.is_empty() || !problems.is_empty() {
        findings.add("no wallet that was read bypasses Quorate", problems);
    }

    let asked = BTreeSet::from_iter(
        aliases()
            .filter(|alias| frontend.serves(alias))
            .map(|alias| alias.key)
            .chain(given),
    );
    if !asked.is_empty() {
        let problem = |key| {
            found(
                Cost::Now,
                format!("Your baker asks for {key}, which is not enrolled"),
            )
        };
        let problems = asked
            .intersection(&unknown)
            .map(|key| problem(key).run("On a node, run", "quorate check"));
        findings.add("the keys that your baker asks for are enrolled", problems);
    }

    let enrolled = Vec::from_iter(enrolled);
    let sightings = old_signer::search(
        &survey.programs,
        &[],
        &enrolled,
        &LocalNode::on_baker_host(machine, &enrolled),
    )
    .await;
    if !enrolled.is_empty() {
        findings.add(
            "no signer with these keys was found here",
            sightings.iter().filter_map(signers::problem),
        );
    }
    sightings
}

fn bypass(wallet: &Wallet, Alias { name, key, .. }: &Alias) -> Problem {
    let what = format!(
        "{} signs with {key} in another way, under the name {name:?}",
        wallet.0.display()
    );
    let next = "If a baker uses that, you can get slashed. Unless you have moved back to that signer, run here,\nwith the address of a node";
    found(Cost::Stake, what).run(next, "quorate connect ADDRESS")
}

/// Names an entry that asks the cluster for another key than its own.
fn swapped(wallet: &Wallet, alias: &Alias, frontend: &Frontend) -> Option<Problem> {
    let Alias { name, key, .. } = alias;
    let asked = frontend
        .key_requested_by(alias)
        .filter(|asked| asked != key)?;
    let what = format!(
        "{name:?} in {} has the address {key}, but asks for another key, {asked}",
        wallet.0.display()
    );
    let next = "A node has sent a wrong key. Send nothing to that name, and keep the baker off. Replace a hacked node, then run\n\
                `octez-client --base-dir WALLET import secret key NAME URL/KEY --force` as its user, and check again.";
    Some(found(Cost::Stake, what).next(next))
}

fn kept_secret(copy: &Wallet) -> Option<Problem> {
    let shred = Line::of(
        owner(copy.0.parent()?)?,
        ["shred", "-u", &copy.0.join("secret_keys").to_string_lossy()],
    );
    let hint = found(
        Cost::Nothing,
        format!("{} has a secret key of your baker", copy.0.display()),
    );
    Some(hint.run(
        "Copy it to an offline medium: the nodes may have the only other copy. Only then, run",
        shred.text(),
    ))
}
