//! Works out which keys a [wallet](Wallet) and its bakers have, name and need.

mod commands;
mod endpoint;

use std::path::Path;

use nix::unistd::Uid;
use node::exit::{Exit, ExitError};
use node::facts::{Roster, RosterKey};
use status::DelegateKey;
use status::phrasing::join_with_and;
use tezos::{ChainId, PublicKeyHash};

use self::commands::WalletCommands;
use self::endpoint::WalletEndpoint;
use super::connection::Connection;
use super::frontend::Frontend;
use crate::Result;
use crate::local::octez::{Container, Program, Settings, default_endpoint, owner};
use crate::local::old_signer::OldSigner;
use crate::local::process::Process;
use crate::local::shell_command::ShellCommand;
use crate::local::wallets::{AUTHORIZED_KEY_ALIAS, Alias, SigningMethod, Wallet, real_path};

/// A wallet together with its bakers.
pub(crate) struct WalletClient<'a> {
    pub(crate) wallet: Wallet,
    pub(crate) aliases: Vec<Alias>,
    pub(crate) user: Uid,
    /// Running bakers come first, then enabled ones.
    pub(crate) bakers: Vec<&'a Program>,
    /// The active and pending keys of its delegates that the cluster holds.
    pub(crate) needed_keys: Vec<DelegateKey>,
    /// Those that the cluster doesn't hold.
    pub(crate) keys_elsewhere: Vec<DelegateKey>,
    pub(crate) commands: WalletCommands,
    pub(super) endpoint: WalletEndpoint,
}

impl<'a> WalletClient<'a> {
    /// Opens the wallet that `--base-dir` names.
    pub(crate) fn from_base_dir(programs: &'a [Program], dir: &Path) -> Result<Self> {
        let wallet = dir
            .canonicalize()
            .ok()
            .filter(|dir| dir.is_dir())
            .map(|dir| Wallet::new(dir).follow_redirect(programs));
        wallet
            .and_then(|wallet| Self::open(programs, wallet))
            .ok_or_else(|| {
                ExitError::new(
                    Exit::Config,
                    format!("{} is not a readable Octez wallet", dir.display()),
                )
            })
    }

    /// Returns `None` if the wallet can't be read.
    pub(crate) fn open(programs: &'a [Program], wallet: Wallet) -> Option<Self> {
        let all_bakers = || programs.iter().filter(|program| program.is_baker);
        let mut bakers =
            Vec::from_iter(all_bakers().filter(|baker| has_base_dir(baker, &wallet.dir)));
        bakers.sort_by_key(|baker| (baker.pid.is_none(), !baker.is_enabled));

        // A baker's directory may not exist yet, in which case its user stands in for the owner.
        let user = owner(&wallet.dir).or_else(|| bakers.first().map(|baker| baker.user))?;
        bakers.retain(|baker| is_credible_baker(baker, user));

        // Take the executable only from the owner's bakers. Otherwise, one user could make us run a
        // program as another.
        let own_bakers = bakers.iter().copied().chain(all_bakers());
        let program = own_bakers
            .filter(|baker| baker.user == user && baker.container.is_none())
            .find_map(Program::octez_client_path);

        let endpoint = endpoint(bakers.first().copied(), &bakers, &wallet);

        Some(Self {
            aliases: wallet.aliases()?,
            commands: WalletCommands::new(&wallet, user, &bakers, program, &endpoint.url),
            endpoint,
            needed_keys: Vec::new(),
            keys_elsewhere: Vec::new(),
            wallet,
            user,
            bakers,
        })
    }

    /// Opens the same wallet as if it had no baker, so that its commands use this host's paths and
    /// the octez-client in `PATH`.
    pub(crate) fn without_bakers(&self) -> Option<Self> {
        Self::open(&[], self.wallet.clone())
    }

    /// Returns the wallet of the only baker here, or the only wallet. Bakers on the host take
    /// precedence over containers.
    pub(crate) fn only_baker(clients: &[Self]) -> Result<&Self> {
        let rank = |client: &Self| (client.has_baker(), client.container().is_none());
        let best = clients.iter().map(rank).max();
        let candidates: Vec<_> = clients
            .iter()
            .filter(|client| Some(rank(client)) == best)
            .collect();

        let reason = match candidates.as_slice() {
            [only] => return Ok(only),
            [] => "no baker or Octez wallet was found on this host".to_owned(),
            several => format!(
                "this host has several wallets: {}",
                join_with_and(several.iter().map(|client| client.wallet.dir.display()))
            ),
        };
        Err(ExitError::new(
            Exit::Config,
            format!("{reason}.\nSpecify your baker's wallet with `--base-dir DIR`."),
        ))
    }

