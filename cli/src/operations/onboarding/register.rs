//! Explains how to register new keys on the chain, which takes the operator's manager key.

use rules::state::KeyRole;
use tezos::{Curve, PublicKey, PublicKeyHash};

use crate::Result;
use crate::local::AdminClient;
use crate::local::machine::Machine;
use crate::operations::next_steps;
use crate::ui::{Progress, Style, Text, output};

/// Octez's word for each role, in the order in which the keys are registered.
pub(super) const ROLES: [(&str, KeyRole); 2] = [
    ("companion", KeyRole::Companion),
    ("consensus", KeyRole::Consensus),
];

/// Prints the commands that add enrolled `keys` to the baker, and register them for `manager`.
pub(crate) async fn show_steps(
    machine: &Machine,
    manager: PublicKeyHash,
    keys: &[PublicKeyHash],
) -> Result<()> {
    let node = machine.admin_client()?;
    let reports = node.keys().await?;

    next_steps::show_connect(machine, "Now", keys)?;
    output::paragraph("\nIf you run two bakers, do that on both hosts.");

    let operations = "update_consensus_key,update_companion_key";
    let holds_manager_key = reports.enabled().contains(&manager);
    if holds_manager_key {
        output::paragraph("\nQuorate holds your manager key. To let it register keys, run here:\n");
        print_command(&format!(
            "quorate key edit {manager} --add-operation {operations}"
        ));
    }

    output::paragraph(
        "\nThen register the keys in the same cycle, from the wallet with your manager key:\n",
    );
    for (name, role) in ROLES {
        let enrolled = keys.iter().filter_map(|hash| reports.enrolled_key(*hash));
        for key in enrolled.filter(|key| key.policy.role == role) {
            print_command(&command(&node, manager, name, &key.public_key).await?);
        }
    }

    if holds_manager_key {
        output::paragraph(
            "\nFinally, revoke that permission, because an attacker on the baker host could use it \
             to take your tez:\n",
        );
        print_command(&format!(
            "quorate key edit {manager} --remove-operation {operations}"
        ));
    }
    Ok(())
}

fn print_command(command: &str) {
    output::print(&Text::new(Style::Command, format!("    {command}")));
}

async fn command(
    node: &AdminClient,
    manager: PublicKeyHash,
    role: &str,
    key: &PublicKey,
) -> Result<String> {
    // We give the public key rather than an alias, for which Octez stores whichever key a node has
    // sent.
    let mut command =
        format!("octez-client set {role} key for {manager} to text:unencrypted:{key}");
    if key.curve() == Curve::Bls12_381 {
        let _progress = Progress::start("Creating the proof of possession");
        let proof = node.prove_possession(key.hash()).await?;
        command.push_str(&format!(" --{role}-key-pop {proof}"));
    }
    Ok(command)
}
