//! The RPC access list that an octez-node applies on non-loopback addresses.

/// The part of octez's default list that is relevant to Quorate. The Python mock reads it too.
pub const DEFAULT_ACCESS_LIST: &str = include_str!("../../../octez/access-list.txt");

/// Returns whether a text has a rule for `GET path`. In a rule, `*` is one part of the path, and `**` the rest.
pub(super) fn allows(list: &str, path: &str) -> bool {
    let mut rules = list
        .split("GET ")
        .skip(1)
        .filter_map(|rest| rest.split(['"', '\n']).next());
    rules.any(|rule| {
        let (start, rule) = (rule.strip_suffix("/**"), rule.trim_end_matches("/**"));
        let (parts, wanted) = (path.split('/'), rule.split('/'));
        let has_length = parts.clone().count() == wanted.clone().count();
        (has_length || start.is_some() && parts.clone().count() > wanted.clone().count())
            && wanted
                .zip(parts)
                .all(|(wanted, part)| wanted == "*" || wanted == part)
    })
}
