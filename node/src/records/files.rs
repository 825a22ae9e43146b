//! Stores the records, so that a restart neither clears an alarm nor raises one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use raft_store::data_dir::layout;
use rules::change::StopRecords;
use rules::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use status::OtherSignerProof;
use tezos::PublicKeyHash;

use crate::hello::{KeyAssignment, SharedRecords};
use crate::side_file::{Checksummed, Format, load, store};

#[derive(Debug, Deserialize, PartialEq, Serialize)]
struct StoredStops {
    format: Format<1>,
    /// The data directory can outlive its cluster, and generations start over in the next one.
    cluster: String,
    keys: StopRecords,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    contradicting_nodes: BTreeSet<NodeId>,
}

#[derive(Debug, Deserialize, PartialEq, Serialize)]
struct StoredAssignments {
    format: Format<1>,
    cluster: String,
    keys: BTreeMap<PublicKeyHash, KeyAssignment>,
}

/// The files, with the contents that were last loaded or saved.
#[derive(Debug)]
pub(super) struct RecordFiles {
    dir: PathBuf,
    proofs: BTreeMap<PublicKeyHash, OtherSignerProof>,
    stops: Option<StoredStops>,
    /// Whether this process has written the stops. It does so at least once, because an earlier
    /// version may have left them without a checksum.
    has_saved_stops: bool,
    assignments: Option<StoredAssignments>,
}

impl RecordFiles {
    pub(super) fn load(dir: &Path) -> Self {
        let proofs: BTreeMap<_, _> = load(&dir.join(layout::FINDINGS)).unwrap_or_default();
        Self {
            dir: dir.to_owned(),
            proofs: proofs
                .into_iter()
                .map(|(key, Checksummed(proof))| (key, proof))
                .collect(),
            stops: load(&dir.join(layout::STOPS)).map(|Checksummed(stops)| stops),
            has_saved_stops: false,
            assignments: load(&dir.join(layout::READINESS)).map(|Checksummed(stored)| stored),
        }
    }

    /// Returns the stored records, unless they are left over from another cluster.
    pub(super) fn records_of(&self, cluster: ClusterId) -> SharedRecords {
        let mut records = SharedRecords::default();
        if let Some(assignments) = &self.assignments
            && assignments.cluster == cluster.to_string()
        {
            records.assignments = assignments.keys.clone();
        }

        if let Some(stops) = &self.stops {
            if stops.cluster != cluster.to_string() {
                return records;
            }
            records.stops = stops.keys.clone();
            records.contradicting_nodes = stops.contradicting_nodes.clone();
        }

        records.proofs = self.proofs.clone();
        records
    }

