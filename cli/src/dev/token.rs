//! Creates a SoftHSM token for each node of a local cluster. SoftHSM can't sign with a tz4 key, so
//! that key is sealed instead: stored in a file that only the token can decrypt.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hsm::parent::{Ceremony, initialize};
use hsm::{KeyName, Pin};
use node::config::{Config, KeystoreConfig, SEALING_KEY};
use node::exit::ExitError;
use node::keys::pin::PinSource;
use node::keys::sealed::Sealed;
use node::keys::token::token_config;
use raft_store::data_dir::layout;
use raft_store::disk;
use tezos::{Curve, SecretKey};

use super::file_error;
use super::process::NodeProcess;
use crate::Result;

/// Where Linux distributions install SoftHSM.
const MODULE_PATHS: [&str; 4] = [
    "/usr/lib/softhsm/libsofthsm2.so",
    "/usr/lib64/pkcs11/libsofthsm2.so",
    "/usr/lib/pkcs11/libsofthsm2.so",
    "/usr/local/lib/softhsm/libsofthsm2.so",
];

const LABEL: &str = "quorate-dev";

/// Returns the `[[keystore]]` tables for the `node.toml` of a node that uses a token.
pub(super) fn keystores(node: &NodeProcess) -> Result<String> {
    let module = MODULE_PATHS
        .iter()
        .map(PathBuf::from)
        .find(|path| path.exists())
        .ok_or_else(|| {
            ExitError::failed("SoftHSM is not installed; install the `softhsm2` package")
        })?;

    let token = format!(
        "module = {module:?}\ntoken = \"{LABEL}\"\npin_file = \"pin\"\n\
         environment = {{ SOFTHSM2_CONF = {:?} }}\n",
        softhsm_config(node)
    );
    Ok(format!(
        "\n[[keystore]]\nbackend = \"pkcs11\"\n{token}\n\
         [[keystore]]\nbackend = \"sealed\"\n{token}"
    ))
}

/// Creates a node's token and imports the keys, replacing any leftovers of an interrupted run.
pub(super) async fn create(
    node: &NodeProcess,
    secrets: impl Iterator<Item = &SecretKey>,
) -> Result<()> {
    let tokens_dir = node.dir.join("tokens");
    let sealed_dir = node.data_dir().join(layout::SEALED_FILES);
    for dir in [&tokens_dir, &sealed_dir] {
        if dir.exists() {
            fs::remove_dir_all(dir).map_err(file_error(dir))?;
        }
        disk::create_dir(dir).map_err(ExitError::failed)?;
    }

    let mut ceremony = initialize_token(node, &tokens_dir).await?;
    ceremony.make_sealing_key(SEALING_KEY).await?;

    for secret in secrets {
        let curve = secret.public_key().curve();
        if curve == Curve::Bls12_381 {
            let file = Sealed::seal(&ceremony, SEALING_KEY, secret).await?;
            file.write(&sealed_dir).map_err(ExitError::failed)?;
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

/// Initializes an empty token with random PINs, and logs in to it.
async fn initialize_token(node: &NodeProcess, tokens_dir: &Path) -> Result<Ceremony> {
    let settings = format!("directories.tokendir = {}\n", tokens_dir.display());
    let officer_pin = random_password()?;
    let user_pin = random_password()?;
    disk::write_atomically(&softhsm_config(node), &[settings.as_bytes()])
        .map_err(ExitError::failed)?;
    disk::write_atomically(&node.dir.join("pin"), &[user_pin.as_bytes()])
        .map_err(ExitError::failed)?;

    let config = Config::load(&node.config())?;
    let token = config
        .keystores
        .iter()
        .find_map(KeystoreConfig::signing_token)
        .ok_or_else(|| ExitError::failed("node.toml has no PKCS#11 keystore"))?;
    // `token_config` needs the keystores only to hide the environment variables that hold their
    // secrets, and ours are in files.
    let mut token_config = token_config(token, &[], config.times.sign_timeout);
    // The current executable may be a test, which can't host the PKCS#11 module.
    token_config.launch.program = node.program.clone();

    initialize(
        &token_config.launch,
        &token_config.module,
        LABEL,
        &Pin::new(officer_pin.as_bytes()),
        &Pin::new(user_pin.as_bytes()),
    )
    .await?;

    let pin_source = Arc::new(PinSource::new(token.pin.clone(), &node.data_dir()));
    Ok(Ceremony::open(token_config, pin_source).await?)
}

fn softhsm_config(node: &NodeProcess) -> PathBuf {
    node.dir.join("softhsm2.conf")
}

/// Returns a random password or PIN.
pub(super) fn random_password() -> Result<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(ExitError::failed)?;
    Ok(hex::encode(bytes))
}
