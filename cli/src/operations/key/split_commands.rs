//! Builds the commands that put a new threshold key to use: enrolling it, connecting the baker and
//! registering it on the chain.

use std::path::PathBuf;

use raft_store::disk;
use tezos::Signature;

use super::registration::{chain_name, client_arguments};
use super::split::{Split, SplitKey, SplitReport};

/// Returns the commands, or `None` for an existing key without `--role` or `--baker`, which is
/// presumably registered already.
pub(crate) fn build(split: &Split, report: &SplitReport) -> Option<String> {
    if split.key_file.is_some() && split.role.is_none() && split.baker.is_none() {
        return None;
    }

    let (keys, enroll_option) = match &report.companion {
        // A pair's roles were settled when it was generated.
        Some(companion) => (
            vec![("consensus", &report.key), ("companion", companion)],
            format!("--companion {}", companion.public_key_hash),
        ),
        None => {
            let role = split.role.as_deref().unwrap_or("consensus");
            (vec![(role, &report.key)], format!("--role {role}"))
        }
    };
    let connect_options: String = keys
        .iter()
        .map(|(_, key)| format!(" --key {}", key.public_key_hash))
        .collect();

    Some(format!(
        "# On one node, once all nodes have their shares:\n\
         quorate key enroll {} {enroll_option} --head OCTEZ_NODE\n\n\
         # On the baker host:\n\
         quorate connect{connect_options}\n\n\
         {}",
        report.key.public_key_hash,
        registrations(split, &keys)
    ))
}

/// An offline computer can't know the protocol, so this returns the commands for each form of proof.
fn registrations(split: &Split, keys: &[(&str, &SplitKey)]) -> String {
    let baker = split
        .baker
        .map_or_else(|| "MY_BAKER".to_owned(), |baker| baker.to_string());
    let commands = |proof: fn(&SplitKey) -> Option<&Signature>| -> String {
        keys.iter()
            .map(|(role, key)| {
                let arguments = client_arguments(role, &baker, &key.public_key, proof(key));
                format!("octez-client --base-dir WALLET {arguments}\n")
            })
            .collect()
    };

    let up_to_026 = format!(
        "# With your manager key, up to protocol 026 (PtUSHuai):\n{}",
        commands(|key| Some(&key.proof_of_possession))
    );
    if split.baker.is_none() {
        return up_to_026;
    }

    let chain = chain_name(split.chain);
    format!(
        "{up_to_026}\n# Or instead, under protocol 027 (Vienna) or later, on {chain}:\n{}",
        commands(|key| key.registration_proof.as_ref())
    )
}

/// Saves the commands in a new file next to the full key if possible, and returns that file.
///
/// They must not travel with the shares, where a compromised node could substitute its own key. In
/// the flat layout, the full key may be next to the shares, so nothing is saved.
pub(crate) fn save(split: &Split, report: &SplitReport, commands: &str) -> Option<PathBuf> {
    if report.is_flat {
        return None;
    }

    let full_key = split.full_key_file.as_ref().or(split.key_file.as_ref())?;
    // A key that came through a pipe has no place next to it.
    let full_key = full_key.canonicalize().ok().filter(|path| path.is_file())?;

    let file = (1..=u16::MAX)
        .map(|number| match number {
            1 => full_key.with_added_extension("txt"),
            _ => full_key.with_added_extension(format!("{number}.txt")),
        })
        .find(|file| !file.exists())?;

    disk::write_atomically(&file, &[commands.as_bytes()]).ok()?;
    Some(file)
}
