//! Checks that a node could start with its configuration.

pub(crate) mod host;
pub(crate) mod reconfigure;
pub(crate) mod settings;

use std::path::Path;

use node::config::{Config, HeartbeatUrl};
use node::exit::{Exit, ExitError};
use node::http::tls::Certificate;
use node::keys::threshold_keys::ThresholdKeys;
use node::keys::{self, share_file};
use node::run::audit::AuditFile;

use crate::Result;
use crate::local::user;
use crate::ui::output;

/// Validates the configuration and the files that it refers to. The process permanently becomes
/// the node's user, if it can.
pub(crate) fn check_config(file: &Path) -> Result<()> {
    let config = Config::load(file)?;
    if let Err(error) = &config.log.level {
        let message = format!("{}: log.level: {error}", file.display());
        return Err(ExitError::new(Exit::Config, message));
    }
    if let Some(url) = &config.heartbeat_url {
        check_heartbeat_url(url)?;
    }
    config.check_disks()?;

    // The remaining checks open files, so they should run with the node's permissions.
    user::become_owner(&config).ok();
    if let Err(error) = Config::load(file) {
        if file.ends_with("node.toml") {
            return Err(error);
        }
        // Deployment tools validate a temporary copy, before it has its final name and mode.
        output::warning(&error.to_string());
    }

    if let Some(tls) = &config.signer.tls {
        let (_, expiry) = Certificate::open(tls)?.check_expiry();
        if let Some(expiry) = expiry {
            output::paragraph(&expiry.to_string());
        }
    }

    for (_, share) in share_file::read_from_keystores(&config.keystores) {
        let threshold_keys = ThresholdKeys::load(&config)?;
        let trusted_bakers = threshold_keys.authorized_keys(&share.key(), &config.signer.bakers);
        if trusted_bakers.is_empty() {
            return Err(ExitError::new(
                Exit::Config,
                keys::no_authorized_key_message(&share.key()),
            ));
        }
    }

    if let Some(path) = &config.audit_file {
        AuditFile::check(path)?;
    }
    Ok(())
}

/// Rejects the example URL from the manual. Other placeholders only cause a warning, because
/// scripts may validate a template before filling it in.
fn check_heartbeat_url(url: &HeartbeatUrl) -> Result<()> {
    let Err(problem) = url.check() else {
        return Ok(());
    };
    if url.secret().as_str().ends_with("...") {
        return Err(ExitError::new(Exit::Config, problem));
    }

    output::warning(&problem);
    Ok(())
}
