//! The recommended way to migrate: bake with new keys, and leave the current ones where they are.
//!
//! This is a key rotation whose steps are spread over the setup. The keys are enrolled before the
//! other nodes join, and the commands that register them come last.

use std::path::Path;

use node::admin::KeyReports;
use node::exit::ExitError;
use node::octez_node::OctezNode;
use status::Status;
use tezos::PublicKeyHash;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::onboarding::add::Add;
use crate::operations::onboarding::baker::Baker;
use crate::operations::onboarding::register;
use crate::operations::onboarding::rotate::Rotate;
use crate::operations::{next_steps, offline_copy, with_progress};
use crate::ui::{output, prompt};

const ROUTES: &str = "
There are two ways to move your baker to Quorate:

new (recommended)
  Create new consensus and companion keys. Your current signer keeps baking until they become \
  active, two to three days after you register them. No key is ever in two signers, and your \
  manager key stays where it is.

import
  Use your current keys, from a file, an HSM or hardware signers. You can finish today, but you \
  will miss about 40 levels, and you can be slashed if the old signer ever runs again. \
  Choose this if you have no working signer now.
";

/// Asks whether to create new keys, unless the operator has already chosen the current ones.
pub(super) async fn is_chosen(
    options: &Add,
    baker: &Baker,
    reports: &KeyReports,
    status: &Status,
) -> Result<bool> {
    let sources = &options.sources;
    let has_source = !sources.secret_key_files.is_empty() || sources.signer.is_some();
    let has_stored_key = baker.keys.iter().any(|key| reports.is_loaded(key.hash));
    // This machine should probably join that cluster, as the preflight check will explain.
    let has_other_cluster = status
        .rivals
        .iter()
        .any(|rival| baker.hashes().contains(&rival.key));
    if !options.prompt.is_attended() || has_source || has_stored_key || has_other_cluster {
        return Ok(false);
    }

    output::paragraph(ROUTES);
    let parse = async |answer: &str| match answer.to_lowercase().as_str() {
        "new" => Ok(true),
        "import" => Ok(false),
        _ => Err(ExitError::failed("Type new or import.")),
    };
    prompt::ask("Which way?", Some("new".to_owned()), "--no-key", parse).await
}

pub(super) async fn enroll(
    machine: &Machine,
    options: &Add,
    octez_node: OctezNode,
    baker: Baker,
) -> Result<()> {
    output::paragraph(
        "\nBackups contain no keys, so Quorate saves an encrypted copy of the new ones for you to \
         keep offline. Choose a directory on removable storage, such as /media/usb/new-keys.",
    );
    // An interrupted run may have saved the keys already.
    let contains_keys = |dir: &Path| dir.join("secret_keys").exists();
    let wallet = offline_copy::ask_for_directory(|dir| {
        if contains_keys(dir) {
            return Ok(());
        }
        offline_copy::check_is_durable(dir)
    })
    .await?;

    let has_keys = contains_keys(&wallet);
    if has_keys {
        check_is_resuming(machine, &baker).await?;
        output::danger(&format!(
            "using the keys that are already in {}. If another machine has enrolled them, you \
             can be slashed for double signing. In that case, press Ctrl-C, and run `quorate \
             invite` there.",
            wallet.display()
        ));
    }

    let rotate = Rotate {
        wallet,
        generate: !has_keys,
        baker: Some(baker.address),
        octez_node: options.octez_node.clone(),
        password_file: options.sources.password_file.clone(),
        authorized_key: options.authorized_keys.clone(),
        prompt: options.prompt,
    };
    rotate.enroll(machine, octez_node, baker).await?;
    Ok(())
}

/// Keys are registered only after a setup has finished. They have no attestations yet, so the
/// preflight check couldn't tell that another cluster has them.
async fn check_is_resuming(machine: &Machine, baker: &Baker) -> Result<()> {
    let reports = machine.admin_client()?.keys().await?;
    let Some(key) = baker
        .keys
        .iter()
        .find(|key| key.pending.is_some() && !reports.is_loaded(key.hash))
    else {
        return Ok(());
    };

    Err(ExitError::failed(format!(
        "{} is already registered, so another cluster may have these keys. Nothing was enrolled.\n\
         To add this machine to that cluster, run `quorate invite` there. If it is lost, run \
         `quorate recover --backup DIR` here.",
        key.hash
    )))
}

/// A cluster whose keys aren't active yet.
pub(super) struct Migration {
    octez_node: OctezNode,
    baker: Baker,
    unregistered: Vec<PublicKeyHash>,
}

impl Migration {
    /// Reads the state from the node and the chain, so that a repeated setup shows the same steps.
    pub(super) async fn detect(machine: &Machine) -> Result<Option<Self>> {
        let config = machine.config()?;
        let Some((manager, octez_node)) = config.baker.zip(config.octez_node) else {
            return Ok(None);
        };

        let reports = machine.admin_client()?.keys().await?;
        let mut keys = reports.enabled();
        // A key that has signed needs no steps, and must never be registered again once retired.
        keys.retain(|hash| {
            let key = reports
                .enrolled(*hash)
                .and_then(|key| key.to_own_key(*hash));
            key.is_some_and(|key| key.may_be_new())
        });
        // `quorate key split` prints the proof of a threshold key, which no node can make.
        if keys.is_empty() || keys.iter().any(|key| reports.has_share(*key)) {
            return Ok(None);
        }

        let registered =
            with_progress("Querying octez-node", octez_node.delegate_keys(manager)).await?;
        if !reports.phase(manager, &registered).is_waiting() {
            return Ok(None);
        }

        keys.retain(|hash| registered.iter().all(|key| key.hash != *hash));
        Ok(Some(Self {
            octez_node,
            baker: Baker {
                address: manager,
                keys: registered,
            },
            unregistered: keys,
        }))
    }

    pub(super) async fn show_steps(&self, machine: &Machine) -> Result<()> {
        if self.unregistered.is_empty() {
            next_steps::show_connect(
                machine,
                "Your keys are registered. If you haven't yet,",
                &[],
            )?;
        } else {
            let how_to_repeat = "run `quorate setup` again";
            register::show_steps(
                machine,
                &self.octez_node,
                &self.baker,
                &self.unregistered,
                how_to_repeat,
            )
            .await?;
        }

        output::paragraph(
            "\nKeep your current signer running until the new keys are active. `quorate status` \
             shows when that will be.",
        );
        Ok(())
    }
}
