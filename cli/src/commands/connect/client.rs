//! The wallets of this machine, each with its bakers and its octez-client.

use std::collections::BTreeSet;
use std::path::Path;

use nix::unistd::Uid;
use node::exit::{Exit, ExitError};
use node::facts::{Roster, RosterKey};
use raft_store::disk;
use status::words::and;
use tezos::{ChainId, PublicKeyHash};

use crate::commands::check::wallets::clients;
use crate::local::balancer::get;
use crate::local::octez::{Line, Program, Unit, is_held_by, owner};
use crate::local::output::note;
use crate::local::wallets::{Alias, COPY, REQUESTS, Signs, Wallet};

/// A wallet, and how octez-client is run for it.
pub(super) struct Client<'a> {
    pub(super) wallet: Wallet,
    pub(super) aliases: Vec<Alias>,
    pub(super) endpoint: String,
    pub(super) user: Uid,
    program: String,
    pub(super) bakers: Vec<&'a Program>,
}

impl<'a> Client<'a> {
    /// Returns the given wallet, or all that can be read. The checks name the others.
    pub(super) fn all(programs: &'a [Program], given: Option<&Path>) -> Result<Vec<Self>, ExitError> {
        let Some(given) = given else {
            return Ok(clients(programs).filter_map(|wallet| Self::of(programs, wallet)).collect());
        };
        let client =
            given.canonicalize().ok().filter(|dir| dir.is_dir()).and_then(|dir| Self::of(programs, Wallet(dir)));
        let wrong =
            || ExitError::new(Exit::Config, format!("{} is no wallet of octez that can be read", given.display()));
        client.map(|it| vec![it]).ok_or_else(wrong)
    }

    fn of(programs: &'a [Program], wallet: Wallet) -> Option<Self> {
        let is_same = |dir: &Path| dir == wallet.0 || dir.canonicalize().is_ok_and(|dir| dir == wallet.0);
        let mut bakers =
            Vec::from_iter(programs.iter().filter(|it| it.is_baker && it.wallet.as_deref().is_some_and(is_same)));
        bakers.sort_by_key(|it| (it.pid.is_none(), !it.is_enabled));
        let user = owner(&wallet.0).or_else(|| bakers.first().map(|it| it.user))?;
        if !is_held_by(user, &wallet.0) {
            note(&format!(
                "{} is left as it is: a directory or link on the way belongs to another user.",
                wallet.0.display()
            ));
            return None;
        }
        bakers.retain(|it| it.user == user || it.user.is_root() || it.unit.as_ref().is_some_and(Unit::is_of_system));
        // The program is that of a baker of the same user, so nobody can make another user run it.
        let own = bakers.iter().copied().chain(programs.iter().filter(|it| it.is_baker)).filter(|it| it.user == user);
        let program = own.clone().find_map(Program::client).unwrap_or_else(|| "octez-client".to_owned());
        let endpoint = bakers.first().and_then(|it| it.option(["--endpoint", "-E"])).or_else(|| wallet.endpoint());
        let endpoint = endpoint.unwrap_or_else(|| "http://127.0.0.1:8732".to_owned());
        Some(Self { aliases: wallet.aliases()?, wallet, endpoint, user, program, bakers })
    }

    /// Returns the wallet of the one baker here, or the only wallet.
    pub(super) fn only_baker(all: &[Self]) -> Result<&Self, ExitError> {
        let baking = Vec::from_iter(all.iter().filter(|it| !it.bakers.is_empty()));
        let what = match [baking, Vec::from_iter(all)].into_iter().find(|it| !it.is_empty()).as_deref() {
            Some([one]) => return Ok(one),
            Some(several) => {
                format!("this machine has the wallets {}", and(several.iter().map(|it| it.wallet.0.display())))
            }
            None => "no baker and no wallet of octez was found here".to_owned(),
        };
        Err(ExitError::new(Exit::Config, format!("{what}.\nName that of your baker: add --base-dir DIR")))
    }

