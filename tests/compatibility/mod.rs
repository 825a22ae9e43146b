//! What released versions have promised and stored.

pub(crate) mod builds;
mod downgrade;
mod earlier_data;
mod invocations;
mod released;
mod upgrade;
mod whole_key;
