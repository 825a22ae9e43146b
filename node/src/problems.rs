//! Problems that the parts of this node report to its operator.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The current problems, for `quorate cluster status` and the page. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Problems(Arc<Mutex<BTreeMap<&'static str, String>>>);

impl Problems {
    /// Sets the problem of one part of the node, or removes it. The text says what is wrong and what
    /// to do. Returns whether the part had a problem before.
    pub fn set(&self, part: &'static str, problem: Option<String>) -> bool {
        let mut problems = self.0.lock();
        let before = match problem {
            Some(text) => problems.insert(part, text),
            None => problems.remove(part),
        };
        before.is_some()
    }

    /// The same for the source of a setting that the operator has configured. Logs when it starts to fail, also if
    /// it has never worked.
    pub fn set_source(&self, setting: &'static str, error: Option<String>) {
        let text = error.map(|error| {
            let advice = match error.contains("; ") {
                true => "",
                false => "; correct it in node.toml, or start what it names",
            };
            format!("the setting {setting} has no effect now: {error}{advice}")
        });
        if !self.set(setting, text.clone())
            && let Some(text) = text
        {
            tracing::warn!("{text}");
        }
    }

    /// Returns the texts of all problems.
    #[must_use]
    pub fn texts(&self) -> Vec<String> {
        self.0.lock().values().cloned().collect()
    }
}
