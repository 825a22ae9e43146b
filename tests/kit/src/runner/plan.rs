//! Divides the tests between `make test`, `make test-rest` and `make test-all`, and describes their
//! load for the scheduler. Each entry in a list is a prefix of test names.

use std::time::Duration;

/// The timeout for each test: twice what the search for mutants takes on a busy machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(1800);

/// The test that writes the report of the fault tests.
pub(crate) const REPORT: &str = "chaos-report";

/// The tests in a separate build, which `make test` doesn't compile.
const MUTANTS: &str = "mutants::";

/// Tests that need software which `make test` doesn't install.
const UNCOMMON_SOFTWARE: &[&str] = &[
    // Earlier builds
    "e2e::cluster::lost_history::an_older_follower",
    "e2e::cluster::returning_nodes::an_old_node_of_an_earlier_version",
    "e2e::compatibility::downgrade::",
    "e2e::compatibility::safety_stops::",
    "e2e::compatibility::upgrade::",
    // Other tokens than SoftHSM
    "tokens::a_tpm_",
    "tokens::chip::",
    "tokens::kryoptic_",
    "tokens::nss_",
    // systemd
    "e2e::manual::keys_page::",
    "e2e::deploy::late_start::",
    "e2e::manual::moving_in::",
    "e2e::deploy::systemd::systemd_accepts",
    // Prometheus
    "e2e::status::alerts::",
    "e2e::deploy::containers::",
    "e2e::status::outages::each_outage",
    // Chromium
    "e2e::status::page::",
    "e2e::status::witness::a_finding_disables",
    "e2e::status::witness::today::every_node_shows",
    // nginx, dnsmasq and Network UPS Tools
    "e2e::deploy::load_balancers::haproxy_finds_nodes",
    "e2e::deploy::load_balancers::nginx_",
    "e2e::cluster::power::",
];

/// Tests that only `make test-all` runs. They need a release other than the newest one and the
/// oldest that supports a rolling upgrade, or they run none of the current code.
const OTHER_RELEASES: &[&str] = &[
    "e2e::cluster::returning_nodes::an_old_node_of_an_earlier_version_stops",
    "e2e::compatibility::downgrade::downgrade_after_a_crash",
    "e2e::compatibility::downgrade::each_version_detects",
    "e2e::compatibility::downgrade::peers_advise",
    "e2e::compatibility::downgrade::rolling_downgrade_to_0_7_0",
    "e2e::compatibility::invocations::release_passes::",
    "e2e::compatibility::upgrade::a_second_baker_added_on_a_0_7_0",
    "e2e::compatibility::upgrade::an_upgrade_from_0_",
    "e2e::compatibility::upgrade::one_voter_of_0_6_0",
    "e2e::compatibility::upgrade::the_auto_mode_waits",
    "e2e::compatibility::upgrade::the_status_explains",
    "e2e::compatibility::whole_key::",
    "scenarios::operator::version 0.6.0",
];

/// Slow tests that repeat a check with more seeds, faults or situations. `make test` keeps a sample
/// of each group.
const VARIATIONS: &[&str] = &[
    MUTANTS,
    REPORT,
    // More schedules and fault scenarios
    "scenarios::",
    "simulation::",
    // A fault at every possible step
    "e2e::cluster::replace_nodes::a_replacement_survives",
    "kill_store::interrupted::",
    "store::wal_matrix::damage_to_any_file",
    "store::wal_matrix::the_damage_matrix_holds_for_uncommitted",
    "store_power::guard::",
    "store_power::interrupted::",
    "store_power::rotation::",
    // Every release and token, and the regeneration of test vectors
    "e2e::api::taquito::taquito_makes",
    "e2e::compatibility::earlier_data::the_data_of_every_later",
    "e2e::compatibility::invocations::current_build_passes::",
    "tokens::tokens_with_the_habits",
    // More ways to set up, change and recover a cluster
    "e2e::cluster::damage::the_daily_check",
    "e2e::cluster::dev_command::",
    "e2e::cluster::replace_nodes::a_cluster_of_one_node_grows",
    "e2e::cluster::setup::",
    // More keystore faults and key operations
    "e2e::keys::devices::",
    "e2e::keys::hsm_crashes::one_signature_is_released_with_tokens_and",
    "e2e::keys::hsm_faults::",
    "e2e::keys::hsm_outages::",
    "e2e::keys::key_ceremonies::",
    "e2e::keys::shared_key::",
    "e2e::keys::two_bakers::no_attestation_is_lost",
    // More situations on the chain
    "e2e::status::witness::",
];

