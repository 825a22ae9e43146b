//! Adopts the `authorized_keys` file of the octez-signer that is being replaced.
//!
//! Any local user can create a wallet that lists the baker's address, claims to have its key in
//! encrypted form or on a device, and even has a process named `octez-signer`. We therefore believe
//! only a wallet that the operator has named, or one that demonstrably contains the secret key.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{self, Path, PathBuf};

use node::exit::ExitError;
use status::phrasing::join_with_and;
use tezos::PublicKey;

use super::{Contribution, raise_doubt};
use crate::Result;
use crate::local::listing::Listing;
use crate::local::octez::{Survey, is_owned_by_root_or, owner};
use crate::local::wallets::Wallet;
use crate::operations::key::parse;
use crate::operations::onboarding::baker::Baker;
use crate::operations::onboarding::secrets::secret_keys_path;
use crate::ui::{Prompt, output};

const WRITABLE_BY_OTHERS: u32 = 0o022;

/// An `authorized_keys` file that lists at least one key.
struct Candidate {
    wallet: Wallet,
    file: PathBuf,
    keys: Vec<PublicKey>,
}

pub(super) fn adopt(
    baker: &Baker,
    secret_key_files: &[PathBuf],
    prompt: Prompt,
) -> Result<Contribution> {
    let named: Vec<_> = secret_key_files
        .iter()
        .filter_map(|path| wallet_at(path))
        .collect();
    let mut candidates = read_candidates(named.iter().cloned())?;
    if candidates.is_empty() {
        let mut listing = Listing::default();
        let wallets = Wallet::search(&Survey::visible().programs, &mut listing).into_iter();
        if let Some(gap) = listing.not_inspected() {
            output::warning(&gap.to_string());
        }
        candidates = read_candidates(wallets.filter(|wallet| lists_baking_key(wallet, baker)))?;
    }

    let is_being_replaced = |wallet: &Wallet| {
        if named.is_empty() {
            baker
                .keys
                .iter()
                .any(|key| wallet.has_unencrypted_secret(key.hash))
        } else {
            named.contains(wallet)
        }
    };
    let credible = candidates
        .iter()
        .filter(|candidate| is_being_replaced(&candidate.wallet))
        .find(|candidate| is_written_by_key_owner(candidate));

    // If the files disagree, even a wallet with the secret key may be just a forgotten copy.
    if let Some(Candidate { file, keys, .. }) = credible
        && candidates.iter().all(|other| other.keys == *keys)
    {
        let file = file.display();
        output::paragraph(&format!(
            "Using the old signer's authorized keys from {file}."
        ));
        return Ok(Contribution::Keys(keys.clone()));
    }
    ask_which(candidates, prompt)
}

fn ask_which(candidates: Vec<Candidate>, prompt: Prompt) -> Result<Contribution> {
    if candidates.is_empty() {
        return Ok(Contribution::Keys(Vec::new()));
    }

    for Candidate { file, keys, .. } in candidates {
        let doubt = format!(
            "{} authorizes {}, but Quorate cannot confirm that this file belongs to the signer \
             that you are replacing. Any user of this machine can create such a file.",
            file.display(),
            join_with_and(&keys)
        );
        raise_doubt(&doubt, prompt)?;
        if prompt.ask_yes_no("Is it your old signer's file, with only your baker's keys?")? {
            return Ok(Contribution::Keys(keys));
        }
    }
    Ok(Contribution::Declined)
}

/// Returns the wallet that a `--secret-key-file` refers to, unless it is a standalone file.
fn wallet_at(path: &Path) -> Option<Wallet> {
    let file = path::absolute(secret_keys_path(path)).ok()?;
    if !file.ends_with("secret_keys") {
        return None;
    }
    Some(Wallet::new(file.parent()?.to_owned()))
}

/// An unreadable wallet doesn't count, because we search the whole machine and it may be unrelated.
fn lists_baking_key(wallet: &Wallet, baker: &Baker) -> bool {
    let hashes = baker.hashes();
    wallet
        .aliases()
        .iter()
        .flatten()
        .any(|alias| hashes.contains(&alias.key))
}

/// Rules out a file that someone else has put beside the secret keys, for example in `/tmp`, and a
/// wallet that merely links to another user's secret keys.
fn is_written_by_key_owner(candidate: &Candidate) -> bool {
    let Candidate { wallet, file, .. } = candidate;
    owner(&wallet.dir.join("secret_keys")).is_some_and(|user| is_owned_by_root_or(user, file))
        && fs::metadata(file).is_ok_and(|metadata| metadata.mode() & WRITABLE_BY_OTHERS == 0)
}

/// A missing file is normal, because only a signer that uses authentication has one. A damaged or
/// unreadable file is an error, because skipping it could turn authentication off.
fn read_candidates(wallets: impl Iterator<Item = Wallet>) -> Result<Vec<Candidate>> {
    let mut candidates = Vec::new();
    for wallet in wallets {
        let file = wallet.dir.join("authorized_keys");
        if matches!(file.try_exists(), Ok(false)) {
            continue;
        }

        // The parser's message can quote the file, which the wallet's owner could link to a secret.
        let keys = parse::read_authorized_keys(&file).map_err(|_reason| {
            ExitError::failed(format!(
                "{} is damaged or unreadable, so the old signer's authorized keys are unknown. \
                 Repair the file, or pass `--authorized-key PUBLIC_KEY` (`none` turns \
                 authentication off)",
                file.display()
            ))
        })?;
        if !keys.is_empty() {
            candidates.push(Candidate { wallet, file, keys });
        }
    }
    Ok(candidates)
}
