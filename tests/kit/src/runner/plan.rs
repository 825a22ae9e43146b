//! Says which tests `make test` leaves to `make test-all`, and which tests keep a core busy. Each
//! entry of a list is the beginning of a test's name.

use std::time::Duration;

/// After this time, a test is ended. It is several times what the longest one takes on a busy
/// machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(900);

/// The options of `quorate-chaos sim`, for one test each.
pub(crate) const SCHEDULES: [&str; 10] = [
    "--seed 1 --count 40",
    "--seed 41 --count 40",
    "--seed 81 --count 40",
    "--seed 121 --count 40",
    "--seed 161 --count 40",
    "--theme shares --count 20",
    "--theme devices --count 8",
    "--theme bakers --count 20",
    "--theme traitor --count 60",
    "--theme rivals --seed 19 --count 14",
];

/// A fixed seed, so each run has the same faults. `make chaos-long` uses new seeds.
pub(crate) const SCENARIO_SEED: &str = "11";

/// The name and the steps of each run of `quorate-chaos operator`. `make chaos-operator` plays random steps.
pub(crate) const OPERATORS: [(&str, &str); 7] = [
    (
        "an old signer bridges the outage, and is still running during the recovery",
        "1 script 1,2,3; 2 wait 1; 3 reinstall 1,2,3; 4 old-signer 1; 5 setup-backup 1 @2",
    ),
    (
        "both machines with devices are lost, and return",
        "0 devices 3; 1 script 1,2,3; 2 wait 1; 3 off 1,2; 4 setup 3; 5 wait 1",
    ),
    (
        "a restored node meets the cluster that has recovered it",
        "1 script 1; 2 wait 1; 3 off 1; 4 setup-backup 2 @2; 5 wait 1; 6 restore 1 @1",
    ),
    ("a reinstalled node runs the script again", "1 script 1,2,3; 2 wait 1; 3 reinstall 1; 4 script 1"),
    (
        "the first node is restored to the time when it was alone",
        "1 script 1; 2 wait 1; 3 invite 1,2,3; 4 restore 1 @2; 5 invite 3,4",
    ),
    (
        "the lost cluster of a shared key returns",
        "1 split 1,2,3; 2 wait 1; 3 off 1,2,3; 4 setup-backup 4,5,6 @2; 5 wait 1",
    ),
    (
        "version 0.6.0 is upgraded, lost and restored",
        "1 earlier 1,2,3; 2 script 1,2,3; 3 wait 1; 4 upgrade 1,2; 5 off 1,2,3; 6 setup-backup 4 @3; 7 restore 1,2 @3",
    ),
];

/// The test that writes the report of the fault tests.
pub(crate) const REPORT: &str = "chaos-report";

/// The tests that need a rare program, or repeat a proof many times.
const REST: &[&str] = &[
    "chaos-",
    // Earlier builds
    "e2e::cluster::returning_nodes::an_old_node_of_an_earlier_version",
    "e2e::compatibility::invocations::release_passes::",
    "e2e::compatibility::upgrade::",
    "e2e::compatibility::whole_key::",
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

/// The exceptions: the fault tests of `make test`.
const QUICK: &[&str] =
    &["chaos-operator::a re", "chaos-run::power cut of", "chaos-sim::--seed 1 ", "chaos-sim::--theme shares"];

/// These keep a core busy.
const COMPUTES: &[&str] = &["chaos-", "simulation::", "examples"];

/// The exceptions: these mostly wait.
const WAITS: &[&str] = &["chaos-operator::"];

/// These take a minute or more, alone or together. They start first, so that none runs alone at the end.
const LONG: &[&str] = &[
    "chaos-mutants::",
    "chaos-operator::",
    "chaos-run::flipped bits",
    "chaos-run::kill -9",
    "chaos-run::planned",
    "chaos-run::power cut of",
    "kill_store::interrupted::",
    "e2e::compatibility::earlier_data::",
    "e2e::keys::hsm_outages::every_key",
    "e2e::cluster::replace_nodes::a_replacement_survives",
    "e2e::cluster::setup::drill::",
    "e2e::cluster::setup::no_quorum::",
    "e2e::cluster::setup::later::the_last_machine",
    "e2e::compatibility::upgrade::",
    "e2e::status::witness::runs::",
    "softhsm::pin::a_pin_with_unclear_errors",
];

/// Which tests to run.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub(crate) enum Suite {
    /// Those of `make test`
    Quick,
    /// The others
    Rest,
    /// Both
    All,
}

/// What a test does most of the time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Load {
    Waits,
    Computes,
    /// It reads the results of all others.
    Last,
}

impl Suite {
    pub(crate) fn has(self, name: &str) -> bool {
        let is_quick = lists(QUICK, name) || !lists(REST, name);
        self == Self::All || is_quick == (self == Self::Quick)
    }
}

pub(crate) fn load(name: &str) -> Load {
    match name {
        REPORT => Load::Last,
        _ if lists(COMPUTES, name) && !lists(WAITS, name) => Load::Computes,
        _ => Load::Waits,
    }
}

pub(crate) fn is_long(name: &str) -> bool {
    lists(LONG, name)
}

fn lists(list: &[&str], name: &str) -> bool {
    list.iter().any(|start| name.starts_with(start))
}

/// Checks that each entry fits one of these tests, so that a new name moves no test to another list.
pub(crate) fn check<'a>(names: impl Iterator<Item = &'a str> + Clone) -> Result<(), String> {
    let is_old = |start: &&&str| !names.clone().any(|name| name.starts_with(**start));
    match [REST, QUICK, COMPUTES, WAITS, LONG].into_iter().flatten().find(is_old) {
        Some(start) => Err(format!("no test begins with {start:?}; update {}", file!())),
        None => Ok(()),
    }
}