    /// Returns the command that creates its
    /// [authorized key](rules::state::Policy::authorized_keys), unless it has one.
    pub(crate) async fn authorized_key_command_if_missing(&self) -> Option<ShellCommand> {
        if self
            .aliases
            .iter()
            .any(|alias| alias.name == AUTHORIZED_KEY_ALIAS)
        {
            return None;
        }

        // Only a command that we run ourselves contacts this endpoint.
        let is_mainnet =
            self.commands.unrunnable_reason.is_none() && self.endpoint.is_mainnet().await;
        Some(self.commands.generate_key(AUTHORIZED_KEY_ALIAS, is_mainnet))
    }

    pub(crate) fn container(&self) -> Option<&Container> {
        self.bakers
            .iter()
            .find_map(|baker| baker.container.as_ref())
    }

    /// Returns whether its octez-node is on a chain for which the cluster has none of its keys.
    pub(crate) async fn has_other_chain(&self, roster: &Roster) -> bool {
        self.endpoint
            .chain()
            .await
            .is_some_and(|chain| is_other_chain(chain, roster))
    }

    pub(super) fn endpoint_of(&self, baker: &Program) -> WalletEndpoint {
        endpoint(Some(baker), &self.bakers, &self.wallet)
    }

    /// Returns whether it points at a connection's load balancer, or is meant to.
    pub(crate) fn uses(&self, connection: &Connection) -> bool {
        let frontend = connection.frontend();
        self.is_recorded_in(connection) || self.aliases.iter().any(|alias| frontend.serves(alias))
    }

    pub(crate) fn is_recorded_in(&self, connection: &Connection) -> bool {
        connection
            .record
            .wallets
            .contains_key(&real_path(&self.wallet.dir))
    }

    /// Returns those of the cluster's keys that it requests from a load balancer.
    pub(crate) fn requested_keys<'k>(
        &self,
        frontend: &Frontend,
        keys: &[&'k RosterKey],
    ) -> Vec<&'k RosterKey> {
        let mut requested = keys.to_vec();
        requested.retain(|key| {
            self.aliases
                .iter()
                .any(|alias| alias.key == key.key && frontend.serves(alias))
        });
        requested
    }

    /// Returns the keys on a baker's command line. Without any, it uses the whole wallet.
    pub(crate) fn keys_named_by(&self, baker: &Program) -> Vec<PublicKeyHash> {
        let names = baker
            .settings
            .iter()
            .flat_map(|settings| &settings.named_keys);
        names.filter_map(|name| self.find_key(name)).collect()
    }

    /// Returns the keys on the command lines of its running bakers.
    pub(crate) fn named_keys(&self) -> Vec<PublicKeyHash> {
        self.running_bakers()
            .flat_map(|baker| self.keys_named_by(baker))
            .collect()
    }

    /// Returns the keys that a running baker names but its wallet lacks, each with the URL of the
    /// default remote signer that it asks instead.
    pub(crate) fn keys_in_default_signer(
        &self,
        baker: &'a Program,
    ) -> Vec<(PublicKeyHash, &'a str)> {
        let Some(url) = baker.default_signer_url() else {
            return Vec::new();
        };

        self.keys_named_by(baker)
            .into_iter()
            .filter(|key| !self.can_sign_with(*key))
            .map(|key| (key, url))
            .collect()
    }

    /// Finds the names on a running baker's command line for which it would find no key if it
    /// started now. A stopped baker's command line isn't exact enough to tell.
    pub(crate) async fn probe_unknown_keys(&self, baker: &'a Program) -> Vec<String> {
        let Ok(settings) = &baker.settings else {
            return Vec::new();
        };

        // At every start, Octez asks its default remote signer about the keys that the wallet lacks.
        let has_remote_signer = match self.keys_in_default_signer(baker).first() {
            Some((_key, uri)) => match uri.parse::<OldSigner>() {
                Ok(signer) if signer.is_shared_with(baker) => !signer.is_down().await,
                Ok(_) | Err(_) => true,
            },
            None => false,
        };

        let mut names = settings.named_keys.clone();
        names.retain(|name| match self.find_key(name) {
            Some(key) => !self.can_sign_with(key) && !has_remote_signer,
            // Octez can also read an address from a file.
            None => !self.wallet.lists(name) && !name.starts_with("file:") && !name.contains('/'),
        });
        names
    }

    /// Returns a key's alias. That is outside text, so quote it in messages.
    pub(crate) fn alias_of(&self, key: PublicKeyHash) -> Option<&str> {
        let alias = self.aliases.iter().find(|alias| alias.key == key)?;
        Some(&alias.name)
    }

    /// Resolves an alias or an address.
    fn find_key(&self, name: &str) -> Option<PublicKeyHash> {
        let alias = self.aliases.iter().find(|alias| alias.name == name);
        alias.map(|alias| alias.key).or_else(|| name.parse().ok())
    }

    /// Returns the settings of its bakers that are in use, or else our best guess.
    pub(crate) fn settings(&self) -> Vec<Settings> {
        if !self.is_in_use() {
            return Vec::from_iter(settings(self.bakers.first().copied(), &self.wallet));
        }

        let in_use = self.bakers.iter().filter(|baker| baker.is_in_use());
        in_use
            .filter_map(|baker| settings(Some(baker), &self.wallet))
            .collect()
    }

    /// Returns whether the wallet's keys have changed since `baker` started. A baker reads them
    /// only at startup, so a newer wallet doesn't show how it signs.
    pub(crate) fn has_changed_since_start_of(&self, baker: &Program) -> bool {
        let baker_age = baker.pid.and_then(|pid| Process::new(pid).age());
        self.wallet
            .keys_age()
            .zip(baker_age)
            .is_some_and(|(wallet_age, baker_age)| wallet_age < baker_age)
    }

    /// Returns whether a running baker may still use a signer that the wallet no longer names.
    pub(crate) fn has_stale_baker(&self) -> bool {
        self.running_bakers()
            .any(|baker| self.has_changed_since_start_of(baker))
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

    /// Returns whether its baker is running or starts at boot.
    pub(crate) fn is_in_use(&self) -> bool {
        self.bakers.iter().any(|baker| baker.is_in_use())
    }

    /// Returns whether a baker may use it. If no baker was found, any wallet could be the baker's.
    pub(crate) fn may_bake(&self, clients: &[Self]) -> bool {
        self.has_baker() || !clients.iter().any(Self::has_baker)
    }

    /// Returns whether it can authenticate requests for `key`, or doesn't need to.
    pub(crate) fn is_authorized_for(&self, key: &RosterKey) -> bool {
        key.authorized_keys.is_empty()
            || key
                .authorized_keys
                .iter()
                .any(|authorized| self.can_sign_with(authorized.hash()))
    }

    /// Returns the keys that it can sign with, in the order in which Octez tries them for request
    /// authentication.
    pub(crate) fn signing_keys(&self) -> impl Iterator<Item = PublicKeyHash> {
        self.aliases
            .iter()
            .filter(|alias| alias.signing_method != SigningMethod::WatchOnly)
            .map(|alias| alias.key)
    }

    pub(crate) fn can_sign_with(&self, key: PublicKeyHash) -> bool {
        self.signing_keys().any(|own| own == key)
    }

    /// Returns whether it has this key, or needs it.
    pub(crate) fn has_or_needs_key(&self, key: PublicKeyHash) -> bool {
        self.can_sign_with(key) || self.needed_keys.iter().any(|needed| needed.hash == key)
    }

    /// Returns whether the chain lists its delegates' keys, and this isn't one of them.
    pub(crate) fn bakes_without(&self, key: PublicKeyHash) -> bool {
        let mut registered = self
            .needed_keys
            .iter()
            .chain(&self.keys_elsewhere)
            .peekable();
        registered.peek().is_some() && registered.all(|registered| registered.hash != key)
    }

    /// Returns the alias under which to import a key.
    pub(crate) fn alias_for(&self, key: PublicKeyHash) -> String {
        self.alias_of(key)
            .map_or_else(|| format!("quorate-{key}"), str::to_owned)
    }
}

