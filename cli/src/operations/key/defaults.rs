//! Fills in the settings of a policy whose obvious default would be dangerous: its
//! [authorized keys](authorized_keys), and the kinds of an enrolled tz3 key.
//!
//! The submodule decides for every command. This file applies its decisions for `key enroll` and
//! `key apply`, which start from keys instead of a baker.

pub(crate) mod authorized_keys;

use node::admin::KeyReports;
use node::octez_node::OctezNode;
use rules::command::Edit;
use status::DelegateKey;
use status::phrasing::join_with_and;
use tezos::{Curve, PublicKeyHash};

use self::authorized_keys::Syntax;
use crate::Result;
use crate::local::AdminClient;
use crate::operations::with_progress;
use crate::ui::{Prompt, output};

/// What the omitted settings of one command depend on.
pub(super) struct Defaults<'a> {
    pub(super) node: &'a AdminClient,
    pub(super) reports: &'a KeyReports,
    pub(super) octez_node: Option<&'a OctezNode>,
    /// The baker in `node.toml`.
    pub(super) baker: Option<PublicKeyHash>,
    /// A consensus key and its companion key, if the command names them as such.
    pub(super) pair: &'a [PublicKeyHash],
    pub(super) syntax: Syntax,
    pub(super) prompt: Prompt,
}

impl Defaults<'_> {
    /// Completes the settings of each key, asking the operator at most once.
    pub(super) async fn fill_in(&self, mut keys: Vec<(PublicKeyHash, &mut Edit)>) -> Result<()> {
        for (key, settings) in &mut keys {
            self.keep_kinds_of_tz3_key(*key, settings);
        }

        self.resolve_authorized_keys(&mut keys, self.pair);
        if let Some(baker) = self.baker.filter(|_| !keys.is_empty()) {
            let registered = self.registered_keys(baker).await;
            let hashes: Vec<_> = registered
                .iter()
                .map(|key| key.hash)
                .chain([baker])
                .collect();
            self.resolve_authorized_keys(&mut keys, &hashes);
        }
        if keys.is_empty() {
            return Ok(());
        }

        let mut chosen = Vec::new();
        if authorized_keys::are_needed(self.node).await? {
            let hashes: Vec<_> = keys.iter().map(|(key, _)| *key).collect();
            if !self.prompt.is_attended() {
                return Err(authorized_keys::omission_error(&hashes, self.syntax));
            }
            output::paragraph(&format!(
                "No authorized key is named for {}.",
                join_with_and(&hashes)
            ));
            chosen.extend(authorized_keys::ask(&hashes).await?);
        }
        for (_, settings) in keys {
            settings.authorized_keys = Some(chosen.clone());
        }
        Ok(())
    }

    /// Gives each key the list that it has or inherits, and leaves only the others in `keys`.
    fn resolve_authorized_keys(
        &self,
        keys: &mut Vec<(PublicKeyHash, &mut Edit)>,
        of_one_baker: &[PublicKeyHash],
    ) {
        keys.retain_mut(|(key, settings)| {
            let mut list = settings.authorized_keys.take();
            list = list.or_else(|| authorized_keys::own(*key, self.reports));
            if of_one_baker.contains(key) {
                list = list.or_else(|| authorized_keys::inherited(of_one_baker, self.reports));
            }
            settings.authorized_keys = list;
            settings.authorized_keys.is_none()
        });
    }

    /// Version 0.13.0 enrolled some tz3 keys without `block` although nobody had named their kinds.
    /// A script that still names none must not give them blocks behind the operator's back.
    fn keep_kinds_of_tz3_key(&self, key: PublicKeyHash, settings: &mut Edit) {
        if key.curve() == Curve::P256
            && let Some(policy) = self.reports.chosen_policy(key)
        {
            settings.kinds.get_or_insert_with(|| policy.kinds.clone());
        }
    }

    /// Returns no keys if the lookup fails, which leaves the choice to the operator.
    async fn registered_keys(&self, baker: PublicKeyHash) -> Vec<DelegateKey> {
        let Some(octez_node) = self.octez_node else {
            return Vec::new();
        };
        with_progress("Querying octez-node", octez_node.delegate_keys(baker))
            .await
            .unwrap_or_default()
    }
}
