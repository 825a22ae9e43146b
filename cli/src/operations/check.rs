//! The checks behind `quorate check`. `quorate connect` ends with those for the baker host.
//!
//! `local_node`, `devices` and `cluster` check a node. `baker` drives the checks for a baker host.

mod attribution;
mod authorization;
pub(crate) mod baker;
mod baker_process;
mod baker_settings;
mod cluster;
pub(crate) mod connected;
pub(crate) mod devices;
pub(crate) mod finding;
mod following;
mod generated_files;
pub(crate) mod host;
pub(crate) mod load_balancer;
mod local_node;
mod needed_keys;
mod other_bakers;
pub(crate) mod outage;
mod permissions;
pub(crate) mod ports;
mod readiness;
mod remote_cluster;
mod replaced_signer;
pub(crate) mod report;
pub(crate) mod restart;
pub(crate) mod signers;
mod wallets;

use std::path::Path;

use self::host::Host;
use self::report::Report;
use crate::Result;
use crate::baker_host::inventory::HostInventory;
use crate::local::dns;
use crate::local::machine::Machine;
use crate::local::runtime;

/// Checks everything on this host, or only the signer at `url`.
///
/// Returns one report for each load balancer, and at least one. The first also covers the local
/// node.
pub(crate) fn run(file: &Path, url: Option<&str>) -> Result<Vec<Report>> {
    dns::resolve_each_name_once();
    let machine = Machine {
        config_file: file.to_owned(),
    };
    let host = Host::inspect(&machine);

    let mut report = Report::default();
    report.extend(host.unreadable.iter().cloned());
    for error in &host.unrecognized {
        report.note(format!("Not checked: the load balancer, because {error}."));
    }

    // A host without any of our files may still have a load balancer that was set up manually.
    if url.is_some() || !(host.expects_node || host.is_baker_host()) {
        let inventory = HostInventory::collect(host.connections);
        runtime()?.block_on(baker::check_url(&mut report, &machine, &inventory, url))?;
        return Ok(vec![report]);
    }

    if host.expects_node {
        Machine::run_hardened(file, async |machine| check_node(&mut report, machine).await)?;
    }
    if host.connections.is_empty() {
        return Ok(vec![report]);
    }

    let inventory = HostInventory::collect(host.connections);
    let runtime = runtime()?;
    let mut reports = Vec::new();
    for connection in &inventory.connections {
        // Unlike `connect`, this command has no wallet argument to pass on.
        runtime.block_on(baker::check(
            &mut report,
            &machine,
            &inventory,
            connection,
            None,
        ));
        reports.push(std::mem::take(&mut report));
    }
    Ok(reports)
}

async fn check_node(report: &mut Report, machine: &Machine) -> Result<()> {
    devices::check(report, machine);
    match local_node::check(report, machine).await {
        Some(status) => cluster::check(report, machine, &status).await,
        None => Ok(()),
    }
}
