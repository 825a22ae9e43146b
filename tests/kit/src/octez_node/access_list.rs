//! The RPC access list that an octez-node applies on non-loopback addresses.

/// The part of octez's default list that is relevant to Quorate. The Python mock reads it too.
pub const DEFAULT_ACCESS_LIST: &str = include_str!("../../../octez/access-list.txt");

/// Returns whether `list` contains a rule that allows `GET path`.
pub(super) fn allows(list: &str, path: &str) -> bool {
    list.split("GET ")
        .skip(1)
        .filter_map(|rest| rest.split(['"', '\n']).next())
        .any(|rule| rule_matches(rule, path))
}

/// In a rule, `*` matches one path segment, and a trailing `**` matches any number of them.
fn rule_matches(rule: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    for pattern in rule.trim_end_matches("/**").split('/') {
        let Some(segment) = segments.next() else {
            return false;
        };
        if pattern != "*" && pattern != segment {
            return false;
        }
    }

    rule.ends_with("/**") || segments.count() == 0
}
