//! Keeps decrypted keys and shares out of swap.

use std::mem::ManuallyDrop;
use std::sync::Once;

use tezos::SecretKey;

static LOCK_WARNING: Once = Once::new();

/// Locks the pages that contain `secret` into memory.
///
/// If the kernel refuses, the key is still usable, and a warning is logged once per process.
pub(super) fn lock_memory(secret: &SecretKey) {
    let (start, length) = secret.memory();

    // Never drop the guard. Locks apply to whole pages, so unlocking this secret could also unlock
    // another one.
    let result = region::lock(start, length).map(ManuallyDrop::new);
    if let Err(error) = result {
        LOCK_WARNING.call_once(|| {
            tracing::warn!(
                %error,
                "cannot lock secret keys in memory, so they could be written to swap; raise \
                 RLIMIT_MEMLOCK (LimitMEMLOCK= in the systemd unit), or disable swap"
            );
        });
    }
}

#[cfg(test)]
mod tests {
    use tezos::Curve;

    use super::*;

    fn locked_kilobytes() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find(|line| line.starts_with("VmLck:"));
        let number = line.unwrap().split_whitespace().nth(1);
        number.unwrap().parse().unwrap()
    }

    #[test]
    fn a_secret_key_is_in_locked_memory() {
        for curve in Curve::ALL {
            let secret = SecretKey::generate(*curve).unwrap();
            lock_memory(&secret);
            lock_memory(&secret);
        }
        assert!(locked_kilobytes() > 0);
    }
}
