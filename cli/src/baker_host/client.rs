//! A wallet, together with its bakers and the octez-client that can change it.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::path::{Path, PathBuf};

use nix::unistd::Uid;
use node::exit::{Exit, ExitError};
use node::facts::{Roster, RosterKey};
use node::octez_node::OctezNode;
use raft_store::disk;
use status::words::and;
use status::{Baker, BakerKey};
use tezos::{ChainId, PublicKeyHash};

use super::connection::Connection;
use crate::Result;
use crate::local::http::get;
use crate::local::line::{Line, account};
use crate::local::octez::{Container, Program, is_held_by, owner};
use crate::local::wallets::{Alias, COPY, REQUESTS, Signs, Wallet};

const OCTEZ_CLIENT: &str = "octez-client";

/// Limits the requests to octez-node for a wallet with a large address book.
const DELEGATE_LOOKUPS_MAX: usize = 16;

pub(crate) struct Client<'a> {
    pub(crate) wallet: Wallet,
    pub(crate) aliases: Vec<Alias>,
    pub(crate) user: Uid,
    /// Running bakers come first, then enabled ones.
    pub(crate) bakers: Vec<&'a Program>,
    /// The active and pending keys of its delegates that the cluster holds.
    pub(crate) needed: Vec<BakerKey>,
    /// Why this host can't run octez-client for it. Its commands are then written for the operator to run elsewhere.
    pub(crate) obstacle: Option<&'static str>,
    endpoint: String,
    program: String,
}

impl<'a> Client<'a> {
    /// Opens the wallet that `--base-dir` names.
    pub(crate) fn named(programs: &'a [Program], dir: &Path) -> Result<Self> {
        let wallet = dir
            .canonicalize()
            .ok()
            .filter(|dir| dir.is_dir())
            .map(Wallet);
        wallet
            .and_then(|wallet| Self::open(programs, wallet))
            .ok_or_else(|| {
                ExitError::new(
                    Exit::Config,
                    format!("{} is no wallet of octez that can be read", dir.display()),
                )
            })
    }

    pub(crate) fn open(programs: &'a [Program], wallet: Wallet) -> Option<Self> {
        let all_bakers = || programs.iter().filter(|program| program.is_baker);
        let mut bakers = Vec::from_iter(all_bakers().filter(|baker| uses(baker, &wallet.0)));
        bakers.sort_by_key(|baker| (baker.pid.is_none(), !baker.is_enabled));

        let user = owner(&wallet.0).or_else(|| bakers.first().map(|baker| baker.user))?;
        bakers.retain(|baker| {
            let is_system_service = baker
                .service
                .as_ref()
                .is_some_and(|service| service.unit.user().is_none());
            baker.user == user
                || baker.user.is_root()
                || is_system_service
                || baker.container.is_some()
        });

        // The program is that of a baker of the same user, so nobody can make another user run it.
        let own_bakers = bakers.iter().copied().chain(all_bakers());
        let program = own_bakers
            .filter(|baker| baker.user == user && baker.container.is_none())
            .find_map(Program::client);

        let obstacle = if bakers.iter().any(|baker| baker.container.is_some()) {
            Some("its baker runs in a container")
        } else if !is_held_by(user, &wallet.0) {
            Some("a directory or link in its path belongs to another user")
        } else if user != Uid::effective() && account(user).is_none() {
            Some("its owner has no account on this host")
        } else if program.is_none() && !is_in_path(OCTEZ_CLIENT) {
            Some("this host has no octez-client")
        } else {
            None
        };

        let endpoint = bakers
            .first()
            .and_then(|baker| baker.option(["--endpoint", "-E"]))
            .or_else(|| wallet.endpoint());
        Some(Self {
            aliases: wallet.aliases()?,
            endpoint: endpoint.unwrap_or_else(|| "http://127.0.0.1:8732".to_owned()),
            program: program.unwrap_or_else(|| OCTEZ_CLIENT.to_owned()),
            needed: Vec::new(),
            wallet,
            user,
            bakers,
            obstacle,
        })
    }

    /// Returns the wallet of the only baker here, or the only wallet. Bakers on the host take precedence over containers.
    pub(crate) fn only_baker(all: &[Self]) -> Result<&Self> {
        let rank = |client: &Self| (client.has_baker(), client.container().is_none());
        let best = all.iter().map(rank).max();

        let what = match Vec::from_iter(all.iter().filter(|client| Some(rank(client)) == best))
            .as_slice()
        {
            [one] => return Ok(one),
            [] => "no baker and no wallet of octez was found here".to_owned(),
            several => {
                format!(
                    "this machine has the wallets {}",
                    and(several.iter().map(|client| client.wallet.0.display()))
                )
            }
        };
        Err(ExitError::new(
            Exit::Config,
            format!("{what}.\nName that of your baker: add --base-dir DIR"),
        ))
    }

