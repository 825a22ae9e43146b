//! Hints that help the scheduler to keep the cores busy. Each entry in a list is a prefix of test
//! names. A missing hint costs time, but never changes which tests run.

use std::time::Duration;

/// The timeout for each test: twice what the search for mutants takes on a busy machine.
pub(crate) const LIMIT: Duration = Duration::from_mins(30);

/// The test that writes the report of the fault tests.
pub(crate) const REPORT: &str = "chaos-report";

/// The tests in a separate build, which most runs leave out.
const MUTANTS: &str = "mutants::";

const BURST: &str = "e2e::deploy::load_balancers::haproxy_queues_a_burst";

/// These keep a core busy, unless they are also in [`IDLES`].
const COMPUTES: &[&str] = &[MUTANTS, BURST, "scenarios::", "simulation::", "examples"];

/// These run real nodes whose requests or HSM logins time out without enough CPU time.
const NEEDS_CPU: &[&str] = &[
    BURST,
    "scenarios::run::",
    "e2e::cluster::setup::copyable_key",
];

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
    "e2e::keys::hsm::outages::every_key",
    "e2e::cluster::replace_nodes::a_replacement_survives",
    "e2e::cluster::setup::no_quorum::",
    "e2e::status::chain_monitor::restarts::",
    "e2e::status::chain_monitor::runs::",
    "softhsm::pin::a_pin_",
    "store::wal_matrix::",
    "store_power::rotation::",
];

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

pub(crate) fn needs_cpu(name: &str) -> bool {
    matches_any(NEEDS_CPU, name)
}

fn matches_any(list: &[&str], name: &str) -> bool {
    list.iter().any(|prefix| name.starts_with(prefix))
}

/// Checks that every prefix still matches a test, so that a rename can't silently drop a hint.
pub(crate) fn check<'a>(names: impl Iterator<Item = &'a str> + Clone) -> Result<(), String> {
    let prefixes = [COMPUTES, NEEDS_CPU, IDLES, LONG].concat();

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
