//! Fault rules for the PKCS#11 shim: which calls of a module fail, how, and how often.
//!
//! A test adds rules to a directory and starts the program under test with the shim as its module.
//! The shim reads the rules at each call, so they can change while the program runs.
//!
//! ```no_run
//! use shim_faults::{FaultAction, FaultRule, FaultRules, softhsm};
//!
//! let faults = FaultRules::new("faults");
//! let module = softhsm().expect("SoftHSM is installed");
//! let gone = FaultAction::Return("CKR_DEVICE_REMOVED".into());
//! faults.add("gone", &FaultRule::new("C_Sign", gone).times(1));
//! // ... start the program with `faults.environment(&module)`, and the shim as its module ...
//! assert_eq!(faults.used("gone"), 1);
//! assert_eq!(faults.calls("C_Login"), 2);
//! # let _ = faults.environment(&module);
//! ```

mod code;
mod rule;
mod rules;

use std::path::PathBuf;

pub use code::Code;
pub use rule::{FaultAction, FaultRule};
pub use rules::{Call, FaultRules, RuleDir};

/// The environment variable that names the real module, to which the shim forwards calls.
pub const MODULE: &str = "QUORATE_SHIM_MODULE";

/// The environment variable that names the rule directory.
pub const FAULTS: &str = "QUORATE_SHIM_FAULTS";

/// Finds SoftHSM where Debian, Fedora and Arch install it.
#[must_use]
pub fn softhsm() -> Option<PathBuf> {
    [
        "/usr/lib/softhsm/libsofthsm2.so",
        "/usr/lib/x86_64-linux-gnu/softhsm/libsofthsm2.so",
        "/usr/lib/aarch64-linux-gnu/softhsm/libsofthsm2.so",
        "/usr/lib64/pkcs11/libsofthsm2.so",
        "/usr/lib64/softhsm/libsofthsm2.so",
        "/usr/local/lib/softhsm/libsofthsm2.so",
    ]
    .into_iter()
    .map(PathBuf::from)
    .find(|path| path.exists())
}
