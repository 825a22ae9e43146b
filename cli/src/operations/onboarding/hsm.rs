//! Asks for the details of an HSM, and adds it to `node.toml` if the node can log in.

use std::path::{Path, PathBuf};

use node::input;
use node::keys::delivery::tokens;
use raft_store::disk;
use status::manual;
use toml_edit::Table;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::config::{reconfigure, settings};
use crate::ui::{output, prompt};

/// Asks until the node has an HSM or the operator gives up, and returns whether it has one.
pub(crate) async fn offer(machine: &Machine) -> Result<bool> {
    while tokens(&machine.config()?).next().is_none() {
        let Some(module) = ask_for_module()? else {
            return Ok(false);
        };
        try_login(machine, &module).await?;
    }
    Ok(true)
}

fn ask_for_module() -> Result<Option<PathBuf>> {
    loop {
        let answer = prompt::read_line("PKCS#11 library of your HSM (or Enter for none): ")?;
        if answer.is_empty() {
            return Ok(None);
        }
        if input::check_not_secret(&answer).is_err() {
            output::danger(
                "that is a secret key, and it is now visible on your screen. Clear the terminal \
                 and its scrollback when you are done.",
            );
            return Ok(None);
        }

        match input::expand_path_argument(&answer) {
            Ok(path) if path.is_absolute() && path.is_file() => return Ok(Some(path)),
            Ok(_) | Err(_) => prompt::remark("File not found. Enter the library's absolute path."),
        }
    }
}

/// Asks for a token and its PIN. If they don't work, explains why and leaves nothing behind.
async fn try_login(machine: &Machine, module: &Path) -> Result<()> {
    let token = prompt::read_line("Token label: ")?;
    let pin = prompt::password("PIN (hidden, or Enter for none): ")?;
    let mut keystore = Table::from_iter([
        ("backend", "pkcs11"),
        ("module", &module.to_string_lossy()),
        ("token", &token),
    ]);

    let pin_file = disk::first_unused_path(&machine.path_in_config_dir("pin-"));
    if !pin.as_bytes().is_empty() {
        settings::write_secret(&pin_file, pin.as_bytes(), &machine.config()?.data_dir)?;
        keystore.insert("pin_file", pin_file.display().to_string().into());
    }

    if let Err(error) = reconfigure::add_keystore(machine, keystore).await {
        disk::remove(&pin_file)?;
        prompt::remark(&format!(
            "{error}\n\
             Take care: an HSM locks after a few wrong PINs.\n\
             If the library needs a device, directory or environment variable, see {}.",
            manual::page("hsm")
        ));
    }
    Ok(())
}