/// Any user can start a process that looks like a baker and names someone else's wallet.
fn is_credible_baker(baker: &Program, wallet_owner: Uid) -> bool {
    let is_system_service = baker
        .service
        .as_ref()
        .is_some_and(|service| service.unit.user().is_none());
    baker.user == wallet_owner
        || baker.user.is_root()
        || is_system_service
        || baker.container.is_some()
}

/// Falls back on the wallet's own `config` file if we don't know the baker's command line.
fn settings(baker: Option<&Program>, wallet: &Wallet) -> Option<Settings> {
    baker
        .and_then(|baker| baker.settings.clone().ok())
        .or_else(|| wallet.client_settings().ok())
}

fn endpoint(baker: Option<&Program>, all_bakers: &[&Program], wallet: &Wallet) -> WalletEndpoint {
    WalletEndpoint {
        url: settings(baker, wallet).map_or_else(default_endpoint, |settings| settings.endpoint),
        is_in_other_network: all_bakers.iter().any(|baker| baker.has_own_network()),
    }
}

/// Returns whether every key of the cluster is restricted to other chains. A cluster without keys
/// says nothing about its chain, so it rules out none.
pub(super) fn is_other_chain(chain: ChainId, roster: &Roster) -> bool {
    let is_elsewhere = |key: &RosterKey| {
        key.chains
            .as_ref()
            .is_some_and(|chains| !chains.contains(&chain))
    };
    !roster.keys.is_empty() && roster.keys.iter().all(is_elsewhere)
}

/// Returns whether `wallet` is the program's base directory.
pub(super) fn has_base_dir(program: &Program, wallet: &Path) -> bool {
    program
        .wallet
        .as_deref()
        .is_some_and(|dir| dir == wallet || real_path(dir) == wallet)
}