    pub(super) fn line<'w>(&self, words: impl IntoIterator<Item = &'w str>) -> Line {
        let (dir, words) = (self.wallet.0.to_string_lossy(), Vec::from_iter(words));
        Line::of(self.user, [&[&*self.program, "--base-dir", &dir, "--endpoint", &self.endpoint], &*words].concat())
    }

    /// Returns the command that shows whether octez-client works. It refuses a missing directory.
    pub(super) fn prepare(&self) -> Line {
        match self.wallet.0.exists() {
            true => self.line(["list", "known", "addresses"]),
            false => Line::of(self.user, ["mkdir", "-m", "700", &self.wallet.0.to_string_lossy()]),
        }
    }

    /// Returns the keys that it asks for at this address.
    pub(super) fn asks(&self, url: &str) -> impl Iterator<Item = PublicKeyHash> {
        self.aliases.iter().filter(move |it| it.signs == Signs::At(format!("{url}/{}", it.key))).map(|it| it.key)
    }

    /// Returns whether its octez-node is on a chain for which the cluster has none of its keys.
    pub(super) async fn has_other_chain(&self, roster: &Roster) -> bool {
        let got = get(&format!("{}/chains/main/chain_id", self.endpoint.trim_end_matches('/')), None).await;
        let chain = got.ok().and_then(|got| serde_json::from_str::<ChainId>(&got.body).ok());
        let is_other =
            |key: &RosterKey| chain.zip(key.chains.as_ref()).is_some_and(|(chain, all)| !all.contains(&chain));
        !roster.keys.is_empty() && roster.keys.iter().all(is_other)
    }

    /// Returns the command that creates its request key, unless it has one.
    pub(super) async fn create_request_key(&self) -> Option<Line> {
        if self.aliases.iter().any(|it| it.name == REQUESTS) {
            return None;
        }
        // octez knows this option only while it reaches a node of Mainnet. Otherwise, it does not encrypt.
        let version = get(&format!("{}/version", self.endpoint.trim_end_matches('/')), None).await;
        let option = version.is_ok_and(|got| got.body.contains("\"TEZOS_MAINNET")).then_some("--unencrypted");
        Some(self.line(["gen", "keys", REQUESTS].into_iter().chain(option)))
    }

    pub(super) fn has_baker(&self) -> bool {
        !self.bakers.is_empty()
    }

    /// Returns whether its baker runs, or starts with the machine.
    pub(super) fn is_in_use(&self) -> bool {
        self.bakers.iter().any(|it| it.pid.is_some() || it.is_enabled)
    }

    /// Returns whether a baker may use it. If none was found, one may be in a container.
    pub(super) fn bakes_among(&self, all: &[Self]) -> bool {
        self.has_baker() || !all.iter().any(Self::has_baker)
    }

    /// Returns the commands that stop those of its bakers that run.
    pub(super) fn stops(&self) -> BTreeSet<Line> {
        self.bakers.iter().filter(|it| it.pid.is_some()).map(|it| it.stop()).collect()
    }

    /// Returns the command that keeps a copy of its keys, if it has any, and where.
    pub(super) fn copy(&self) -> Option<(Line, String)> {
        let files = ["secret_keys", "public_keys", "public_key_hashs"].map(|name| self.wallet.0.join(name));
        let files = Vec::from_iter(files.iter().filter(|file| file.exists()).map(|file| file.to_string_lossy()));
        let copy = disk::free_path(&self.wallet.0.join(COPY)).display().to_string();
        let words = ["install", "-D", "-m", "600", "-t", &copy].into_iter().chain(files.iter().map(|it| &**it));
        (!files.is_empty()).then_some((Line::of(self.user, words), copy))
    }

    pub(super) fn may_ask(&self, key: &RosterKey) -> bool {
        key.authorized_keys.is_empty() || key.authorized_keys.iter().any(|it| self.signs(it.hash()))
    }

    pub(super) fn signs(&self, key: PublicKeyHash) -> bool {
        self.aliases.iter().any(|it| it.key == key && it.signs != Signs::Never)
    }

    /// Returns the name for a key that it cannot sign with yet.
    pub(super) fn name_for(&self, key: PublicKeyHash) -> String {
        self.aliases.iter().find(|it| it.key == key).map_or_else(|| format!("quorate-{key}"), |it| it.name.clone())
    }
}
