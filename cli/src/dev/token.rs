//! SoftHSM tokens: one for each node, all with the same keys. A token cannot sign with a tz4 key,
//! so it seals that one.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use hsm::parent::{Ceremony, initialize};
use hsm::{KeyName, Pin};
use node::config::{Config, KeystoreConfig, SEALING_KEY};
use node::exit::ExitError;
use node::keys::pin::PinSource;
use node::keys::sealed::Sealed;
use node::keys::token::token_config;
use raft_store::disk;
use tezos::{Curve, SecretKey};

use super::file_error;
use super::process::NodeProcess;
use crate::Result;

/// Where Linux distributions install SoftHSM.
const SOFTHSM: [&str; 4] = [
    "/usr/lib/softhsm/libsofthsm2.so",
    "/usr/lib64/pkcs11/libsofthsm2.so",
    "/usr/lib/pkcs11/libsofthsm2.so",
    "/usr/local/lib/softhsm/libsofthsm2.so",
];

const LABEL: &str = "quorate-dev";

/// Returns the keystores of a node with a token, for its `node.toml`.
pub(super) fn keystores(node: &NodeProcess) -> Result<String> {
    let module = SOFTHSM.iter().map(PathBuf::from).find(|path| path.exists());
    let module = module.ok_or_else(|| {
        ExitError::failed("SoftHSM is not installed; install the package `softhsm2`")
    })?;
    let token = format!(
        "module = {module:?}\ntoken = \"{LABEL}\"\npin_file = \"pin\"\n\
         environment = {{ SOFTHSM2_CONF = {:?} }}\n",
        conf(node)
    );
    Ok(format!(
        "\n[[keystore]]\nbackend = \"pkcs11\"\n{token}\n[[keystore]]\nbackend = \"sealed\"\n{token}"
    ))
}

/// Creates the token of a node and imports the keys. Replaces what an interrupted run has left.
pub(super) async fn create(
    node: &NodeProcess,
    secrets: impl Iterator<Item = &SecretKey>,
) -> Result<()> {
    let (tokens, sealed) = (node.dir.join("tokens"), node.data_dir().join("sealed"));
    for dir in [&tokens, &sealed] {
        if dir.exists() {
            fs::remove_dir_all(dir).map_err(file_error(dir))?;
        }
        disk::create_dir(dir).map_err(ExitError::failed)?;
    }
    let settings = format!("directories.tokendir = {}\n", tokens.display());
    let (so_pin, pin) = (random()?, random()?);
    for (file, text) in [(conf(node), &settings), (node.dir.join("pin"), &pin)] {
        disk::write_atomically(&file, &[text.as_bytes()]).map_err(ExitError::failed)?;
    }
    let config = Config::load(&node.config())?;
    let token = config.keystores.iter().find_map(|keystore| match keystore {
        KeystoreConfig::Pkcs11(token) => Some(token),
        KeystoreConfig::File { .. } | KeystoreConfig::Sealed { .. } | KeystoreConfig::Signer(_) => {
            None
        }
    });
    let token = token.ok_or_else(|| ExitError::failed("node.toml has no token"))?;
    let mut token_config = token_config(token, &[], config.times.sign_timeout);
    token_config.launch.program = node.program.clone();
    let (so_pin, pin) = (Pin::new(so_pin.as_bytes()), Pin::new(pin.as_bytes()));
    let (launch, module) = (&token_config.launch, &token_config.module);
    initialize(launch, module, LABEL, &so_pin, &pin).await?;
    let pin = Arc::new(PinSource::new(token.pin.clone(), &node.data_dir()));
    let mut ceremony = Ceremony::open(token_config, pin).await?;
    ceremony.make_sealing_key(SEALING_KEY).await?;
    for secret in secrets {
        let curve = secret.public_key().curve();
        if curve == Curve::Bls12_381 {
            let file = Sealed::seal(&ceremony, SEALING_KEY, secret).await?;
            file.write(&sealed).map_err(ExitError::failed)?;
            continue;
        }
        let name = KeyName {
            id: Some(vec![curve.code()]),
            label: Some(curve.to_string()),
        };
        ceremony.import(secret, &name).await?;
    }
    Ok(())
}

fn conf(node: &NodeProcess) -> PathBuf {
    node.dir.join("softhsm2.conf")
}

/// Returns a random password or PIN.
pub(super) fn random() -> Result<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(ExitError::failed)?;
    Ok(hex::encode(bytes))
}
