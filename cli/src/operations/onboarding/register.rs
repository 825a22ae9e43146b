//! Explains how to register new keys on the chain, which takes the operator's manager key.

use node::admin::KeyReports;
use node::octez_node::OctezNode;
use rules::state::KeyRole;
use status::manual;
use tezos::PublicKeyHash;
use tezos::message::needs_registration_proof;

use super::baker::Baker;
use crate::Result;
use crate::local::AdminClient;
use crate::local::machine::Machine;
use crate::operations::key::registration::{ProofForm, client_arguments};
use crate::operations::{next_steps, with_progress};
use crate::ui::{Progress, Style, Text, output};

/// Octez's word for each role, in the order in which the keys are registered.
pub(super) const ROLES: [(&str, KeyRole); 2] = [
    ("companion", KeyRole::Companion),
    ("consensus", KeyRole::Consensus),
];

/// Prints the commands that add enrolled `keys` to the baker, and register them under octez-node's
/// protocol. `how_to_repeat` says how to print them again.
pub(crate) async fn show_steps(
    machine: &Machine,
    octez_node: &OctezNode,
    baker: &Baker,
    keys: &[PublicKeyHash],
    how_to_repeat: &str,
) -> Result<()> {
    let node = machine.admin_client()?;
    let reports = node.keys().await?;
    let manager = baker.address;
    let form = proof_form(octez_node).await?;
    let commands = registration_commands(&node, &reports, manager, keys, form).await?;

    next_steps::show_connect(machine, "Now", keys)?;
    output::paragraph("\nIf you run two bakers, do that on both hosts.");

    if reports.phase(manager, &baker.keys).is_waiting() {
        output::paragraph(&format!(
            "\nOnce you have registered the new keys, you may be unable to return to your current \
             one, because protocol 027 requires a proof that many signers can't give. You can \
             always move the new keys to octez-signer instead; see {}.",
            manual::section("uninstall", "Back out of a migration")
        ));
    }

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
    for command in &commands {
        print_command(command);
    }
    if form == ProofForm::Plain {
        output::paragraph(&format!(
            "\nThe chain accepts those commands only up to protocol 026. If 027 activates before \
             you have run them, {how_to_repeat} to print new ones."
        ));
    }

    if holds_manager_key {
        output::paragraph(
            "\nFinally, revoke the permission to register keys, because an attacker on the baker \
             host could use it to take your tez:\n",
        );
        print_command(&format!(
            "quorate key edit {manager} --remove-operation {operations}"
        ));
    }
    Ok(())
}

async fn proof_form(octez_node: &OctezNode) -> Result<ProofForm> {
    let protocol = with_progress("Querying octez-node", octez_node.protocol()).await?;
    if needs_registration_proof(&protocol) {
        return Ok(ProofForm::Registration(octez_node.chain()));
    }
    Ok(ProofForm::Plain)
}

async fn registration_commands(
    node: &AdminClient,
    reports: &KeyReports,
    manager: PublicKeyHash,
    keys: &[PublicKeyHash],
    form: ProofForm,
) -> Result<Vec<String>> {
    let _progress = Progress::start("Creating the proofs of possession");

    let mut commands = Vec::new();
    for (name, role) in ROLES {
        let enrolled = keys.iter().filter_map(|hash| reports.enrolled_key(*hash));
        for key in enrolled.filter(|key| key.policy.role == role) {
            let proof = form.request(node, key.public_key.hash(), manager).await?;
            let arguments = client_arguments(name, manager, &key.public_key, proof.as_ref());
            commands.push(format!("octez-client {arguments}"));
        }
    }
    Ok(commands)
}

fn print_command(command: &str) {
    output::print(&Text::new(Style::Command, format!("    {command}")));
}
