//! The templates from which this version and every release have generated HAProxy's files.
//!
//! A file that matches one of them contains nothing of the operator's, so it is safe to replace.

use node::ops::load_balancers;

pub(super) struct Templates {
    pub(super) config: &'static str,
    pub(super) unit: &'static str,
}

pub(super) const CURRENT: Templates = Templates {
    config: load_balancers::HAPROXY,
    unit: include_str!("../../../deploy/haproxy.service"),
};

macro_rules! release {
    ($version:literal) => {
        (
            $version,
            Templates {
                config: include_str!(concat!("released/haproxy-", $version, ".cfg")),
                unit: include_str!(concat!("released/haproxy-", $version, ".service")),
            },
        )
    };
}

/// Every version since `quorate connect` was introduced. These files must never change.
const RELEASED: &[(&str, Templates)] = &[
    release!("0.7.0"),
    release!("0.8.0"),
    release!("0.9.0"),
    release!("0.10.0"),
    release!("0.11.0"),
    release!("0.12.0"),
];

pub(super) fn all() -> impl Iterator<Item = &'static Templates> {
    let released = RELEASED.iter().map(|(_version, templates)| templates);
    released.chain([&CURRENT])
}

/// Returns a generated file without its first line, which is a comment that differs by version.
pub(super) fn without_title(text: &str) -> &str {
    match text.split_once('\n') {
        Some((title, rest)) if title.starts_with('#') => rest,
        Some(_) | None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_templates_of_the_latest_release_are_recorded() {
        let (latest, _) = RELEASED.last().unwrap();
        assert_eq!(
            *latest,
            env!("CARGO_PKG_VERSION"),
            "copy deploy/haproxy.* to cli/src/baker_host/released, and add them to RELEASED"
        );
    }
}
