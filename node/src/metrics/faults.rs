//! What the parts of this node report to its operator.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use status::Fault;

/// The current fault of each part. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Faults(Arc<Mutex<BTreeMap<&'static str, Fault>>>);

impl Faults {
    /// Sets the fault of one part of the node, or removes it. Returns the one before.
    pub fn set(&self, component: &'static str, fault: Option<Fault>) -> Option<Fault> {
        match fault {
            Some(fault) => self.0.lock().insert(component, fault),
            None => self.0.lock().remove(component),
        }
    }

    /// The same for the source of a setting that the operator has configured. Logs when it starts to fail, also if
    /// it has never worked.
    pub fn set_source(&self, setting: &'static str, error: Option<String>) {
        let fault = error.map(|error| Fault::Setting {
            name: setting.to_owned(),
            error,
        });
        if let (None, Some(fault)) = (self.set(setting, fault.clone()), fault) {
            tracing::warn!("{fault}");
        }
    }

    /// Returns all of them.
    #[must_use]
    pub fn all(&self) -> Vec<Fault> {
        self.0.lock().values().cloned().collect()
    }
}
