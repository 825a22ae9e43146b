//! Plans the commands that change the enrolled keys to match a file.
//!
//! **Invariant:** a plan never lowers a high watermark, and never changes a key that the file does
//! not list.

use node::admin::KeyReports;
use rules::command::{
    Action, ApplyOutcome, Edit, Enrollment, FORMAT, LimitedItem, OperatorCommand, Proposal, Refusal,
};
use rules::state::{KEYS_MAX, State};

use super::{DeclaredKey, describe};
use crate::migrate::all;

/// A command, and its description for the operator.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Step {
    /// The command, for the generation that the key will have by then.
    pub command: OperatorCommand,
    /// What it does, in a title and details.
    pub description: Vec<String>,
}

impl Step {
    /// Creates the step that enrolls a key.
    pub fn enroll(enrollment: Enrollment) -> Self {
        Self {
            description: describe::enrollment(&enrollment),
            command: OperatorCommand::Enroll(Box::new(enrollment)),
        }
    }
}

/// Plans the steps from the present keys to the wanted ones.
///
/// A key is disabled before its policy changes, or enabled after, so that it never signs under a
/// mix of both.
pub fn plan(now: &KeyReports, wanted: &[DeclaredKey]) -> Vec<Step> {
    wanted
        .iter()
        .flat_map(|declared| steps(now, declared))
        .collect()
}

/// Tries the steps on a copy of the state. The cluster commits them one by one, so a refusal in the
/// middle would leave a part of the file applied.
pub fn check(now: &KeyReports, steps: &[Step]) -> Result<(), String> {
    let mut state = state(now);
    // The rules would refuse the keys one by one, and not say how many to remove.
    let new = steps
        .iter()
        .filter(|step| matches!(step.command, OperatorCommand::Enroll(_)));
    let count = state.keys.len().saturating_add(new.count());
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
        // A wrong generation only follows from an earlier refusal of the same key.
        match apply(&mut state, &step.command) {
            Some(Refusal::Generation { .. }) | None => Ok(()),
            Some(refusal) => Err(format!("{}: {refusal}", step.command)),
        }
    });
    all(outcomes).map(drop)
}

