//! Builds the commands that put a new threshold key to use: enrolling it, connecting the baker and
//! registering it on the chain.

use std::path::PathBuf;

use raft_store::disk;

use super::split::{Split, SplitReport};

/// Returns the commands, or `None` for an existing key without `--role`, which is presumably
/// registered already.
pub(crate) fn commands(split: &Split, report: &SplitReport) -> Option<String> {
    let role = match &split.role {
        Some(role) => role.as_str(),
        None if split.key_file.is_none() => "consensus",
        None => return None,
    };
    let mut keys = vec![(role, &report.key)];
    let mut enroll_option = format!("--role {role}");
    if let Some(companion) = &report.companion {
        keys.push(("companion", companion));
        enroll_option = format!("--companion {}", companion.public_key_hash);
    }

    let mut connect_options = String::new();
    let mut registrations = String::new();
    for (role, key) in keys {
        connect_options += &format!(" --key {}", key.public_key_hash);
        // Spell out the public key instead of using a wallet alias. For a remote key, Octez stores
        // whichever public key a node sends it.
        registrations += &format!(
            "octez-client --base-dir WALLET set {role} key for MY_BAKER to \
             text:unencrypted:{} --{role}-key-pop {}\n",
            key.public_key, key.proof_of_possession
        );
    }

    Some(format!(
        "# On one node, once all nodes have their shares:\n\
         quorate key enroll {} {enroll_option} --head OCTEZ_NODE\n\n\
         # On the baker host:\n\
         quorate connect{connect_options}\n\n\
         # With your manager key:\n\
         {registrations}",
        report.key.public_key_hash
    ))
}

/// Saves the commands next to the full key if possible, and returns the file. They must not travel
/// with the shares, where a compromised node could substitute its own key.
pub(crate) fn save(split: &Split, commands: &str) -> Option<PathBuf> {
    let file = split.full_key_file.as_ref()?.with_added_extension("txt");
    if file.exists() {
        return None;
    }

    disk::write_atomically(&file, &[commands.as_bytes()]).ok()?;
    Some(file)
}
