//! Randomness from the operating system, for object IDs, challenges and initialization vectors.

use crate::{HsmError, HsmErrorKind};

pub(crate) fn random_bytes<const N: usize>() -> Result<[u8; N], HsmError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| {
        HsmError::new(
            HsmErrorKind::Device,
            format!("the system's random number generator failed: {error}"),
        )
    })?;
    Ok(bytes)
}
