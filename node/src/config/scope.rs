//! Says which settings belong to the cluster rather than to one machine.
//!
//! Every setting is in one of three classes:
//!
//! - A *local* setting is neither copied nor compared.
//! - An *equal* setting has the same value on all nodes. A joining node inherits it.
//! - A *required* setting is on all nodes or on none, but each has its own value, such as a path.
//!
//! `quorate join` and the status both compare the last two classes through their [`Fingerprints`].
//!
//! **Invariant:** no pattern in this file uses `..`, so a new setting doesn't compile until it has a
//! class. `[times]` and `[signer.limits]` are equal as a whole, and can contain only numbers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tezos::{Digest, PublicKeyHash};
use toml::Value;

use super::{Config, HeartbeatUrl, PlainHttp, SignerApi};

/// The settings that have the same value on all nodes. They are part of the join protocol, and are
/// typed so that an inviting node can't supply any others.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct EqualSettings {
    pub baker: Option<PublicKeyHash>,
    pub heartbeat_url: Option<HeartbeatUrl>,
    /// The entries of `[times]` that have an effect.
    pub times: BTreeMap<String, u64>,
    /// `None` leaves the choice to the template of `node.toml`.
    pub allow_plain_http: Option<PlainHttp>,
    #[serde(deserialize_with = "super::signer::base_path")]
    pub base_path: String,
    pub allow_list_known_keys: bool,
    pub allow_to_prove_possession: bool,
    /// The entries of `[signer.limits]` that differ from their defaults.
    pub limits: BTreeMap<String, u64>,
}