    /// Returns an octez-client command for this wallet.
    pub(crate) fn command<'w>(&self, words: impl IntoIterator<Item = &'w str>) -> Line {
        let dir = self.dir_in_commands().to_string_lossy();
        let words = Vec::from_iter(words);
        if self.obstacle.is_some() {
            return self.as_owner(&[&[OCTEZ_CLIENT, "--base-dir", &dir], &*words].concat());
        }
        self.as_owner(
            &[
                &[
                    &*self.program,
                    "--base-dir",
                    &dir,
                    "--endpoint",
                    &self.endpoint,
                ],
                &*words,
            ]
            .concat(),
        )
    }

    /// Returns the command that shows whether octez-client works. It refuses a missing directory.
    pub(crate) fn prepare(&self) -> Line {
        match self.wallet.0.exists() {
            true => self.command(["list", "known", "addresses"]),
            false => self.as_owner(&["mkdir", "-m", "700", &self.wallet.0.to_string_lossy()]),
        }
    }

    /// Returns the command that creates its request key, unless it has one.
    pub(crate) async fn create_authorized_key(&self) -> Option<Line> {
        if self.aliases.iter().any(|alias| alias.name == REQUESTS) {
            return None;
        }

        // Octez encrypts a new key, and accepts `--unencrypted`, only while it reaches a Mainnet node.
        if self.obstacle.is_some() {
            return Some(self.command([
                "--endpoint",
                "http://127.0.0.1:1",
                "gen",
                "keys",
                REQUESTS,
            ]));
        }
        let is_mainnet = self
            .rpc("/version")
            .await
            .is_some_and(|version| version.contains("\"TEZOS_MAINNET"));
        Some(
            self.command(
                ["gen", "keys", REQUESTS]
                    .into_iter()
                    .chain(is_mainnet.then_some("--unencrypted")),
            ),
        )
    }

    /// Returns the command that backs up its keys, if it has any, and the backup's location.
    pub(crate) fn backup(&self) -> Option<(Line, String)> {
        let dir = self.dir_in_commands();
        let names = ["secret_keys", "public_keys", "public_key_hashs"];
        let existing = names
            .into_iter()
            .filter(|name| self.wallet.0.join(name).exists());
        let files = Vec::from_iter(existing.map(|name| dir.join(name).display().to_string()));
        let copy = dir
            .join(disk::free_path(&self.wallet.0.join(COPY)).file_name()?)
            .display()
            .to_string();

        let mut words = vec!["install", "-D", "-m", "600", "-t", &copy];
        words.extend(files.iter().map(String::as_str));
        let line = self.as_owner(&words);
        (!files.is_empty()).then_some((line, copy))
    }

    /// Says where the operator must run this wallet's commands.
    pub(crate) fn where_to_run(&self) -> &'static str {
        match (self.container(), self.obstacle) {
            (Some(_), _) => "in the container, as the baker's user",
            (None, Some(_)) => "as the baker's user, with the wallet's path as the baker sees it",
            (None, None) => "here",
        }
    }

    fn as_owner(&self, words: &[&str]) -> Line {
        Line::of(
            if self.obstacle.is_some() {
                Uid::effective()
            } else {
                self.user
            },
            words.iter().copied(),
        )
    }

    fn dir_in_commands(&self) -> &Path {
        self.container()
            .and_then(|container| container.wallet.as_deref())
            .unwrap_or(&self.wallet.0)
    }

    pub(crate) fn container(&self) -> Option<&Container> {
        self.bakers
            .iter()
            .find_map(|baker| baker.container.as_ref())
    }

    /// Returns whether its octez-node is on a chain for which the cluster has none of its keys.
    pub(crate) async fn has_other_chain(&self, roster: &Roster) -> bool {
        self.chain()
            .await
            .is_some_and(|chain| is_other_chain(chain, roster))
    }

    /// `in_use` are the keys in the wallets of this host's bakers.
    pub(super) async fn find_needed_keys(
        &mut self,
        roster: &Roster,
        in_use: &BTreeSet<PublicKeyHash>,
    ) {
        let chain = self.chain().await;
        let own_keys = Vec::from_iter(roster.keys.iter().filter(|key| self.can_sign_with(key.key)));
        let mut delegates = merge(roster.keys.iter().filter_map(|key| key.delegate.as_ref()));

        // The cluster can take minutes to notice a registration, so prefer the baker's own octez-node.
        if chain.is_some()
            && let Ok(octez_node) = self.endpoint.parse::<OctezNode>()
        {
            let addresses = own_keys
                .iter()
                .filter_map(|key| Some(key.delegate.as_ref()?.address));
            let addresses = addresses.chain(self.aliases.iter().map(|alias| alias.key));
            for address in BTreeSet::from_iter(addresses.take(DELEGATE_LOOKUPS_MAX)) {
                delegates.extend(
                    octez_node
                        .keys_of(address)
                        .await
                        .map(|keys| (address, keys)),
                );
            }
        }

        let bakes_on_chain =
            self.is_in_use() && chain.is_some_and(|chain| !is_other_chain(chain, roster));
        delegates.retain(|address, keys| {
            let is_former_key = |key: &&RosterKey| {
                key.key != *address
                    && key
                        .delegate
                        .as_ref()
                        .is_some_and(|delegate| delegate.address == *address)
            };
            // The manager key alone says little, because it may be there for voting or for another network.
            let has_other_baker = keys.iter().any(|key| in_use.contains(&key.hash));
            keys.iter().any(|key| self.can_sign_with(key.hash))
                || own_keys.iter().any(is_former_key)
                || self.can_sign_with(*address) && bakes_on_chain && !has_other_baker
        });
        self.needed = delegates.into_values().flatten().collect();
        self.needed
            .retain(|needed| roster.keys.iter().any(|key| key.key == needed.hash));
    }

    async fn chain(&self) -> Option<ChainId> {
        serde_json::from_str(&self.rpc("/chains/main/chain_id").await?).ok()
    }

    async fn rpc(&self, path: &str) -> Option<String> {
        // The endpoint's address means something else on the host.
        if self.bakers.iter().any(|baker| baker.has_own_network()) {
            return None;
        }
        get(
            &format!("{}{path}", self.endpoint.trim_end_matches('/')),
            None,
        )
        .await
        .ok()
        .map(|response| response.body)
    }

    /// Returns whether it points at a connection's load balancer, or is meant to.
    pub(crate) fn uses(&self, connection: &Connection) -> bool {
        let frontend = connection.frontend();
        connection
            .record
            .wallets
            .contains_key(&real_path(&self.wallet.0))
            || self.aliases.iter().any(|alias| frontend.serves(alias))
    }

    pub(crate) const fn has_baker(&self) -> bool {
        !self.bakers.is_empty()
    }

    pub(crate) fn running_bakers(&self) -> impl Iterator<Item = &'a Program> {
        self.bakers
            .iter()
            .copied()
            .filter(|baker| baker.pid.is_some())
    }

    /// Returns whether its baker runs, or starts with the machine.
    pub(crate) fn is_in_use(&self) -> bool {
        self.bakers
            .iter()
            .any(|baker| baker.pid.is_some() || baker.is_enabled)
    }

    /// Returns whether a baker may use it. If no baker was found, any wallet could be the baker's.
    pub(crate) fn may_bake(&self, all: &[Self]) -> bool {
        self.has_baker() || !all.iter().any(Self::has_baker)
    }

    pub(crate) fn is_authorized_for(&self, key: &RosterKey) -> bool {
        key.authorized_keys.is_empty()
            || key
                .authorized_keys
                .iter()
                .any(|authorized| self.can_sign_with(authorized.hash()))
    }

    pub(crate) fn can_sign_with(&self, key: PublicKeyHash) -> bool {
        self.aliases
            .iter()
            .any(|alias| alias.key == key && alias.signs != Signs::Never)
    }

    /// Returns whether it has this key, or needs it.
    pub(crate) fn wants(&self, key: PublicKeyHash) -> bool {
        self.can_sign_with(key) || self.needed.iter().any(|needed| needed.hash == key)
    }

    /// Returns the name for a key that it cannot sign with yet.
    pub(crate) fn alias_for(&self, key: PublicKeyHash) -> String {
        let known = self.aliases.iter().find(|alias| alias.key == key);
        known.map_or_else(|| format!("quorate-{key}"), |alias| alias.name.clone())
    }
}

