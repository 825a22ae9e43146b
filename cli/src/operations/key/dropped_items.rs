//! Warns when replacing one of a policy's lists drops items that the operator may have meant to
//! keep.

use std::fmt::Display;

use rules::command::Edit;
use rules::state::{Chains, Policy};

use crate::ui::output;

pub(super) fn warn(current: &Policy, edit: &Edit) {
    let edited = edit.clone().applied_to(current.clone());
    let options = [
        dropped_chains(&current.chains, &edited.chains),
        dropped("--kind", &current.kinds, &edited.kinds),
        dropped("--operation", &current.operations, &edited.operations),
        dropped("--ballot", &current.ballots, &edited.ballots),
        dropped(
            "--authorized-key",
            &current.authorized_keys,
            &edited.authorized_keys,
        ),
    ]
    .concat();

    if !options.is_empty() {
        output::danger(&format!(
            "this command removes `{}`, because it replaces entire lists. To keep these items, \
             repeat them in the command, or use the `--add-*` options of `quorate key edit`",
            options.join(" ")
        ));
    }
}

fn dropped_chains(old: &Chains, new: &Chains) -> Vec<String> {
    let Chains::Listed(old) = old else {
        return Vec::new();
    };
    old.iter()
        .filter(|(chain, _)| new.first_level(**chain).is_none())
        .map(|(chain, level)| format!("--chain {chain}={level}"))
        .collect()
}

/// Formats each item that is only in the old list as the option that would keep it.
fn dropped<T: Display + PartialEq>(
    option: &str,
    old: impl IntoIterator<Item = T>,
    new: impl IntoIterator<Item = T>,
) -> Vec<String> {
    let new: Vec<T> = new.into_iter().collect();
    old.into_iter()
        .filter(|item| !new.contains(item))
        .map(|item| format!("{option} {item}"))
        .collect()
}