/// Returns the state of a cluster with these keys.
pub(super) fn state(now: &KeyReports) -> State {
    let enrolled = now.keys.iter().filter_map(|report| {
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

/// Applies a command to a copy of the state. Returns its refusal.
pub(super) fn apply(state: &mut State, command: &OperatorCommand) -> Option<Refusal> {
    let action = Action::Command(command.clone());
    let outcome = rules::apply(state, &Proposal { at_s: 0, action });
    if let ApplyOutcome::Refused(refusal) = outcome {
        return Some(refusal);
    }
    None
}

fn steps(now: &KeyReports, declared: &DeclaredKey) -> Vec<Step> {
    let mut enrollment = declared.enrollment.clone();
    let key = enrollment.public_key.hash();
    if !declared.names_signature_mode {
        enrollment.policy.signatures = now.default_signature_mode(key);
    }

    let Some(enrolled) = now.enrolled(key) else {
        // Enrolling enables, so a disabled key is not enrolled.
        let step = declared.enabled.then(|| Step::enroll(enrollment.clone()));
        return step.into_iter().collect();
    };
    let mut steps = Vec::new();
    let mut generation = enrolled.generation;
    let mut push = |description: Vec<String>, command: &dyn Fn(u64) -> OperatorCommand| {
        steps.push(Step {
            command: command(generation),
            description,
        });
        generation = generation.saturating_add(1);
    };
    if enrolled.enabled && !declared.enabled {
        push(vec![format!("disable {key}")], &|generation| {
            OperatorCommand::Disable { key, generation }
        });
    }
    let edit = Edit::between(&enrolled.policy, &enrollment.policy);
    if edit != Edit::default() {
        let mut description = vec![format!("edit {key}")];
        description.extend(describe::edit(&enrolled.policy, &edit));
        push(description, &|generation| OperatorCommand::Edit {
            key,
            generation,
            edit: Box::new(edit.clone()),
        });
    }
    if !enrolled.enabled && declared.enabled {
        push(vec![format!("enable {key}")], &|generation| {
            OperatorCommand::Enable { key, generation }
        });
    }
    steps
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rules::state::{Chains, KeyRole, SignatureMode};
    use tezos::{ChainId, Curve, Kind, Level, Round, SecretKey};

    use super::*;
    use crate::keys_file;
    use node::admin::KeyPolicyReport;
    use node::admin::{KeyReport, WatermarkReport};

    fn file(key: &tezos::PublicKey, more: &str) -> Vec<DeclaredKey> {
        let text = format!("[[key]]\npublic_key = \"{key}\"\n{more}\n");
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
            enrolled: Some(enrolled),
        };
        KeyReports {
            applied: 1,
            keys: vec![key],
            ..KeyReports::default()
        }
    }

    fn key() -> tezos::PublicKey {
        SecretKey::generate(Curve::Ed25519)
            .unwrap()
            .public_key()
            .clone()
    }

    const MAINNET: &str = "chains = { NetXdQprcVkpaWU = 7 }";

    #[test]
    fn a_new_key_is_enrolled_with_the_declared_policy() {
        let wanted = file(&key(), MAINNET);
        let none = KeyReports::default();
        let steps = plan(&none, &wanted);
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
        assert_eq!(enrollment.policy.signatures, SignatureMode::Recorded);
        let levels = BTreeMap::from([(ChainId::MAINNET, Level::new(7).unwrap())]);
        assert_eq!(enrollment.policy.chains, Chains::Listed(levels));
    }

    #[test]
    fn a_key_that_matches_the_file_needs_no_step() {
        let wanted = file(&key(), MAINNET);
        assert_eq!(plan(&reports(&wanted[0], true, 3), &wanted), Vec::new());
    }

    #[test]
    fn a_key_is_disabled_before_its_policy_changes() {
        let key = key();
        let before = file(&key, MAINNET);
        let wanted = file(
            &key,
            &format!("{MAINNET}\nenabled = false\nkinds = [\"block\"]"),
        );
        let steps = plan(&reports(&before[0], true, 3), &wanted);
        let [disable, edit] = steps.as_slice() else {
            panic!("{steps:?}")
        };
        assert!(matches!(
            disable.command,
            OperatorCommand::Disable { generation: 3, .. }
        ));
        assert!(matches!(
            edit.command,
            OperatorCommand::Edit { generation: 4, .. }
        ));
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
        let key = key();
        let before = file(&key, MAINNET);
        let wanted = file(&key, &format!("{MAINNET}\nkinds = [\"block\"]"));
        let steps = plan(&reports(&before[0], false, 3), &wanted);
        let [edit, enable] = steps.as_slice() else {
            panic!("{steps:?}")
        };
        assert!(matches!(
            edit.command,
            OperatorCommand::Edit { generation: 3, .. }
        ));
        assert!(matches!(
            enable.command,
            OperatorCommand::Enable { generation: 4, .. }
        ));
    }

    #[test]
    fn a_check_finds_every_refusal_before_a_change() {
        let (key, other) = (key(), key());
        let wanted = file(&key, "chains = { NetXdQprcVkpaWU = 7 }");
        let mut now = reports(&wanted[0], true, 3);
        let enrolled = now.keys[0].enrolled.as_mut().unwrap();
        enrolled.watermarks.push(WatermarkReport {
            chain: ChainId::MAINNET,
            kind: Kind::Block,
            level: Level::new(6).unwrap(),
            round: Round::ZERO,
            digest: None,
            closed: true,
            signature: None,
        });
        assert_eq!(check(&now, &plan(&now, &wanted)), Ok(()));
        let mut wanted = file(&key, "chains = { NetXdQprcVkpaWU = 6 }\nenabled = false");
        wanted.extend(file(&other, &format!("{MAINNET}\nrole = \"companion\"")));
        let refused = check(&now, &plan(&now, &wanted)).unwrap_err();
        let lines: Vec<&str> = refused.lines().collect();
        assert_eq!(lines.len(), 2, "{refused}");
        assert!(lines[0].contains("first level 6 on chain"), "{refused}");
        assert!(lines[1].contains("companion"), "{refused}");
    }

    #[test]
    fn the_higher_of_two_levels_for_one_chain_counts_r42() {
        let key = key();
        for (one, other) in [(7, 5), (5, 7)] {
            let both = format!("chains = {{ mainnet = {one}, NetXdQprcVkpaWU = {other} }}");
            assert_eq!(file(&key, &both), file(&key, MAINNET));
        }
    }

    #[test]
    fn an_invalid_file_is_refused() {
        let key = key();
        for (more, what) in [
            ("", "no chain"),
            ("role = “baker”", "line 3: has the character “"),
            ("\u{a0}role = 'baker'", "line 3: has the character U+00A0"),
            ("chains = { NetXdQprcVkpaWU = 0 }", "not a first level"),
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
            let text = format!("[[key]]\npublic_key = \"{key}\"\n{more}\n");
            let errors = keys_file::parse(&text).unwrap_err();
            assert!(errors.contains(what), "{errors}");
        }
        let one = format!("[[key]]\npublic_key = \"{key}\"\n{MAINNET}\n");
        let errors = keys_file::parse(&format!("{one}{one}")).unwrap_err();
        assert!(errors.contains("twice"), "{errors}");
    }
}
