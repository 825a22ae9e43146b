//! Reads the cases that no code of this crate has made. See `tests/taquito/README.md`.

use serde::de::DeserializeOwned;

/// Returns all cases of a group.
pub(crate) fn load<T: DeserializeOwned>(group: &str) -> Vec<T> {
    let text = include_str!("../../../tests/taquito/cases.json");
    let all: serde_json::Value = serde_json::from_str(text).unwrap();
    let cases: Vec<T> = serde_json::from_value(all[group].clone()).unwrap();
    assert!(!cases.is_empty(), "no cases under {group}");
    cases
}
