//! Extracts the interval during which each fault was active.

use std::collections::BTreeMap;

use checker::history::{Event, Line};

use super::{Clock, FaultBand};

/// Returns the faults. A fault without an end lasts until the end of the history.
pub(super) fn faults(lines: &[Line], clock: Clock) -> Vec<FaultBand> {
    let mut bands: BTreeMap<u64, FaultBand> = BTreeMap::new();
    for line in lines {
        let at = clock.ms(line.at_us);
        if let Event::Fault {
            fault,
            name,
            nodes,
            proof,
        } = &line.event
        {
            let band = FaultBand {
                name: name.clone(),
                nodes: nodes.clone(),
                from_ms: at,
                to_ms: clock.duration_ms,
                proof: proof.clone(),
            };
            bands.insert(*fault, band);
        } else if let Event::FaultEnded { fault } = line.event
            && let Some(band) = bands.get_mut(&fault)
        {
            band.to_ms = at;
        }
    }

    let mut bands: Vec<FaultBand> = bands.into_values().collect();
    bands.sort_by_key(|band| band.from_ms);
    bands
}