fn is_other_chain(chain: ChainId, roster: &Roster) -> bool {
    let is_elsewhere = |key: &RosterKey| {
        key.chains
            .as_ref()
            .is_some_and(|chains| !chains.contains(&chain))
    };
    !roster.keys.is_empty() && roster.keys.iter().all(is_elsewhere)
}

/// Returns the keys of each delegate. The cluster refreshes each key's report separately, so some can be outdated.
fn merge<'a>(reports: impl Iterator<Item = &'a Baker>) -> BTreeMap<PublicKeyHash, Vec<BakerKey>> {
    let mut delegates: BTreeMap<_, Vec<BakerKey>> = BTreeMap::new();
    for report in reports {
        let keys = delegates.entry(report.address).or_default();
        keys.extend(&report.keys);
        keys.sort_by_key(|key| (key.hash, key.pending));
        keys.dedup_by_key(|key| key.hash);
    }
    delegates
}

fn is_in_path(program: &str) -> bool {
    env::split_paths(&env::var_os("PATH").unwrap_or_default())
        .any(|dir| dir.join(program).is_file())
}

pub(super) fn uses(program: &Program, wallet: &Path) -> bool {
    program
        .wallet
        .as_deref()
        .is_some_and(|dir| dir == wallet || real_path(dir) == wallet)
}

/// Returns the form in which records store a wallet's path.
pub(crate) fn real_path(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use rules::state::KeyRole;

    use super::*;

    #[test]
    fn an_outdated_report_does_not_hide_a_pending_key() {
        let key = |hash: &str, pending| BakerKey {
            hash: hash.parse().unwrap(),
            role: KeyRole::Consensus,
            pending,
        };
        let old = key("tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx", None);
        let new = key("tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN", Some(9));

        let reports = [vec![old, new], vec![old]].map(|keys| Baker {
            address: old.hash,
            keys,
            is_deactivated: false,
        });
        assert_eq!(merge(reports.iter())[&old.hash], [old, new]);
    }
}
