//! Compares the wallets, bakers and signers of this machine with the keys of the cluster.

use std::collections::BTreeSet;

use node::facts::RosterKey;
use status::words::and;
use status::{Cost, Problem};
use tezos::PublicKeyHash;

use super::findings::{Findings, found};
use crate::local::balancer::get;
use crate::local::machine::Machine;
use crate::local::octez::{Line, Program, owner};
use crate::local::wallets::{Alias, Signs, Wallet};

/// `base` is the address of the load balancer, and `given` a key that the baker asks for. `keys` are those of the cluster, if known.
pub(super) async fn look(
    findings: &mut Findings,
    machine: &Machine,
    base: &str,
    given: Option<PublicKeyHash>,
    keys: &[RosterKey],
) {
    let mut programs = Program::all();
    let (mut wallets, mut unread) = (Vec::new(), Vec::new());
    for wallet in clients(&programs) {
        match wallet.aliases() {
            Some(aliases) => wallets.push((wallet, aliases)),
            None => unread.push(
                found(Cost::Later, format!("The wallet {} cannot be read", wallet.0.display()))
                    .next("It may have your secret key. Run this as root, and check that octez-client can read it."),
            ),
        }
    }
    findings.notes.push(match wallets.is_empty() {
        true => "No wallet of octez was found here.".to_owned(),
        false => format!("Wallets that were read: {}.", and(wallets.iter().map(|(it, _)| it.0.display()))),
    });
    let is_ours = |alias: &Alias| alias.signs == Signs::At(format!("{base}/{}", alias.key));
    let signers =
        programs.iter().filter_map(|it| Wallet(it.wallet.clone().filter(|_| !it.is_baker)?).aliases()).flatten();
    let aliases = || wallets.iter().flat_map(|(_, aliases)| aliases);
    let (mut enrolled, mut unknown) = (BTreeSet::new(), BTreeSet::new());
    for key in BTreeSet::from_iter(aliases().map(|it| it.key).chain(signers.map(|it| it.key)).chain(given)) {
        match get(&format!("{base}/keys/{key}"), None).await.map(|got| got.status) {
            Ok(200) => drop(enrolled.insert(key)),
            Ok(404) => drop(unknown.insert(key)),
            _ => unread.push(
                found(Cost::Later, format!("Quorate does not say whether it has {key}"))
                    .run("Run again", "quorate check"),
            ),
        }
    }
    let mut bypassing = unread;
    for (wallet, aliases) in &wallets {
        let others = aliases.iter().filter(|it| enrolled.contains(&it.key) && it.signs != Signs::Never && !is_ours(it));
        bypassing.extend(others.map(|Alias { name, key, .. }| {
            let what = format!("{} signs with {key} in another way, under the name {name:?}", wallet.0.display());
            let next = "If a baker uses that, you can get slashed. Unless you have moved back to that signer, run here,\nwith the address of a node";
            found(Cost::Stake, what).run(next, "quorate connect ADDRESS")
        }));
        bypassing.extend(aliases.iter().filter_map(|alias| swapped(wallet, alias, base)));
        for copy in wallet.copies().filter(|copy| enrolled.iter().any(|key| copy.secret_of(*key).is_some())) {
            findings.add("", kept_secret(&copy));
        }
    }
    if !wallets.is_empty() || !bypassing.is_empty() {
        findings.add("no wallet here bypasses Quorate", bypassing);
    }
    programs.retain(|it| !it.is_one_of(&machine.signers()));
    let other_signers = super::signers::inspect(&programs, &Vec::from_iter(enrolled)).await;
    findings.add("no signer here has these keys", other_signers.into_iter().map(|(_, problem)| problem));
    let asked = BTreeSet::from_iter(aliases().filter(|it| is_ours(it)).map(|it| it.key).chain(given));
    if !asked.is_empty() {
        let problem = |key| found(Cost::Now, format!("Your baker asks for {key}, which is not enrolled"));
        let problems = asked.intersection(&unknown).map(|key| problem(key).run("On a node, run", "quorate check"));
        findings.add("the keys that your baker asks for are enrolled", problems);
    }
    wallets.retain(|(_, aliases)| aliases.iter().any(is_ours));
    // A wallet without a baker needs no signatures.
    if wallets.iter().any(|(wallet, _)| bakers(&programs, wallet).next().is_some()) {
        wallets.retain(|(wallet, _)| bakers(&programs, wallet).next().is_some());
    }
    for (wallet, aliases) in &wallets {
        let keys = Vec::from_iter(keys.iter().filter(|key| aliases.iter().any(|it| it.key == key.key && is_ours(it))));
        let baker = bakers(&programs, wallet).max_by_key(|it| (it.pid, it.is_enabled));
        super::requests::look(findings, base, (wallet, aliases), baker, &keys).await;
    }
}

