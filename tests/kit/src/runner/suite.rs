//! Divides the tests between `make test`, `make test-rest` and `make test-all`.
//!
//! A test names its suite where it is defined, as in `#[ignore = "in test-rest; needs nginx"]`.
//! One that names none is in `make test`.

/// Which tests to run.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub(crate) enum Suite {
    /// Those of `make test`
    Quick,
    /// Those of `make test-rest`
    Rest,
    /// Both, the mutants, and the tests against every earlier release
    All,
}

impl Suite {
    pub(crate) fn has(self, class: Class) -> bool {
        self == Self::All || self == class.suite
    }
}

/// What a test's `#[ignore]` attribute says about it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Class {
    pub(crate) suite: Suite,
    /// Whether it declares that it needs root or additional software.
    pub(crate) has_needs: bool,
}

impl Class {
    /// The class of a test without the attribute.
    pub(crate) const PLAIN: Self = Self {
        suite: Suite::Quick,
        has_needs: false,
    };

    pub(crate) fn parse(reason: &str) -> Result<Self, String> {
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
            ("in test-all; needs earlier releases", [false, false, true]),
        ] {
            let class = Class::parse(reason).unwrap();
            let suites = [Suite::Quick, Suite::Rest, Suite::All];
            assert_eq!(suites.map(|suite| suite.has(class)), expected, "{reason}");
        }
    }

    #[test]
    fn a_test_cannot_be_ignored_for_any_other_reason() {
        for reason in ["", "flaky", "in test-rest, needs root"] {
            assert!(Class::parse(reason).is_err(), "{reason}");
        }
    }
}
