//! The checks on the machine of the baker: they ask as octez does, through the load balancer. Nothing is signed.

use std::collections::BTreeSet;
use std::time::Duration;

use node::exit::{Exit, ExitError};
use node::http_client::{self, describe};
use node::request::reply::UNKNOWN_KEY_MARK;
use reqwest::Url;
use status::Cost;
use tezos::PublicKeyHash;

use super::findings::{Findings, found};
use crate::commands::key::old_signer::NO_KEY;
use crate::commands::key::secret_text;
use crate::local::wallets::Wallet;

pub(super) async fn look(findings: &mut Findings, typed: &str) -> Result<(), ExitError> {
    let full = if typed.contains("://") { typed.to_owned() } else { format!("http://{typed}") };
    let (base, given) = split(&full);
    let url = Url::parse(base).ok().filter(|url| url.scheme().starts_with("http"));
    let url = url.ok_or_else(|| {
        ExitError::new(Exit::Config, "this is no address of a signer; write one such as http://127.0.0.1:6732")
    })?;
    let shown = url.origin().ascii_serialization();
    let none = |why: String| found(Cost::Now, format!("Your baker gets no signatures: {why}"));
    let problem = match get(&format!("{base}/keys/{NO_KEY}")).await {
        Err(error) => Some(none(format!("nothing answers at {shown} ({error})")).run(
            "If you have no cluster yet, run `quorate setup` on its first machine. Otherwise run",
            "systemctl restart haproxy",
        )),
        Ok((502..=504, _)) => {
            Some(none(format!("{shown} reaches no node that is ready")).run("On a node, run", "quorate check"))
        }
        Ok((_, body)) if body.contains(UNKNOWN_KEY_MARK) => None,
        Ok((_, body)) => Some(
            found(
                Cost::Now,
                format!("{shown} does not answer as Quorate does: {:?}", body.chars().take(200).collect::<String>()),
            )
            .run("If that is your old signer, stop it for good, then run", "systemctl restart haproxy"),
        ),
    };
    let answers = problem.is_none();
    findings.add("Quorate answers at this address", problem);
    if answers {
        findings.title = Some(format!("Quorate answers at {shown}. `quorate check` on a node says more."));
        keys(findings, base, given).await;
    }
    Ok(())
}

/// Compares the wallets of this machine with the keys of the cluster.
async fn keys(findings: &mut Findings, base: &str, given: Option<PublicKeyHash>) {
    let is_enrolled = async |key| matches!(get(&format!("{base}/keys/{key}")).await, Ok((200, _)));
    let (mut asked, mut elsewhere) = (BTreeSet::from_iter(given), Vec::new());
    let mut users = BTreeSet::new();
    for wallet in Wallet::all().iter().filter(|wallet| wallet.0.to_string_lossy().ends_with("client")) {
        let text = wallet.text("secret_keys").unwrap_or_default();
        for alias in wallet.aliases().into_iter().filter(|alias| text.contains(&format!("{:?}", alias.name))) {
            let (name, key) = (alias.name, alias.value);
            let same = |address: &str| address.replace("\\/", "/").replace("localhost", "127.0.0.1");
            if text.split('"').any(|value| value.starts_with("http") && same(value) == same(&format!("{base}/{key}"))) {
                asked.insert(key);
                users.insert(wallet.0.clone());
            } else if is_enrolled(key).await {
                elsewhere.push(
                    found(Cost::Stake, format!("{} signs with {key} in another way", wallet.0.display())).run(
                        "If a baker uses it, you can get slashed. Keep a copy offline, and run as its user",
                        format!("octez-client import secret key {name:?} {base}/{key} --force"),
                    ),
                );
            }
        }
    }
    findings.add("no wallet here bypasses Quorate", elsewhere);
    request_keys(findings, base, users.into_iter().map(Wallet)).await;
    let mut unknown = Vec::new();
    for key in &asked {
        if !is_enrolled(*key).await {
            unknown.push(
                found(Cost::Now, format!("Your baker asks for {key}, which is not enrolled"))
                    .run("On a node, run", "quorate check"),
            );
        }
    }
    if !asked.is_empty() {
        findings.add("the keys that your baker asks for are enrolled", unknown);
    }
}

/// Checks that the wallets which use the cluster can sign their requests, if it demands that.
async fn request_keys(findings: &mut Findings, base: &str, wallets: impl Iterator<Item = Wallet>) {
    let listed = get(&format!("{base}/authorized_keys")).await;
    let Some((_, listed)) = listed.ok().filter(|(status, body)| *status == 200 && body.contains("tz")) else {
        return;
    };
    let problems = wallets.filter_map(|wallet| {
        let text = wallet.text("secret_keys").unwrap_or_default();
        let mut aliases = wallet.aliases().into_iter();
        let signs =
            aliases.any(|alias| listed.contains(&alias.value.to_string()) && secret_text::has(&text, &alias.name));
        let what =
            format!("Your baker gets no signatures: {} has none of the keys that may ask for them", wallet.0.display());
        let next = "Create one there with `octez-client gen keys`, without a password. On a node, run for each key";
        (!signs).then(|| found(Cost::Now, what).run(next, "quorate key edit KEY --authorized-key PUBLIC_KEY"))
    });
    findings.add("no wallet here lacks a key to sign its requests", problems);
}

/// Splits off the key with which the address in a wallet ends.
fn split(url: &str) -> (&str, Option<PublicKeyHash>) {
    let url = url.trim_end_matches('/');
    let with_key = url.rsplit_once('/').and_then(|(base, key)| Some((base, Some(key.parse().ok()?))));
    with_key.unwrap_or((url, None))
}

async fn get(url: &str) -> Result<(u16, String), String> {
    let asked = async {
        let http = if url.starts_with("https:") { http_client::https_builder() } else { http_client::builder() };
        let answer = http.timeout(Duration::from_secs(10)).build()?.get(url).send().await?;
        Ok((answer.status().as_u16(), answer.text().await?))
    };
    asked.await.map_err(|error: reqwest::Error| describe(&error.without_url()))
}
