//! Checks that a node could start with its configuration.

use std::path::Path;

use node::config::{Config, HeartbeatUrl};
use node::exit::{Exit, ExitError};
use node::http::tls::Certificate;
use node::keys::shared_keys::SharedKeys;
use node::keys::{self, share_file};
use node::run::audit::AuditFile;

use crate::Result;
use crate::local::user;
use crate::ui::output;

/// The process permanently becomes the node's user, if it can.
pub(crate) fn check_config(file: &Path) -> Result<()> {
    let config = Config::load(file)?;
    if let Err(error) = &config.log.level {
        let what = format!("{}: log.level: {error}", file.display());
        return Err(ExitError::new(Exit::Config, what));
    }
    config
        .heartbeat_url
        .iter()
        .try_for_each(check_heartbeat_url)?;
    config.check_disks()?;
    // The node must be able to open these files. Any user may check the rest.
    user::become_owner(&config).ok();
    match Config::load(file) {
        Err(error) if file.ends_with("node.toml") => return Err(error),
        // A tool may check a draft before it gives that its place and its mode.
        Err(error) => output::warning(&error.to_string()),
        Ok(_) => {}
    }
    if let Some(tls) = &config.signer.tls {
        let (_, ending) = Certificate::open(tls)?.ending();
        ending
            .iter()
            .for_each(|fault| output::note(&fault.to_string()));
    }
    for (_, share) in share_file::stored(&config.keystores) {
        if SharedKeys::load(&config)?
            .bakers(&share.key(), &config.signer.bakers)
            .is_empty()
        {
            return Err(ExitError::new(Exit::Config, keys::no_bakers(&share.key())));
        }
    }
    if let Some(path) = &config.audit_file {
        AuditFile::check(path)?;
    }

    Ok(())
}

/// Rejects the example URL from the manual. Other placeholders only cause a warning, because version 0.6.0 accepted
/// them and scripts may validate a template before filling it in.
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
