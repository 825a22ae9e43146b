//! Divides the tests between `make test`, `make test-rest` and `make test-all`.
//!
//! A test names its suite where it is defined, as in `#[ignore = "in test-rest; needs nginx"]`.
//! An end-to-end test that names none is in `make test-rest` unless it is in [`QUICK_END_TO_END`].
//! Any other test that names none is in `make test`.

/// The beginning of the name of every end-to-end test.
const END_TO_END: &str = "e2e::";

/// The end-to-end tests of `make test`, as prefixes of their names: the guarantees, and one test each
/// for HAProxy, SoftHSM, Taquito, a threshold key and old data. A new feature doesn't belong here.
const QUICK_END_TO_END: [&str; 6] = [
    "e2e::guarantees::",
    "e2e::deploy::load_balancers::haproxy_loses_no_request",
    "e2e::keys::hsm::crashes::one_signature_is_released_wherever_the_leader_dies_r31",
    "e2e::api::taquito::taquito_signs_and_verifies_with_the_cluster",
    "e2e::keys::threshold::three_nodes_without_the_keys_sign_for_a_tz4_baker",
    "e2e::compatibility::earlier_data::the_data_of_the_oldest_release_remains_usable_r34",
];

/// Which tests to run.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub(crate) enum Suite {
    /// Those of `make test`
    Quick,
    /// Those of `make test-rest`
    Rest,
    /// Both, and those that CI has no time for
    All,
}

impl Suite {
    pub(crate) fn has(self, class: Class) -> bool {
        self == Self::All || self == class.suite
    }
}

/// Checks that `make test` still has each of its end-to-end tests, so that a rename or an attribute
/// can't silently drop one.
pub(crate) fn check<'a>(tests: impl Iterator<Item = (&'a str, Class)>) -> Result<(), String> {
    let quick: Vec<_> = tests
        .filter(|(_, class)| Suite::Quick.has(*class))
        .collect();

    for prefix in QUICK_END_TO_END {
        if !quick.iter().any(|(name, _)| name.starts_with(prefix)) {
            return Err(format!(
                "no test of `make test` begins with {prefix:?}; update {}",
                file!()
            ));
        }
    }
    Ok(())
}

/// Where a test runs, and what its `#[ignore]` attribute declares.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Class {
    pub(crate) suite: Suite,
    /// Whether it declares that it needs root or additional software.
    pub(crate) has_needs: bool,
}

impl Class {
    /// The class of a unit test without the attribute.
    pub(crate) const PLAIN: Self = Self {
        suite: Suite::Quick,
        has_needs: false,
    };

    /// Classifies a test by its name and, if it has the attribute, the reason in it.
    pub(crate) fn of(name: &str, ignore_reason: Option<&str>) -> Result<Self, String> {
        let mut class = ignore_reason.map_or(Ok(Self::PLAIN), Self::parse)?;

        let opts_in = QUICK_END_TO_END
            .iter()
            .any(|prefix| name.starts_with(prefix));
        if class.suite == Suite::Quick && name.starts_with(END_TO_END) && !opts_in {
            class.suite = Suite::Rest;
        }
        Ok(class)
    }

    fn parse(reason: &str) -> Result<Self, String> {
        let mut class = Self::PLAIN;
        for part in reason.split("; ") {
            match part {
                "in test-rest" => class.suite = Suite::Rest,
                "in test-all" => class.suite = Suite::All,
                _ if part.starts_with("needs ") => class.has_needs = true,
                _ => {
                    return Err(format!(
                        "unknown ignore reason {part:?}; use \"in test-rest\", \"in test-all\" or \
                         \"needs ...\", separated by \"; \""
                    ));
                }
            }
        }
        Ok(class)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ignore_reason_selects_the_suites() {
        for (reason, expected) in [
            ("needs root, FUSE", [true, false, true]),
            ("in test-rest", [false, true, true]),
            ("in test-all; needs a release", [false, false, true]),
        ] {
            let class = Class::parse(reason).unwrap();
            let suites = [Suite::Quick, Suite::Rest, Suite::All];
            assert_eq!(suites.map(|suite| suite.has(class)), expected, "{reason}");
        }
    }

    #[test]
    fn an_end_to_end_test_is_in_test_rest_unless_it_opts_in() {
        for (name, reason, expected) in [
            ("e2e::keys::new_feature", None, Suite::Rest),
            ("e2e::keys::new_feature", Some("needs root"), Suite::Rest),
            ("e2e::keys::new_feature", Some("in test-all"), Suite::All),
            ("e2e::guarantees::p1::new", None, Suite::Quick),
            (
                "e2e::guarantees::p1::new",
                Some("in test-rest"),
                Suite::Rest,
            ),
            ("node::keys::new_feature", None, Suite::Quick),
        ] {
            let class = Class::of(name, reason).unwrap();
            assert_eq!(class.suite, expected, "{name} {reason:?}");
        }
    }

    #[test]
    fn make_test_cannot_silently_lose_an_end_to_end_test() {
        let mut tests = QUICK_END_TO_END.map(|name| (name, Class::PLAIN));
        check(tests.into_iter()).unwrap();
        check(tests.into_iter().skip(1)).unwrap_err();

        tests[1].1.suite = Suite::Rest;
        check(tests.into_iter()).unwrap_err();
    }

    #[test]
    fn a_test_cannot_be_ignored_for_any_other_reason() {
        for reason in ["", "flaky", "in test-rest, needs root"] {
            assert!(Class::parse(reason).is_err(), "{reason}");
        }
    }
}