/// What must match about each required setting, or `None` if it isn't set.
type RequiredSettings = Vec<(&'static str, Option<String>)>;

/// Summaries by which nodes compare their settings. A summary contains no secrets, and is empty if
/// its setting is absent.
#[derive(Debug, PartialEq)]
pub struct Fingerprints {
    /// The settings in which a difference fails `quorate check`.
    pub strict: BTreeMap<String, String>,
    /// The remaining settings.
    pub advisory: BTreeMap<String, String>,
}

impl Config {
    fn classify(&self) -> (EqualSettings, RequiredSettings) {
        // The ignored fields are the local settings.
        let Self {
            file: _,
            name: _,
            data_dir: _,
            backup_dir: _,
            data_dir_survives_reboots: _,
            power: _,
            peers_listen: _,
            peers_address: _,
            ops_listen: _,
            keystores: _,
            snapshots: _,
            log: _,
            baker,
            heartbeat_url,
            times,
            octez_node,
            rollback_guard_file,
            audit_file,
            signer,
        } = self;
        let SignerApi {
            // A key share must not take another node's word for whom to trust.
            bakers: _,
            listen,
            allow_plain_http,
            base_path,
            allow_list_known_keys,
            allow_to_prove_possession,
            limits,
            tls,
        } = signer;

        let equal = EqualSettings {
            baker: *baker,
            heartbeat_url: heartbeat_url.clone(),
            times: times.effective_settings(),
            // A node with HTTPS serves no plain HTTP, whatever its file would allow.
            allow_plain_http: Some(match tls {
                Some(_) => PlainHttp::Loopback,
                None => *allow_plain_http,
            }),
            base_path: base_path.clone(),
            allow_list_known_keys: *allow_list_known_keys,
            allow_to_prove_possession: *allow_to_prove_possession,
            limits: non_default_entries(limits),
        };

        let presence = |is_set: bool| is_set.then(|| "set".to_owned());
        let required = vec![
            // Each node can use its own octez-node, as long as they follow the same chain.
            (
                "octez_node",
                octez_node.as_ref().map(|node| node.chain().to_string()),
            ),
            (
                "rollback_guard_file",
                presence(rollback_guard_file.is_some()),
            ),
            ("audit_file", presence(audit_file.is_some())),
            ("signer.tls", presence(tls.is_some())),
            (
                "signer.listen (on a network address)",
                presence(!listen.ip().is_loopback()),
            ),
        ];
        (equal, required)
    }

    /// Returns the settings that a joining node inherits.
    pub fn equal_settings(&self) -> EqualSettings {
        let (equal, _) = self.classify();
        equal
    }

    /// Summarizes every setting that isn't local.
    pub fn fingerprints(&self) -> Fingerprints {
        let (equal, required) = self.classify();
        let mut advisory: BTreeMap<_, _> = equal
            .entries()
            .into_iter()
            .map(|(name, value)| (name, value.as_ref().map(digest)))
            .chain(required)
            .map(|(name, summary)| (name.to_owned(), summary.unwrap_or_default()))
            .collect();

        let mut strict = BTreeMap::new();
        strict.extend(advisory.remove_entry("octez_node"));
        strict.extend(advisory.remove_entry("heartbeat_url"));

        let times = non_default_entries(&self.times);
        advisory.remove("times");
        strict.insert("[times]".to_owned(), format!("{times:?}"));
        // That released summary misses an explicit default, which also applies to hardware signers.
        if !times.contains_key("sign_timeout_ms") {
            let device_timeout = self.times.device_timeout.as_millis().to_string();
            advisory.insert("times.sign_timeout_ms".to_owned(), device_timeout);
        }

        Fingerprints { strict, advisory }
    }
}

impl EqualSettings {
    /// Returns each setting's dotted name in `node.toml`, and its value unless it can be left out.
    pub fn entries(&self) -> Vec<(&'static str, Option<Value>)> {
        let Self {
            baker,
            heartbeat_url,
            times,
            allow_plain_http,
            base_path,
            allow_list_known_keys,
            allow_to_prove_possession,
            limits,
        } = self;

        vec![
            ("baker", unless_default(baker)),
            ("heartbeat_url", unless_default(heartbeat_url)),
            ("times", unless_default(times)),
            ("signer.allow_plain_http", unless_default(allow_plain_http)),
            ("signer.base_path", unless_default(base_path)),
            (
                "signer.allow_list_known_keys",
                unless_default(allow_list_known_keys),
            ),
            (
                "signer.allow_to_prove_possession",
                unless_default(allow_to_prove_possession),
            ),
            ("signer.limits", unless_default(limits)),
        ]
    }
}

impl Fingerprints {
    pub fn into_all(self) -> BTreeMap<String, String> {
        self.strict.into_iter().chain(self.advisory).collect()
    }
}

/// Returns the entries in a table of numbers that differ from their defaults.
pub(super) fn non_default_entries<T: Default + Serialize>(table: &T) -> BTreeMap<String, u64> {
    let entries = |table: &T| -> BTreeMap<String, u64> {
        serde_json::to_value(table)
            .and_then(serde_json::from_value)
            .unwrap_or_default()
    };

    let defaults = entries(&T::default());
    let mut changed = entries(table);
    changed.retain(|name, value| defaults.get(name) != Some(value));
    changed
}

fn unless_default<T: Default + PartialEq + Serialize>(value: &T) -> Option<Value> {
    if *value == T::default() {
        return None;
    }
    Value::try_from(value).ok()
}

fn digest(value: &Value) -> String {
    let text = match value.as_str() {
        Some(text) => text.to_owned(),
        None => serde_json::to_string(value).unwrap_or_default(),
    };
    format!("{:.8}", Digest::of(text.as_bytes()).to_string())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn config() -> Config {
        let text = "data_dir = 'data'\npeers.address = '10.0.0.1:7101'\ntimes.drain_wait_ms = 5\n\
                    heartbeat_url = 'https://ping.example.org/1234'";
        Config::parse(text, Path::new("/node.toml")).unwrap()
    }

    #[test]
    fn the_fingerprints_that_earlier_versions_compare_keep_their_form() {
        let released = [
            ("[times]", "{\"drain_wait_ms\": 5}"),
            ("heartbeat_url", "ecd41361"),
            ("octez_node", ""),
        ];
        let released = released.map(|(name, summary)| (name.to_owned(), summary.to_owned()));
        assert_eq!(config().fingerprints().strict, released.into());
    }

    #[test]
    fn the_manual_lists_every_setting_that_is_not_local() {
        let manual = include_str!("../../../docs/incidents/replace-node.md");
        let (equal, required) = config().classify();

        let equal = equal.entries().into_iter().map(|(name, _)| name);
        for name in equal.chain(required.into_iter().map(|(name, _)| name)) {
            assert!(manual.replace('`', "").contains(name), "{name}");
        }
    }
}
