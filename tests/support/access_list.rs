//! What an octez-node allows on an address that is not of its loopback interface.

/// The part of octez's default list that Quorate and the stand-ins come near.
pub(crate) const DEFAULT: &str = include_str!("../octez/access-list.txt");

/// Returns whether a text has a rule for `GET path`. In a rule, `*` is one part of the path, and `**` the rest.
pub(crate) fn allows(list: &str, path: &str) -> bool {
    let mut rules = list.split("GET ").skip(1).filter_map(|rest| rest.split(['"', '\n']).next());
    rules.any(|rule| {
        let (start, rule) = (rule.strip_suffix("/**"), rule.trim_end_matches("/**"));
        let (parts, wanted) = (path.split('/'), rule.split('/'));
        let has_length = parts.clone().count() == wanted.clone().count();
        (has_length || start.is_some() && parts.clone().count() > wanted.clone().count())
            && wanted.zip(parts).all(|(wanted, part)| wanted == "*" || wanted == part)
    })
}
