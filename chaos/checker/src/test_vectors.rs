//! Loads test vectors that were generated independently of this crate, as described in
//! `tests/taquito/README.md`.

use serde::de::DeserializeOwned;

/// Returns the test vectors in `group`, which must not be empty.
pub(crate) fn load<T: DeserializeOwned>(group: &str) -> Vec<T> {
    let text = include_str!("../../../tests/taquito/cases.json");
    let groups: serde_json::Value = serde_json::from_str(text).unwrap();
    let cases: Vec<T> = serde_json::from_value(groups[group].clone()).unwrap();
    assert!(!cases.is_empty(), "no cases under {group}");
    cases
}
