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
        Templates {
            config: include_str!(concat!("released/haproxy-", $version, ".cfg")),
            unit: include_str!(concat!("released/haproxy-", $version, ".service")),
        }
    };
}

/// The templates of every release that changed them. These files must never change.
const RELEASED: &[Templates] = &[
    release!("0.7.0"),
    release!("0.8.0"),
    release!("0.9.0"),
    release!("0.10.0"),
];

pub(super) fn all() -> impl Iterator<Item = &'static Templates> {
    RELEASED.iter().chain([&CURRENT])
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
    fn the_current_templates_are_recorded() {
        let latest = RELEASED.last().unwrap();
        assert!(
            (latest.config, latest.unit) == (CURRENT.config, CURRENT.unit),
            "copy deploy/haproxy.* to cli/src/baker_host/released under the next version's number, \
             and add them to RELEASED"
        );
    }
}