    /// Writes whatever has changed. After a failure, the next call tries again.
    pub(super) fn save(&mut self, cluster: ClusterId, records: SharedRecords) -> io::Result<()> {
        // The proofs go first, so that another cluster's are gone before this one is named.
        if records.proofs != self.proofs {
            let proofs: BTreeMap<_, _> = records
                .proofs
                .iter()
                .map(|(key, proof)| (key, Checksummed(proof)))
                .collect();
            store(&self.dir.join(layout::FINDINGS), &proofs)?;
            self.proofs = records.proofs;
        }

        let stops = StoredStops {
            format: Format,
            cluster: cluster.to_string(),
            keys: records.stops,
            contradicting_nodes: records.contradicting_nodes,
        };
        let has_changed = match &self.stops {
            Some(stored) => *stored != stops || !self.has_saved_stops,
            None => !stops.keys.is_empty() || !stops.contradicting_nodes.is_empty(),
        };
        if has_changed {
            store(&self.dir.join(layout::STOPS), &Checksummed(&stops))?;
            self.stops = Some(stops);
            self.has_saved_stops = true;
        }

        let assignments = StoredAssignments {
            format: Format,
            cluster: cluster.to_string(),
            keys: records.assignments,
        };
        if !assignments.keys.is_empty() && self.assignments.as_ref() != Some(&assignments) {
            store(
                &self.dir.join(layout::READINESS),
                &Checksummed(&assignments),
            )?;
            self.assignments = Some(assignments);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use raft_store::{codec, disk};
    use rules::change::{Sighting, StopRecord};
    use rules::command::{Edit, OperatorCommand};
    use rules::state::{Chains, EnrolledKey};
    use serde_json::Value;
    use tezos::{ChainId, Kind, Level, LevelRound, PublicKey, Round};

    use super::*;
    use crate::input::parse_untrusted_json;
    use crate::records::Records;

    const CLUSTER: ClusterId = ClusterId([7; 16]);
    const FORMAT_1: &str = include_str!("stops-format-1.json");
    const CHECKSUMMED: &str = include_str!("stops-format-1-checksummed.json");

    fn records() -> SharedRecords {
        let public_key: PublicKey = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav"
            .parse()
            .unwrap();
        let key = public_key.hash();
        let policy = Edit::default().into_new_policy(Chains::Listed(BTreeMap::new()));
        let enrolled = EnrolledKey {
            enabled: true,
            generation: 1,
            ..EnrolledKey::new(public_key, policy, 0)
        };
        let sighting = Sighting {
            position: LevelRound::new(Level::new(100).unwrap(), Round::ZERO),
            kind: Kind::Preattestation,
        };

        let mut record = StopRecord::default();
        record.note_command(
            &enrolled,
            &OperatorCommand::Disable { key, generation: 1 },
            true,
        );
        record.note_other_signer(4, ChainId::MAINNET, sighting);
        SharedRecords {
            stops: [(key, record)].into(),
            ..SharedRecords::default()
        }
    }

    #[test]
    fn format_1_is_read_but_only_by_its_own_cluster() {
        let dir = tempfile::tempdir().unwrap();
        disk::write_atomically(&dir.path().join(layout::STOPS), &[FORMAT_1.as_bytes()]).unwrap();

        let files = RecordFiles::load(dir.path());
        assert_eq!(files.records_of(CLUSTER).stops, records().stops);
        assert!(files.records_of(ClusterId([8; 16])).stops.is_empty());
    }

    #[test]
    fn readiness_format_1_is_read_but_only_by_its_own_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let golden = include_bytes!("readiness-format-1.json");
        disk::write_atomically(&dir.path().join(layout::READINESS), &[golden]).unwrap();

        let files = RecordFiles::load(dir.path());
        let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx".parse().unwrap();
        let report = KeyAssignment {
            version: 3,
            is_ready: true,
            baker: None,
        };
        assert_eq!(
            files.records_of(CLUSTER).assignments,
            [(key, report)].into()
        );
        assert!(files.records_of(ClusterId([8; 16])).assignments.is_empty());
    }

    #[test]
    fn a_named_baker_survives_a_newer_report_and_a_restart() {
        let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx".parse().unwrap();
        let baker = "tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN".parse().unwrap();
        let [ours, peers] = [(); 2].map(|()| Records::default());
        ours.note_baker(key, baker);
        for is_ready in [true, false, true] {
            peers.note_readiness(key, is_ready);
        }
        ours.merge(peers.all());

        let dir = tempfile::tempdir().unwrap();
        RecordFiles::load(dir.path())
            .save(CLUSTER, ours.all())
            .unwrap();
        let record = RecordFiles::load(dir.path())
            .records_of(CLUSTER)
            .assignments[&key];
        assert_eq!((record.baker, record.is_ready), (Some(baker), true));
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
        let saved = fs::read_to_string(data_dir.join(layout::STOPS)).unwrap();
        assert_eq!(
            saved.parse::<Value>().unwrap(),
            CHECKSUMMED.parse::<Value>().unwrap()
        );
    }

    #[test]
    fn no_flipped_bit_changes_a_record() {
        let load_from = |bytes: &[u8]| match parse_untrusted_json::<Checksummed<StoredStops>>(bytes)
        {
            Ok(Checksummed(stops)) => stops.keys,
            Err(_) => StopRecords::new(),
        };
        let intact = records().stops;
        assert_eq!(load_from(CHECKSUMMED.as_bytes()), intact);

        for bit in 0..CHECKSUMMED.len() * 8 {
            let mut damaged = CHECKSUMMED.as_bytes().to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let loaded = load_from(&damaged);
            assert!(
                loaded.is_empty() || loaded == intact,
                "bit {bit}: {loaded:?}"
            );
        }
    }
}
