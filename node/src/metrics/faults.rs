//! Ongoing problems that the node's components report to the operator.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use status::Fault;

/// The current fault of each component. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Faults(Arc<Mutex<BTreeMap<&'static str, Fault>>>);

impl Faults {
    /// Sets or clears a component's fault, and returns the previous one.
    pub fn set(&self, component: &'static str, fault: Option<Fault>) -> Option<Fault> {
        match fault {
            Some(fault) => self.0.lock().insert(component, fault),
            None => self.0.lock().remove(component),
        }
    }

    /// Sets or clears an error about a setting or the service that it points to.
    pub fn set_setting_error(&self, setting: &'static str, error: Option<String>) {
        let fault = error.map(|error| Fault::Setting {
            name: setting.to_owned(),
            error,
        });
        self.set_and_log(setting, fault);
    }

    /// Sets or clears a component's fault. Only the first fault of an outage is logged.
    pub(crate) fn set_and_log(&self, component: &'static str, fault: Option<Fault>) {
        let previous = self.set(component, fault.clone());
        if previous.is_none()
            && let Some(fault) = fault
        {
            tracing::warn!("{fault}");
        }
    }

    pub(crate) fn contains(&self, component: &str) -> bool {
        self.0.lock().contains_key(component)
    }

    #[must_use]
    pub fn all(&self) -> Vec<Fault> {
        self.0.lock().values().cloned().collect()
    }
}
