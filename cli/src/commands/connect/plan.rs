//! Decides which commands point the wallets of this machine to the load balancer.

use std::collections::BTreeSet;

use node::exit::{Exit, ExitError};
use node::facts::{Roster, RosterKey};
use rules::state::KeyRole;
use status::words::{TWO_BAKERS, and};
use status::{Cost, Problem};
use tezos::PublicKeyHash;

use super::client::Client;
use crate::commands::check::findings::{Findings, found};
use crate::commands::check::wallets::old_signers;
use crate::local::octez::{Line, Program, account};
use crate::local::output::note;
use crate::local::wallets::{Alias, REQUESTS, Signs, Wallet};

/// What `connect` does after the yes.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) lines: Vec<Line>,
    /// These start the bakers, once the wallets are as they should be.
    pub(super) starts: Vec<Line>,
    /// The key that each changed name must have then.
    imported: Vec<(Wallet, String, PublicKeyHash)>,
    /// Each asks for a signature as a baker does.
    tests: Vec<Line>,
    /// What is left to the person.
    problems: Vec<Problem>,
    notes: Vec<String>,
}

impl Plan {
    /// `named` are the keys that the baker must get in any case.
    pub(super) async fn new(
        programs: &[Program],
        clients: &[Client<'_>],
        (roster, url): (&Roster, &str),
        named: &[PublicKeyHash],
    ) -> Result<Self, ExitError> {
        let (mut plan, keys) = (Self::default(), Vec::from_iter(roster.keys.iter().map(|it| it.key)));
        if clients.is_empty() && !keys.is_empty() {
            let next = format!("Add `--base-dir DIR`, or give your baker the address {url}/KEY yourself.");
            plan.problems.push(found(Cost::Now, "No wallet of octez for this cluster was found here").next(next));
            return Ok(plan);
        }
        let users = |key| clients.iter().filter(|it| it.bakes_among(clients) && it.signs(key)).count();
        let is_new = !keys.is_empty() && keys.iter().all(|key| users(*key) == 0);
        // Without signed requests, nothing would keep a second baker out.
        let is_clear =
            roster.only_key().is_some_and(|it| users(it.key) > 0 || !it.is_baking() || !it.authorized_keys.is_empty());
        let missing =
            Vec::from_iter(keys.iter().copied().filter(|key| users(*key) == 0 && (is_clear || named.contains(key))));
        let baker = match Client::only_baker(clients) {
            Err(error) if is_new || missing.iter().any(|key| named.contains(key)) => return Err(error),
            found => found.ok(),
        };
        if is_new && missing.is_empty() {
            let what = format!(
                "no baker here signs with {}.\nIf another baker has them, read two-bakers.md first. For each key of this one, add: --key KEY",
                and(&keys)
            );
            return Err(ExitError::new(Exit::Config, what));
        }
        // A signer with other keys too is left to the person, as is one without a unit.
        for (signer, _) in old_signers(programs, &keys).filter(|(it, _)| it.unit.is_some()) {
            let aliases = signer.wallet.clone().and_then(|dir| Wallet(dir).aliases());
            if aliases.is_some_and(|all| all.iter().all(|it| it.signs == Signs::Never || keys.contains(&it.key))) {
                note(&format!("Your old signer is {}. It keeps its files.", signer.name()));
                plan.lines.push(signer.stop());
            }
        }
        for client in clients {
            let is_baker = baker.is_some_and(|it| it.wallet == client.wallet);
            let wanted = Vec::from_iter(
                roster.keys.iter().filter(|it| client.signs(it.key) || is_baker && missing.contains(&it.key)),
            );
            plan.add(client, &wanted, url, wanted.iter().all(|it| users(it.key) < 2))?;
            if is_baker && !wanted.is_empty() && !wanted.iter().any(|it| it.shared || client.may_ask(it)) {
                plan.lines.extend(client.create_request_key().await);
            }
            let has_other = |key: &&RosterKey| !key.shared && key.bakers.keys().any(|it| !client.signs(*it));
            plan.notes.extend((is_baker && wanted.iter().any(has_other)).then(|| format!("\n{TWO_BAKERS}")));
        }
        Ok(plan)
    }

    fn add(&mut self, client: &Client<'_>, keys: &[&RosterKey], url: &str, may_start: bool) -> Result<(), ExitError> {
        let ours = |key| Signs::At(format!("{url}/{key}"));
        let signing =
            client.aliases.iter().filter(|it| keys.iter().any(|key| key.key == it.key) && it.signs != Signs::Never);
        let replaced = Vec::from_iter(signing.clone().filter(|it| it.signs != ours(it.key)));
        let mut imports = Vec::from_iter(replaced.iter().map(|it| (it.name.clone(), it.key)));
        for key in keys.iter().filter(|it| !client.signs(it.key)) {
            imports.push((client.name_for(key.key), key.key));
        }
        let names = Vec::from_iter(signing.map(|it| (it.name.clone(), it.key)).chain(imports.clone()));
        let tested = keys.iter().find(|key| key.signs_text && client.may_ask(key));
        let name =
            tested.and_then(|key| names.iter().find(|(_, it)| *it == key.key)).filter(|_| !client.bakers.is_empty());
        self.tests.extend(name.map(|(name, _)| client.line(["sign", "message", "quorate", "for", name])));
        self.problems.extend(client.bakers.first().and_then(|baker| unnamed(baker, client, keys, &names)));
        // A baker that is off may be a spare, or have a key that bakes elsewhere.
        let is_request_key = |it: &Alias| it.name == REQUESTS || keys.iter().any(|key| key.authorizes(it.key));
        let mut others = client.aliases.iter().filter(|it| it.signs != Signs::Never && !is_request_key(it));
        let is_safe =
            others.all(|it| keys.iter().any(|key| key.key == it.key)) && !keys.iter().any(|key| key.is_baking());
        let off = client
            .bakers
            .first()
            .filter(|it| it.pid.is_none() && it.is_enabled && is_safe && may_start && !keys.is_empty());
        self.starts.extend(off.and_then(|it| Some(it.unit.as_ref()?.systemctl("start"))));
        if imports.is_empty() {
            return Ok(());
        }
        let (dir, user) = (client.wallet.0.display(), account(client.user).map(|it| it.name).unwrap_or_default());
        note(&match client.bakers.first() {
            Some(baker) => format!("Your baker is {}. It runs as {user}, with the wallet {dir}.", baker.name()),
            None => format!(
                "The wallet {dir} of {user} belongs to no baker that was found. If one uses it, restart that afterwards."
            ),
        });
        let running = Vec::from_iter(client.bakers.iter().filter(|it| it.pid.is_some()));
        if let Some(loose) = running.iter().find(|it| it.unit.is_none()) {
            let what = format!(
                "the baker in {} has no unit, so it cannot be restarted. Stop it, run this again, and start it",
                loose.name()
            );
            return Err(ExitError::failed(what));
        }
        self.lines.insert(0, client.prepare());
        // A baker keeps its keys in memory. If this is interrupted, it must be off, and not sign in the old way.
        self.lines.extend(client.stops().into_iter().filter(|_| !replaced.is_empty()));
        self.copy(client, replaced.iter().any(|it| it.signs == Signs::Itself));
        for (name, key) in &imports {
            self.lines.push(client.line(["import", "secret", "key", name, &format!("{url}/{key}"), "--force"]));
            self.imported.push((client.wallet.clone(), name.clone(), *key));
        }
        self.starts
            .extend(BTreeSet::from_iter(running.iter().filter_map(|it| Some(it.unit.as_ref()?.systemctl("restart")))));
        Ok(())
    }

    /// Checks that each name has kept its address. octez stores whichever public key a node sends.
    pub(super) fn check_imports(&self) -> Result<(), ExitError> {
        self.imported.iter().try_for_each(|(wallet, name, key)| {
            let is_right = wallet.aliases().iter().flatten().any(|it| it.name == *name && it.key == *key);
            is_right.then_some(()).ok_or_else(|| {
                ExitError::failed(format!(
                    "{name:?} in {} is no longer {key}, so no baker was started.\nA node, or something on the way to it, has \
                     sent another key. Keep the baker off. `quorate check` says more.",
                    wallet.0.display()
                ))
            })
        })
    }

    fn copy(&mut self, client: &Client<'_>, has_secret: bool) {
        if let Some((line, copy)) = client.copy() {
            self.lines.push(line);
            let secrets = client.aliases.iter().any(|it| it.signs == Signs::Itself);
            let with = match (has_secret, secrets) {
                (true, _) => "It holds the secret key of your baker.",
                (false, true) => "It holds the secret keys that the wallet has too.",
                (false, false) => "It holds no secret key.",
            };
            self.notes.push(format!("A copy of the old wallet is in {copy}. {with}"));
        }
    }

    /// Says what was kept, and asks for a signature from each baker's wallet.
    pub(super) fn finish(self, findings: &mut Findings) {
        self.notes.iter().for_each(|text| note(text));
        for test in &self.tests {
            let failed = test.run_for("60").err().map(|error| {
                found(Cost::Now, "The wallet of your baker got no signature")
                    .run(format!("{error}\nIts octez-node must answer for this test. To repeat it, run"), test.text())
            });
            findings.add("the wallet of your baker gets a signature", failed);
        }
        if !self.problems.is_empty() {
            findings.add("", self.problems);
        }
    }
}

/// Names the keys that a baker lacks, if its command line names any.
fn unnamed(
    baker: &Program,
    client: &Client<'_>,
    keys: &[&RosterKey],
    names: &[(String, PublicKeyHash)],
) -> Option<Problem> {
    let is_named = |name: &String, key: PublicKeyHash| {
        baker.words.iter().skip_while(|word| *word != "run").any(|word| word == name || *word == key.to_string())
    };
    let has = |key| names.iter().any(|(name, it)| *it == key && is_named(name, key));
    // The address of a baker may only vote.
    let needed = keys.iter().filter(|it| !has(it.key) && (it.role != KeyRole::Baker || keys.len() == 1));
    let missing =
        Vec::from_iter(needed.filter_map(|key| names.iter().find(|(_, it)| *it == key.key)).map(|(name, _)| name));
    let what = format!("The command line of {} names its keys, but not {}", baker.name(), and(&missing));
    let next = "If it must bake with them, add these names there, and restart it. Octez's packages have them in BAKER_KEY of\n/etc/default/octez-baker.";
    let names_any = client.aliases.iter().any(|it| is_named(&it.name, it.key));
    (names_any && !missing.is_empty()).then(|| found(Cost::Soon, what).next(next))
}
