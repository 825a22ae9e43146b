//! Finds the rule that applies to a call.

use std::{env, fs, io, sync::OnceLock};

use shim_faults::{FaultAction, FaultRule, RuleDir};

use crate::forward;

/// The function that loads a module. `*` does not include it.
const LOADER: &str = "C_GetFunctionList";

/// The properties of a call that rules match on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallInfo {
    pub(crate) function: &'static str,
    /// Whether the call only asks for the length of the output.
    pub(crate) size_query: bool,
}

/// Returns the rule directory that the environment names.
pub(crate) fn dir() -> Result<&'static RuleDir, String> {
    static DIR: OnceLock<Option<RuleDir>> = OnceLock::new();
    let dir = DIR.get_or_init(|| env::var_os(shim_faults::FAULTS).map(RuleDir::new));
    dir.as_ref()
        .ok_or_else(|| format!("{} is not set", shim_faults::FAULTS))
}

/// Finds the action for a call, and counts its use. Reads all rules first, so that an invalid one
/// is
/// always noticed.
pub(crate) fn take(dir: &RuleDir, call: CallInfo) -> Result<Option<FaultAction>, String> {
    let failed = |error: io::Error| format!("the directory of the rules: {error}");
    let _lock = dir.lock().map_err(failed)?;

    let mut rules = Vec::new();
    for name in dir.names().map_err(failed)? {
        let rule = read(dir, &name).map_err(|reason| format!("{name}.json: {reason}"))?;
        rules.push((name, rule));
    }

    for (name, rule) in rules {
        if !matches(&rule, call) {
            continue;
        }
        let count = |marker| dir.count(&name, marker).map_err(failed);
        let add = |marker| dir.record_use(&name, marker).map_err(failed);
        if is_below(count(RuleDir::SKIPPED)?, Some(rule.skip)) {
            add(RuleDir::SKIPPED)?;
        } else if is_below(count(RuleDir::APPLIED)?, rule.times) {
            add(RuleDir::APPLIED)?;
            return Ok(Some(rule.action));
        }
    }
    Ok(None)
}

fn read(dir: &RuleDir, name: &str) -> Result<FaultRule, String> {
    let text = fs::read(dir.rule(name)).map_err(|error| error.to_string())?;
    let rule: FaultRule = serde_json::from_slice(&text).map_err(|error| error.to_string())?;

    if rule.function != "*" && !forward::NAMES.contains(&rule.function.as_str()) {
        return Err(format!("there is no function {}", rule.function));
    }
    match rule.action.functions() {
        Some(functions) if !functions.contains(&rule.function.as_str()) => {
            Err(format!("this action is for {}", functions.join(", ")))
        }
        Some(_) | None => Ok(rule),
    }
}

fn matches(rule: &FaultRule, call: CallInfo) -> bool {
    let function_matches = match rule.function.as_str() {
        "*" => call.function != LOADER,
        name => call.function == name,
    };

    // `NoSlots` also applies to the size query, so that both calls of a listing agree.
    function_matches && (!call.size_query || rule.action == FaultAction::NoSlots)
}

fn is_below(count: usize, limit: Option<u64>) -> bool {
    limit.is_none_or(|limit| u64::try_from(count).is_ok_and(|count| count < limit))
}

#[cfg(test)]
mod tests {
    use std::{fs::File, io::Write as _, sync::Barrier, thread};

    use shim_faults::FaultRules;
    use tempfile::TempDir;

    use super::*;

    const SIGN: CallInfo = CallInfo {
        function: "C_Sign",
        size_query: false,
    };

    fn faults() -> (TempDir, FaultRules, RuleDir) {
        let home = tempfile::tempdir().unwrap();
        let faults = FaultRules::new(home.path());
        let dir = RuleDir::new(home.path());
        (home, faults, dir)
    }

    fn locked() -> FaultAction {
        FaultAction::Return("CKR_PIN_LOCKED".into())
    }

    #[test]
    fn a_rule_skips_calls_then_applies_to_a_limited_number() {
        let (_home, faults, dir) = faults();
        faults.add("pin", &FaultRule::new("C_Sign", locked()).skip(1).times(2));

        let seen: Vec<bool> = (0..5)
            .map(|_| take(&dir, SIGN).unwrap().is_some())
            .collect();
        assert_eq!(seen, [false, true, true, false, false]);
        assert_eq!(faults.used("pin"), 2);
    }

    #[test]
    fn the_first_rule_by_name_with_uses_left_applies() {
        let (_home, faults, dir) = faults();
        faults.add("b", &FaultRule::new("*", FaultAction::Hang));
        faults.add("a", &FaultRule::new("C_Sign", locked()).skip(1).times(1));

        let taken = || take(&dir, SIGN).unwrap();
        assert_eq!(taken(), Some(FaultAction::Hang));
        assert_eq!(taken(), Some(locked()));
        assert_eq!(taken(), Some(FaultAction::Hang));

        faults.remove("b");
        assert_eq!(taken(), None);
    }

    #[test]
    fn a_single_use_rule_applies_once_under_concurrent_calls() {
        const THREADS: usize = 8;
        let (_home, faults, dir) = faults();
        for _ in 0..100 {
            faults.add("pin", &FaultRule::new("C_Sign", locked()).times(1));
            let together = Barrier::new(THREADS);
            let taken: usize = thread::scope(|scope| {
                let call = || {
                    together.wait();
                    usize::from(take(&dir, SIGN).unwrap().is_some())
                };
                let threads: Vec<_> = (0..THREADS).map(|_| scope.spawn(call)).collect();
                threads
                    .into_iter()
                    .map(|thread| thread.join().unwrap())
                    .sum()
            });
            assert_eq!((taken, faults.used("pin")), (1, 1));
        }
    }

    #[test]
    fn a_rule_ignores_size_queries() {
        let (_home, faults, dir) = faults();
        let query = CallInfo {
            size_query: true,
            ..SIGN
        };
        faults.add("pin", &FaultRule::new("C_Sign", locked()));
        assert_eq!(take(&dir, query).unwrap(), None);
    }

    #[test]
    fn a_rule_for_all_functions_does_not_affect_loading() {
        let (_home, faults, dir) = faults();
        faults.add("all", &FaultRule::new("*", locked()));
        let loading = CallInfo {
            function: LOADER,
            ..SIGN
        };
        assert_eq!(take(&dir, loading).unwrap(), None);

        faults.add("all", &FaultRule::new(LOADER, locked()));
        assert!(take(&dir, loading).unwrap().is_some());
    }

    #[test]
    fn an_invalid_rule_is_an_error_for_every_call() {
        for (text, expected) in [
            ("{", "EOF"),
            (r#"{"function":"C_Sing","action":"hang"}"#, "C_Sing"),
            (
                r#"{"function":"C_Login","action":{"return":"CKR_NO"}}"#,
                "CKR_NO",
            ),
            (
                r#"{"function":"C_Login","action":"wrong_signature"}"#,
                "C_Sign",
            ),
            (
                r#"{"function":"C_GetTokenInfo","action":{"token_flag":"CKF_NO"}}"#,
                "CKF_NO",
            ),
        ] {
            let (_home, faults, dir) = faults();
            faults.add("a", &FaultRule::new("C_Sign", locked()));
            let mut file = File::create(dir.rule("bad")).unwrap();
            file.write_all(text.as_bytes()).unwrap();

            let error = take(&dir, SIGN).unwrap_err();
            assert!(error.contains("bad.json"), "{error}");
            assert!(error.contains(expected), "{error}");
        }
    }
}