/// The samples of [`VARIATIONS`] that `make test` runs.
const SAMPLES: &[&str] = &[
    "scenarios::operator::a reinstalled",
    "scenarios::run::power cut of all",
    "scenarios::sim::--seed 1 ",
    "scenarios::sim::--theme shares --seed 1 ",
    "simulation::every_theme",
    "e2e::compatibility::invocations::current_build_passes::the_script_for_5d0fd31",
    "e2e::cluster::dev_command::a_port_in_use",
    "e2e::cluster::dev_command::nodes_end_with",
    "e2e::cluster::setup::connect::",
    "e2e::cluster::setup::drill::a_drill_passes",
    "e2e::cluster::setup::input::",
    "e2e::cluster::setup::preflight::every_entry_point",
    "e2e::cluster::setup::second_cluster::a_cluster_is_recovered_only_once",
    "e2e::cluster::setup::threats::",
    "e2e::cluster::setup::three_commands",
    "e2e::keys::devices::devices_that_refuse_repeats",
    "e2e::keys::devices::the_spare_signs",
    "e2e::keys::hsm_faults::an_invalid_signature",
    "e2e::keys::hsm_faults::no_request_is_lost",
    "e2e::keys::shared_key::requests::a_second_baker",
    "e2e::keys::shared_key::three_nodes_without",
    "e2e::status::witness::a_forged_head",
    "e2e::status::witness::a_recovered_cluster",
    "e2e::status::witness::runs::a_second_signer_is_found",
    "e2e::status::witness::today::a_heartbeat_that_fails",
];

/// These keep a core busy, unless they are also in [`IDLES`].
const COMPUTES: &[&str] = &[MUTANTS, "scenarios::", "simulation::", "examples"];

/// These spend most of their time waiting for a timeout.
const IDLES: &[&str] = &[
    "e2e::cluster::setup::",
    "scenarios::operator::",
    "softhsm::pin::",
];

/// The slowest tests start first, so that none of them runs alone at the end.
const LONG: &[&str] = &[
    MUTANTS,
    "scenarios::operator::",
    "scenarios::run::flipped bits",
    "scenarios::run::kill -9",
    "scenarios::run::planned",
    "scenarios::run::power cut of",
    "examples",
    "kill_store::",
    "e2e::compatibility::",
    "e2e::keys::hsm_outages::every_key",
    "e2e::cluster::replace_nodes::a_replacement_survives",
    "e2e::cluster::setup::no_quorum::",
    "e2e::status::witness::runs::",
    "softhsm::pin::a_pin_",
    "store::wal_matrix::",
    "store_power::rotation::",
];

/// Which tests to run.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub(crate) enum Suite {
    /// Those of `make test`
    Quick,
    /// Those of `make test-rest`
    Rest,
    /// Both, and the tests against every earlier release
    All,
}

/// What a test does most of the time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Load {
    Idles,
    /// It alternates between computing and waiting.
    Waits,
    Computes,
    /// It reads the results of all others.
    Last,
}

impl Suite {
    pub(crate) fn has(self, name: &str) -> bool {
        if matches_any(OTHER_RELEASES, name) {
            return self == Self::All;
        }

        let is_quick = matches_any(SAMPLES, name)
            || !(matches_any(VARIATIONS, name) || matches_any(UNCOMMON_SOFTWARE, name));
        match self {
            Self::Quick => is_quick,
            Self::Rest => !is_quick,
            Self::All => true,
        }
    }
}

pub(crate) fn load(name: &str) -> Load {
    match name {
        REPORT => Load::Last,
        _ if matches_any(IDLES, name) => Load::Idles,
        _ if matches_any(COMPUTES, name) => Load::Computes,
        _ => Load::Waits,
    }
}

pub(crate) fn is_long(name: &str) -> bool {
    matches_any(LONG, name)
}

fn matches_any(list: &[&str], name: &str) -> bool {
    list.iter().any(|prefix| name.starts_with(prefix))
}

/// Checks that every prefix still matches a test, so that a rename can't silently reclassify one.
pub(crate) fn check<'a>(names: impl Iterator<Item = &'a str> + Clone) -> Result<(), String> {
    let prefixes = [
        UNCOMMON_SOFTWARE,
        OTHER_RELEASES,
        VARIATIONS,
        SAMPLES,
        COMPUTES,
        IDLES,
        LONG,
    ]
    .concat();

    for prefix in prefixes {
        // The mutants aren't always built.
        if prefix != MUTANTS && !names.clone().any(|name| name.starts_with(prefix)) {
            return Err(format!(
                "no test begins with {prefix:?}; update {}",
                file!()
            ));
        }
    }
    Ok(())
}