/// Names an entry that asks the cluster for another key than its own.
fn swapped(wallet: &Wallet, Alias { name, key, signs }: &Alias, base: &str) -> Option<Problem> {
    let Signs::At(url) = signs else { return None };
    let asked =
        url.strip_prefix(base)?.strip_prefix('/')?.parse::<PublicKeyHash>().ok().filter(|asked| asked != key)?;
    let what = format!("{name:?} in {} has the address {key}, but asks for another key, {asked}", wallet.0.display());
    let next = "A node has sent a wrong key. Send nothing to that name, and keep the baker off. Replace a hacked node, then run\n\
                `octez-client --base-dir WALLET import secret key NAME URL/KEY --force` as its user, and check again.";
    Some(found(Cost::Stake, what).next(next))
}

fn kept_secret(copy: &Wallet) -> Option<Problem> {
    let shred = Line::of(owner(copy.0.parent()?)?, ["shred", "-u", &copy.0.join("secret_keys").to_string_lossy()]);
    let hint = found(Cost::Nothing, format!("{} has a secret key of your baker", copy.0.display()));
    Some(hint.run("Copy it to an offline medium: the nodes may have the only other copy. Only then, run", shred.text()))
}

fn bakers<'a>(programs: &'a [Program], wallet: &'a Wallet) -> impl Iterator<Item = &'a Program> {
    programs.iter().filter(|it| it.is_baker && it.wallet.as_ref() == Some(&wallet.0))
}

/// Returns the wallets of clients and bakers, without those of signers.
pub(in crate::commands) fn clients(programs: &[Program]) -> impl Iterator<Item = Wallet> {
    Wallet::all(programs).into_iter().filter(|wallet| {
        let user = programs.iter().filter(|it| it.wallet.as_ref() == Some(&wallet.0)).map(|it| it.is_baker).max();
        user.unwrap_or_else(|| !wallet.0.to_string_lossy().ends_with("signer"))
    })
}

/// Returns the signers that run or start with the machine, and may have one of these keys.
pub(in crate::commands) fn old_signers<'a>(
    programs: &'a [Program],
    keys: &[PublicKeyHash],
) -> impl Iterator<Item = (&'a Program, Problem)> {
    let signers = programs.iter().filter(|it| !it.is_baker && (it.pid.is_some() || it.is_enabled) && !keys.is_empty());
    signers.filter_map(|signer| {
        let (cost, what, next) = match signer.wallet.clone().and_then(|dir| Wallet(dir).aliases()) {
            Some(all) => {
                let key = all.iter().find(|it| keys.contains(&it.key) && it.signs != Signs::Never)?.key;
                let next = "If a baker asks it too, you get slashed. Take that key out of it, or stop it for good";
                (Cost::Stake, format!("has {key}"), next)
            }
            None => (Cost::Nothing, "its keys cannot be seen".to_owned(), "Only if it has your key, stop it for good"),
        };
        let state = if signer.pid.is_some() { "runs here" } else { "starts with this machine" };
        let problem = found(cost, format!("The signer {} {state}, and {what}", signer.name()));
        Some((signer, problem.run(next, signer.stop().text())))
    })
}
