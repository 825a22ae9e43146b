//! Stores why keys were disabled, so that a restart neither clears an alarm nor forgets the level
//! at which another signer was seen.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use rules::ClusterId;
use rules::change::StopRecords;
use serde::{Deserialize, Serialize};
use status::OtherSignerProof;
use tezos::PublicKeyHash;

use super::{load, store};
use crate::hello::ChainMonitorRecords;

/// The proofs behind the current alarms.
const FINDINGS_FILE: &str = "other-signers.json";

/// Versions up to 0.8.0 ignore this file.
const STOPS_FILE: &str = "stops.json";

const STOPS_FORMAT: u16 = 1;

#[derive(Debug, Deserialize, PartialEq, Serialize)]
struct StoredStops {
    format: u16,
    /// The data directory can outlive its cluster, and generations start over in the next one.
    cluster: String,
    keys: StopRecords,
}

/// The files, with the contents that were last loaded or saved.
#[derive(Debug)]
pub(crate) struct RecordFiles {
    dir: PathBuf,
    findings: BTreeMap<PublicKeyHash, OtherSignerProof>,
    stops: Option<StoredStops>,
}

impl RecordFiles {
    pub(super) fn load(dir: &Path) -> Self {
        let stops = load::<StoredStops>(&dir.join(STOPS_FILE));
        Self {
            dir: dir.to_owned(),
            findings: load(&dir.join(FINDINGS_FILE)).unwrap_or_default(),
            stops: stops.filter(|stops| stops.format == STOPS_FORMAT),
        }
    }

    /// Returns the stored records, unless they are left over from another cluster.
    pub(super) fn records_of(&self, cluster: ClusterId) -> ChainMonitorRecords {
        let stops = match &self.stops {
            Some(stops) if stops.cluster != cluster.to_string() => {
                return ChainMonitorRecords::default();
            }
            Some(stops) => stops.keys.clone(),
            None => StopRecords::new(),
        };
        ChainMonitorRecords {
            findings: self.findings.clone(),
            stops,
            ..ChainMonitorRecords::default()
        }
    }

    /// Writes whatever has changed. After a failure, the next call tries again.
    pub(super) fn save(
        &mut self,
        cluster: ClusterId,
        records: ChainMonitorRecords,
    ) -> io::Result<()> {
        // The findings go first, so that another cluster's are gone before this one is named.
        if records.findings != self.findings {
            store(&self.dir.join(FINDINGS_FILE), &records.findings)?;
            self.findings = records.findings;
        }

        let stops = StoredStops {
            format: STOPS_FORMAT,
            cluster: cluster.to_string(),
            keys: records.stops,
        };
        let has_changed = match &self.stops {
            Some(stored) => *stored != stops,
            None => !stops.keys.is_empty(),
        };
        if has_changed {
            store(&self.dir.join(STOPS_FILE), &stops)?;
            self.stops = Some(stops);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use raft_store::{codec, disk};
    use rules::change::{Sighting, StopRecord};
    use rules::command::OperatorCommand;
    use tezos::{ChainId, Kind, Level, LevelRound, Round};

    use super::*;

    const CLUSTER: ClusterId = ClusterId([7; 16]);
    const FORMAT_1: &str = include_str!("stops-format-1.json");

    fn records() -> ChainMonitorRecords {
        let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx".parse().unwrap();
        let sighting = Sighting {
            position: LevelRound::new(Level::new(100).unwrap(), Round::ZERO),
            kind: Kind::Preattestation,
        };

        let mut record = StopRecord::default();
        record.note_command(&OperatorCommand::Disable { key, generation: 1 }, true);
        record.note_other_signer(4, ChainId::MAINNET, sighting);
        ChainMonitorRecords {
            stops: [(key, record)].into(),
            ..ChainMonitorRecords::default()
        }
    }

    #[test]
    fn format_1_is_read_but_only_by_its_own_cluster() {
        let dir = tempfile::tempdir().unwrap();
        disk::write_atomically(&dir.path().join(STOPS_FILE), &[FORMAT_1.as_bytes()]).unwrap();

        let files = RecordFiles::load(dir.path());
        assert_eq!(files.records_of(CLUSTER).stops, records().stops);
        assert!(files.records_of(ClusterId([8; 16])).stops.is_empty());
    }

    #[test]
    fn stop_records_keep_their_encoding_between_nodes() {
        let encoded = codec::encode(&records().stops).unwrap();
        assert_eq!(
            hex::encode(encoded),
            "019744d8f201150002298c03ed7d454a101eb7022bc95f7e5f41ac780102010401010001047a06a77064000101"
        );
    }

    #[test]
    fn a_failed_save_is_retried() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().join("missing");
        let mut files = RecordFiles::load(&data_dir);
        files.save(CLUSTER, records()).unwrap_err();

        fs::create_dir_all(&data_dir).unwrap();
        files.save(CLUSTER, records()).unwrap();
        let saved = fs::read_to_string(data_dir.join(STOPS_FILE)).unwrap();
        assert_eq!(saved, FORMAT_1.trim_end());
    }
}
