//! The state that the baker's threads share.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::AtomicU32;

use parking_lot::Mutex;
use tezos::SecretKey;

use crate::real::test_keys::BAKER_SECRET;

#[derive(Debug)]
pub(super) struct Baker {
    /// Authenticates requests, which threshold keys require.
    pub(super) authorized_key: SecretKey,
    /// The last level whose request through HAProxy has finished.
    pub(super) last_balanced_level: AtomicU32,
    /// The last response from each address, for the failure report.
    pub(super) last_responses: Mutex<BTreeMap<Ipv4Addr, String>>,
}

impl Baker {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            authorized_key: SecretKey::parse(BAKER_SECRET).map_err(io::Error::other)?,
            last_balanced_level: AtomicU32::new(0),
            last_responses: Mutex::default(),
        })
    }
}
