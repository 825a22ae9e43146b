//! Extracts the recommended actions from errors and from the output of `quorate check`.
//!
//! A finding's code is used where it determines the action. The rest has to match on wording:
//! refused commands all exit with code 1, and the `rival` code has several different fixes.

use serde_json::Value;

use super::machine::machines_named_in;
use super::view::{list, text};

/// A recommended action, ordered from the mildest to the most drastic.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Advice {
    Start,
    StopOldSigner,
    UpdateBalancer,
    SendKey,
    Enable,
    AddKey,
    Setup,
    Recover,
    SetupBackup,
    /// Run `invite` on the given machine, or on any working node.
    Invite(Option<u8>),
    /// Connect the baker to the cluster of the given machine.
    UseCluster(u8),
    SwitchOff(u8),
    Forget,
    Erase,
}

/// The first match wins, so each phrase must come before any that is a prefix of it.
const PHRASES: &[(&str, Advice)] = &[
    ("quorate node", Advice::Start),
    ("haproxy.cfg", Advice::UpdateBalancer),
    ("quorate connect 10.", Advice::UpdateBalancer),
    ("quorate key send", Advice::SendKey),
    ("quorate key split", Advice::SendKey),
    ("quorate key enable", Advice::Enable),
    ("quorate key add", Advice::AddKey),
    ("quorate key enroll", Advice::AddKey),
    ("quorate setup --backup", Advice::SetupBackup),
    ("quorate recover --backup", Advice::SetupBackup),
    ("\"Two nodes are lost\"", Advice::SetupBackup),
    ("\"Recover from quorum loss\"", Advice::SetupBackup),
    ("quorate recover", Advice::Recover),
    ("Stop it permanently", Advice::StopOldSigner),
    ("quorate setup", Advice::Setup),
    ("quorate invite", Advice::Invite(None)),
    ("quorate cluster forget", Advice::Forget),
];

const SWITCH_OFF_PHRASES: [&str; 3] =
    ["switch it off", "switch that one off", "shut this one down"];

/// Returns the advice of `quorate check`. A check that can't finish only prints an error.
pub(super) fn advice_in_check(output: &str) -> Vec<Advice> {
    let json = output
        .lines()
        .find_map(|line| serde_json::from_str(line).ok().filter(Value::is_object));
    let Some(json) = json else {
        return advice_in(output);
    };

    list(&json, "/reports")
        .iter()
        .flat_map(|report| list(report, "/findings"))
        .flat_map(advice_in_finding)
        .collect()
}

/// Commands come from the finding's fix rather than its code, because that fix is under test.
fn advice_in_finding(finding: &Value) -> Vec<Advice> {
    let mut parts = vec![text(finding, "/what"), text(finding, "/next")];
    parts.extend(list(finding, "/commands").iter().filter_map(Value::as_str));
    let advice = advice_in(&parts.join(" "));

    match text(finding, "/code") {
        // `not_signed` quotes the reply to a past request, whose advice may be outdated. The command
        // for `no_alert` starts with `quorate setup`, but only adds a monitoring URL. The lab's
        // key is open on purpose.
        "not_signed" | "no_alert" | "open_key" => Vec::new(),
        "old_signer" => vec![Advice::StopOldSigner],
        "removed" if list(finding, "/commands") == ["quorate erase"] => vec![Advice::Erase],
        // An old node that isn't running has the same code, but comes with a command to forget it.
        "old_node" if list(finding, "/commands").is_empty() => {
            let machine = machines_named_in(text(finding, "/what")).next();
            machine.map(Advice::SwitchOff).into_iter().collect()
        }
        // On a single node, `setup` prints the same join command as `invite`.
        "one_node" if advice == [Advice::Setup] => vec![Advice::Invite(None)],
        _ => advice,
    }
}

/// Returns the advice in `text`, in order of appearance.
pub(super) fn advice_in(text: &str) -> Vec<Advice> {
    let mut all = Vec::new();
    for part in text.split("\n\n") {
        let part = part.split_whitespace().collect::<Vec<_>>().join(" ");
        for (index, separator) in part.match_indices([' ', '`', '/']) {
            let (before, rest) = part.split_at(index.saturating_add(separator.len()));
            all.extend(advice_at(before, rest));
        }
    }
    all
}

/// Returns the advice that `rest` starts with. "It", "there" and "that cluster" mean the last
/// address in `before`.
fn advice_at(before: &str, rest: &str) -> Option<Advice> {
    let machine = machines_named_in(before).last();
    if SWITCH_OFF_PHRASES
        .iter()
        .any(|phrase| rest.starts_with(phrase))
    {
        return machine.map(Advice::SwitchOff);
    }
    if rest.starts_with("quorate invite` there") {
        return Some(Advice::Invite(machine));
    }
    if rest.starts_with("your baker must use that cluster") {
        return machine.map(Advice::UseCluster);
    }

    PHRASES
        .iter()
        .find(|(phrase, _)| rest.starts_with(phrase))
        .map(|(_, advice)| *advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_read_from_json_findings_after_a_progress_line() {
        let json = serde_json::json!({ "reports": [{ "findings": [
            { "code": "old_signer" },
            { "code": "rival", "what": "10.0.0.2 has the key", "next": "Then switch it off." },
            { "code": "not_signed", "what": "Run `quorate key enable`" },
            { "code": "no_alert", "commands": ["quorate setup --heartbeat-url URL"] },
            { "code": "one_node", "next": "Run:", "commands": ["quorate setup"] },
            { "code": "no_key", "next": "Run:", "commands": ["quorate setup"] },
        ]}]});

        assert_eq!(
            advice_in_check(&format!("Checking this node...\n{json}\n")),
            [
                Advice::StopOldSigner,
                Advice::SwitchOff(2),
                Advice::Invite(None),
                Advice::Setup
            ]
        );
        assert_eq!(advice_in_check("Run:\n  quorate node"), [Advice::Start]);
    }

    #[test]
    fn running_old_node_is_recognized_by_its_code() {
        let running = serde_json::json!({ "code": "old_node", "what": "10.0.0.3:7101" });
        let absent = serde_json::json!({
            "code": "old_node",
            "what": "10.0.0.3:7101",
            "commands": ["quorate cluster forget 10.0.0.3:7101"],
        });

        assert_eq!(advice_in_finding(&running), [Advice::SwitchOff(3)]);
        assert_eq!(advice_in_finding(&absent), [Advice::Forget]);
    }

    #[test]
    fn advice_is_found_in_the_order_of_the_text() {
        let text =
            "A Quorate node runs. Run `quorate\n  invite`, or `quorate setup --backup FILE`.";
        assert_eq!(advice_in(text), [Advice::Invite(None), Advice::SetupBackup]);

        let text =
            "10.0.0.2 signs. Run `quorate invite` there, or switch it off.\n\nThen switch it off.";
        assert_eq!(
            advice_in(text),
            [Advice::Invite(Some(2)), Advice::SwitchOff(2)]
        );
    }
}
