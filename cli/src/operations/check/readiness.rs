//! Tells the cluster which keys this host's bakers are ready to use.
//!
//! The nodes alert before a pending key becomes active, unless they have such a report. It goes
//! through the load balancer, which is the only route that every baker host has.
//!
//! A baker requests nothing with a pending key, so only its host can tell whether it is ready. A
//! test signature wouldn't do: many policies and devices refuse one, and it doesn't show what the
//! running baker has loaded.

use std::collections::BTreeSet;

use node::facts::RosterKey;
use reqwest::Method;
use rules::state::KeyRole;
use status::phrasing::join_with_and;
use status::{Code, Severity};
use tezos::PublicKeyHash;

use super::finding::{Finding, LocalCode};
use super::report::Report;
use crate::baker_host::client::WalletClient;
use crate::baker_host::frontend::Frontend;
use crate::local::http;

pub(super) struct Readiness<'a> {
    pub(super) frontend: &'a Frontend,
    /// The wallets that should use the cluster.
    pub(super) clients: &'a [WalletClient<'a>],
    /// Empty if we only know the load balancer's URL.
    pub(super) cluster_keys: &'a [&'a RosterKey],
}

/// Whether a wallet's bakers could sign with a key through the cluster, from best to worst.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum Verdict {
    Ready,
    /// The wallet has changed since the baker started, but perhaps only in other keys.
    MaybeLoaded,
    NotReady {
        fix: &'static str,
    },
}

impl Readiness<'_> {
    /// Reports on each key that isn't known to be active. Call it after all other checks.
    ///
    /// A key is *not ready* if no baker here could use it, and *ready* if one could and this host has
    /// no serious problem. Otherwise, as during a restart, the previous report stands.
    pub(super) async fn report(&self, report: &mut Report) {
        let findings = report.findings();
        if findings
            .iter()
            .any(|finding| finding.local_code == Some(LocalCode::BakerElsewhere))
        {
            return;
        }
        let can_confirm = !findings.iter().any(is_serious_and_local);

        let mut confirmed = Vec::new();
        for key in self.inactive_keys() {
            let best = self
                .baking_clients()
                .filter(|client| client.has_or_needs_key(key))
                .map(|client| self.judge(client, key))
                .min();

            match best {
                Some(Verdict::Ready) if can_confirm => {
                    if self.send(report, Method::PUT, key).await {
                        report.resolve(Code::BakerNotReady, key);
                        confirmed.push(key);
                    }
                }
                Some(Verdict::Ready) | None => {}
                Some(Verdict::MaybeLoaded) => report.note(format!(
                    "Not confirmed: your baker may not have loaded {key}, so restart it. If its \
                     start script imports that key, run `curl -X PUT URL/baker_ready/{key}` with \
                     the load balancer's URL instead."
                )),
                Some(Verdict::NotReady { fix }) => {
                    report.note(format!(
                        "Not ready: before your baker can bake with {key}, {fix}."
                    ));
                    self.send(report, Method::DELETE, key).await;
                }
            }
        }

        if confirmed.is_empty() {
            return;
        }
        let keys = join_with_and(confirmed);
        report.note(if self.baking_clients().any(WalletClient::has_baker) {
            format!("Ready: your baker can use {keys}.")
        } else {
            format!("Ready: the wallet has {keys}. No baker was found, so make sure that yours has loaded it.")
        });
    }

    /// A retired baker or a wallet for voting must not vouch for the baker that is in use.
    fn baking_clients(&self) -> impl Iterator<Item = &WalletClient<'_>> {
        let is_any_in_use = self.clients.iter().any(WalletClient::is_in_use);
        self.clients.iter().filter(move |client| {
            client.is_in_use() || (!is_any_in_use && client.may_bake(self.clients))
        })
    }

    /// Includes unregistered keys, because a baker receives its new keys before the chain does.
    fn inactive_keys(&self) -> BTreeSet<PublicKeyHash> {
        let served = self
            .baking_clients()
            .flat_map(|client| &client.aliases)
            .filter(|alias| self.frontend.serves(alias));
        let mut keys = BTreeSet::from_iter(served.map(|alias| alias.key));
        if !self.cluster_keys.is_empty() {
            keys.retain(|hash| {
                self.cluster_key(*hash)
                    .is_some_and(|key| key.role != KeyRole::Baker && key.attested_s.is_none())
            });
        }

        for needed in self.baking_clients().flat_map(|client| &client.needed_keys) {
            match needed.pending {
                Some(_) => keys.insert(needed.hash),
                None => keys.remove(&needed.hash),
            };
        }
        keys
    }

    fn judge(&self, client: &WalletClient<'_>, key: PublicKeyHash) -> Verdict {
        let not_ready = |fix| Verdict::NotReady { fix };

        // An alias that bypasses the load balancer has its own finding, which withholds the report.
        if !client.can_sign_with(key) {
            return not_ready("import that key from the load balancer");
        }
        if self
            .cluster_key(key)
            .is_some_and(|key| !client.is_authorized_for(key))
        {
            return not_ready("authorize its wallet for that key");
        }

        let verdicts = client.running_bakers().map(|baker| {
            let named = client.keys_named_by(baker);
            if !named.is_empty() && !named.contains(&key) {
                not_ready("add that key to its command line")
            } else if client.has_changed_since_start_of(baker) {
                Verdict::MaybeLoaded
            } else {
                Verdict::Ready
            }
        });
        // The wallet is all that we know about a baker that we can't see.
        verdicts.min().unwrap_or(Verdict::Ready)
    }

    fn cluster_key(&self, hash: PublicKeyHash) -> Option<&RosterKey> {
        self.cluster_keys
            .iter()
            .copied()
            .find(|key| key.key == hash)
    }

    /// Returns whether a node has accepted the report.
    async fn send(&self, report: &mut Report, method: Method, key: PublicKeyHash) -> bool {
        let url = format!("{}/baker_ready/{key}", self.frontend.url);
        let reason = match http::send(method, &url, None)
            .await
            .map(|response| response.status)
        {
            Ok(200) => return true,
            // The key isn't enrolled.
            Ok(404) => return false,
            Ok(status) => format!("status {status}"),
            Err(error) => error,
        };
        report.note(format!(
            "Not reported: whether your baker is ready for {key}, because the request to \
             /baker_ready failed ({reason})."
        ));
        false
    }
}

/// The cluster's own problems say nothing about this host, and one of them is the missing report.
fn is_serious_and_local(finding: &Finding) -> bool {
    finding.local_code.is_some()
        && finding.fails_check()
        && finding.problem.severity <= Severity::Soon
}
