//! What released versions have promised and stored.

mod earlier_data;
mod released;
pub(crate) mod upgrade;
