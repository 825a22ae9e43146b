//! Plans the commands that change the enrolled keys to match a file.
//!
//! Each command states the key [generation](rules::state::EnrolledKey::generation) that it expects,
//! so that the cluster refuses it after a concurrent change.
//!
//! **Invariant:** a plan never lowers a high watermark, and never changes a key that the file does
//! not list.

use node::admin::KeyReports;
use rules::change;
use rules::command::{
    Action, ApplyOutcome, Enrollment, FORMAT, LimitedItem, OperatorCommand, Proposal, Refusal,
};
use rules::state::{KEYS_MAX, State};

use super::{DeclaredKey, describe};
use crate::migrate::collect_all_errors;

/// A command, and its description for the operator.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Step {
    /// Expects the generation that the key will have after the preceding steps.
    pub command: OperatorCommand,
    /// A title, followed by indented details.
    pub description: Vec<String>,
}

impl Step {
    pub fn enroll(enrollment: Enrollment) -> Self {
        Self {
            description: describe::enrollment(&enrollment),
            command: OperatorCommand::Enroll(Box::new(enrollment)),
        }
    }
}

/// Plans the steps that turn the current keys into the wanted ones.
pub fn plan(current: &KeyReports, wanted: &[DeclaredKey]) -> Vec<Step> {
    wanted
        .iter()
        .flat_map(|declared| steps_for_key(current, declared))
        .collect()
}

/// Returns the commands of these steps.
pub(crate) fn commands(steps: &[Step]) -> Vec<OperatorCommand> {
    steps.iter().map(|step| step.command.clone()).collect()
}

/// Rehearses the steps on a copy of the state. The cluster commits them one at a time, so a refusal
/// partway through would leave the file half applied.
pub fn check(current: &KeyReports, steps: &[Step]) -> Result<(), String> {
    let mut state = to_state(current);

    // The rules would refuse each excess key separately, without saying how many to remove.
    let enrollments = steps
        .iter()
        .filter(|step| matches!(step.command, OperatorCommand::Enroll(_)))
        .count();
    let count = state.keys.len().saturating_add(enrollments);
    if count > KEYS_MAX {
        let refusal = Refusal::TooMany {
            item: LimitedItem::Keys,
            count,
            limit: KEYS_MAX,
        };
        return Err(format!(
            "{refusal} (already enrolled: {}); remove {} keys from the file",
            state.keys.len(),
            count.saturating_sub(KEYS_MAX)
        ));
    }

    let outcomes = steps.iter().map(|step| {
        // A generation mismatch just echoes an earlier refusal for the same key.
        match apply(&mut state, &step.command) {
            Some(Refusal::Generation { .. }) | None => Ok(()),
            Some(refusal) => Err(format!("{}: {refusal}", step.command)),
        }
    });
    collect_all_errors(outcomes).map(drop)
}

/// Rebuilds enough of the replicated state to rehearse key commands.
///
/// It assumes the newest log format, which the cluster activates before any command.
pub(crate) fn to_state(current: &KeyReports) -> State {
    let enrolled = current.keys.iter().filter_map(|report| {
        let enrolled = report.enrolled.as_ref()?;
        let key = enrolled.to_key(report.public_key.clone());
        Some((report.public_key_hash, key))
    });
    State {
        keys: enrolled.collect(),
        format: FORMAT,
        ..State::default()
    }
}

/// Applies a command to a local state, and returns the refusal if there is one.
pub(super) fn apply(state: &mut State, command: &OperatorCommand) -> Option<Refusal> {
    let action = Action::Command(command.clone());
    let outcome = rules::apply(state, &Proposal { at_s: 0, action });
    if let ApplyOutcome::Refused(refusal) = outcome {
        return Some(refusal);
    }
    None
}

fn steps_for_key(current: &KeyReports, declared: &DeclaredKey) -> Vec<Step> {
    let mut enrollment = declared.enrollment.clone();
    let key = enrollment.public_key.hash();
    if declared.settings.signatures.is_none() {
        enrollment.policy.signatures = current.default_signature_mode(key);
    }

    let Some(enrolled) = current.enrolled_key(key) else {
        // Enrolling a key also enables it, so a disabled key has to stay unenrolled.
        if !declared.enabled {
            return Vec::new();
        }
        return vec![Step::enroll(enrollment)];
    };

    let commands = change::plan::commands(&enrolled, &enrollment.policy, declared.enabled);
    let steps = commands.into_iter().map(|command| {
        let mut description = vec![command.to_string()];
        if let OperatorCommand::Edit { edit, .. } = &command {
            description.extend(describe::edit(&enrolled.policy, edit));
        }
        Step {
            command,
            description,
        }
    });
    steps.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use node::admin::{KeyPolicyReport, KeyReport, WatermarkReport};
    use rules::state::{Chains, KeyRole, SignatureMode};
    use tezos::{ChainId, Curve, Kind, Level, Round, SecretKey};

    use super::*;
    use crate::keys_file;

    fn declare(key: &tezos::PublicKey, settings: &str) -> Vec<DeclaredKey> {
        let text = format!("[[key]]\npublic_key = \"{key}\"\n{settings}\n");
        keys_file::parse(&text).unwrap()
    }

    fn reports(declared: &DeclaredKey, enabled: bool, generation: u64) -> KeyReports {
        let declared = &declared.enrollment;
        let enrolled = KeyPolicyReport {
            generation,
            enabled,
            policy: declared.policy.clone(),
            watermarks: Vec::new(),
        };
        let key = KeyReport {
            public_key_hash: declared.public_key.hash(),
            public_key: declared.public_key.clone(),
            loaded: false,
            shared: None,
            bakers: None,
            active_chains: [].into(),
            delegate: None,
            enrolled: Some(enrolled),
        };
        KeyReports {
            applied: 1,
            keys: vec![key],
            ..KeyReports::default()
        }
    }

    fn random_key() -> tezos::PublicKey {
        SecretKey::generate(Curve::Ed25519)
            .unwrap()
            .public_key()
            .clone()
    }

    const MAINNET: &str = "chains = { NetXdQprcVkpaWU = 7 }";

    #[test]
    fn a_new_key_is_enrolled_with_the_declared_policy() {
        let wanted = declare(&random_key(), MAINNET);
        let steps = plan(&KeyReports::default(), &wanted);
        let [
            Step {
                command: OperatorCommand::Enroll(enrollment),
                ..
            },
        ] = steps.as_slice()
        else {
            panic!("{steps:?}")
        };
        assert_eq!(enrollment.generation, 0);
        assert_eq!(enrollment.policy.role, KeyRole::Baker);
        assert_eq!(enrollment.policy.signatures, SignatureMode::Auto);
        let levels = BTreeMap::from([(ChainId::MAINNET, Level::new(7).unwrap())]);
        assert_eq!(enrollment.policy.chains, Chains::Listed(levels));
    }

    #[test]
    fn a_key_that_matches_the_file_needs_no_step() {
        let wanted = declare(&random_key(), MAINNET);
        assert_eq!(plan(&reports(&wanted[0], true, 3), &wanted), Vec::new());
    }

    #[test]
    fn a_key_is_disabled_before_its_policy_changes() {
        let key = random_key();
        let before = declare(&key, MAINNET);
        let wanted = declare(
            &key,
            &format!("{MAINNET}\nenabled = false\nkinds = [\"block\"]"),
        );
        let steps = plan(&reports(&before[0], true, 3), &wanted);

        let [disable, edit] = steps.as_slice() else {
            panic!("{steps:?}")
        };
        std::assert_matches!(
            disable.command,
            OperatorCommand::Disable { generation: 3, .. }
        );
        std::assert_matches!(edit.command, OperatorCommand::Edit { generation: 4, .. });
        assert!(
            edit.description
                .iter()
                .any(|line| line.contains("-> block")),
            "{:?}",
            edit.description
        );
    }

    #[test]
    fn a_key_is_enabled_after_its_policy_changes() {
        let key = random_key();
        let before = declare(&key, MAINNET);
        let wanted = declare(&key, &format!("{MAINNET}\nkinds = [\"block\"]"));
        let steps = plan(&reports(&before[0], false, 3), &wanted);

        let [edit, enable] = steps.as_slice() else {
            panic!("{steps:?}")
        };
        std::assert_matches!(edit.command, OperatorCommand::Edit { generation: 3, .. });
        std::assert_matches!(
            enable.command,
            OperatorCommand::Enable { generation: 4, .. }
        );
    }

    #[test]
    fn check_reports_every_refusal_before_anything_changes() {
        let key = random_key();
        let other = random_key();
        let wanted = declare(&key, "chains = { NetXdQprcVkpaWU = 7 }");
        let mut current = reports(&wanted[0], true, 3);
        let enrolled = current.keys[0].enrolled.as_mut().unwrap();
        enrolled.watermarks.push(WatermarkReport {
            chain: ChainId::MAINNET,
            kind: Kind::Block,
            level: Level::new(6).unwrap(),
            round: Round::ZERO,
            digest: None,
            closed: true,
            signature: None,
            signature_remembered: false,
        });
        assert_eq!(check(&current, &plan(&current, &wanted)), Ok(()));

        let mut wanted = declare(&key, "chains = { NetXdQprcVkpaWU = 6 }\nenabled = false");
        wanted.extend(declare(&other, &format!("{MAINNET}\nrole = \"companion\"")));
        let refused = check(&current, &plan(&current, &wanted)).unwrap_err();
        let lines: Vec<&str> = refused.lines().collect();
        assert_eq!(lines.len(), 2, "{refused}");
        assert!(lines[0].contains("first level 6 on chain"), "{refused}");
        assert!(lines[1].contains("companion"), "{refused}");
    }

    #[test]
    fn a_chain_listed_twice_gets_the_higher_first_level_r42() {
        let key = random_key();
        for (by_name, by_id) in [(7, 5), (5, 7)] {
            let both = format!("chains = {{ mainnet = {by_name}, NetXdQprcVkpaWU = {by_id} }}");
            assert_eq!(declare(&key, &both), declare(&key, MAINNET));
        }
    }

    #[test]
    fn an_invalid_file_is_refused() {
        let key = random_key();
        for (settings, expected) in [
            ("", "no chain"),
            ("role = “baker”", "line 3: string values must be quoted"),
            ("\u{a0}role = 'baker'", "line 3: "),
            (
                "chains = { NetXdQprcVkpaWU = 0 }",
                "first level cannot be 0",
            ),
            (
                "chains = { NetXdQprcVkpaWU = 7 }\nany_chain_from = 0",
                "both chains and any_chain_from",
            ),
            (
                "chains = { NetXdQprcVkpaWU = 7 }\nrolle = \"baker\"",
                "rolle",
            ),
            ("chains = { NetXdQprcVkpaWU = 2147483648 }", "2147483648"),
        ] {
            let text = format!("[[key]]\npublic_key = \"{key}\"\n{settings}\n");
            let errors = keys_file::parse(&text).unwrap_err();
            assert!(errors.contains(expected), "{errors}");
        }

        let table = format!("[[key]]\npublic_key = \"{key}\"\n{MAINNET}\n");
        let errors = keys_file::parse(&format!("{table}{table}")).unwrap_err();
        assert!(errors.contains("twice"), "{errors}");
    }

    /// Returns the description and the warnings for a change to an enabled key's settings.
    fn review(before: &str, after: &str) -> (String, String) {
        let key = random_key();
        let current = reports(&declare(&key, &format!("{MAINNET}\n{before}"))[0], true, 3);
        let steps = plan(&current, &declare(&key, &format!("{MAINNET}\n{after}")));
        check(&current, &steps).unwrap();

        let warnings = crate::key_policy::warnings::caused_by(&current, [&steps[0].command]);
        (steps[0].description.join("\n"), warnings.join("\n"))
    }

    #[test]
    fn allowing_transfers_warns_about_who_could_abuse_them() {
        let transfers = "operations = ['transaction']";
        let (_, warnings) = review("", transfers);
        assert!(warnings.contains("authentication is off"), "{warnings}");

        let authenticated = format!("{transfers}\nauthorized_keys = ['{}']", random_key());
        let (_, warnings) = review("", &authenticated);
        assert!(warnings.contains("on the baker host"), "{warnings}");

        let (_, warnings) = review(&authenticated, transfers);
        assert!(warnings.contains("authentication is off"), "{warnings}");
        assert_eq!(review(transfers, &authenticated).1, "");
    }

    #[test]
    fn removing_a_kind_warns_that_the_baker_will_miss_it() {
        let (_, warnings) = review("", "kinds = ['block', 'preattestation']");
        assert!(warnings.contains("signing attestations"), "{warnings}");
    }

    #[test]
    fn removing_the_ballot_operation_does_not_advise_adding_it_back() {
        let ballots = "ballots = ['yay']";
        let voting = format!("{ballots}\noperations = ['ballot']");
        assert_eq!(review(&voting, ballots).1, "");
        assert!(review("", ballots).1.contains("cannot vote"));
    }

    #[test]
    fn an_edit_names_the_items_that_it_adds_and_removes() {
        let (text, _) = review(
            "operations = ['stake', 'unstake']",
            "operations = ['stake', 'reveal']",
        );
        assert!(text.contains("stake, unstake -> stake, reveal"), "{text}");
        assert!(text.contains("operations added: reveal"), "{text}");
        assert!(text.contains("operations removed: unstake"), "{text}");
    }
}
