//! Converts the nodes' audit files and key reports into the checker's history format.

use std::fs;
use std::io;
use std::path::Path;

use checker::history::{HighWatermark, Line};
use node::admin::KeyReport;
use serde::Deserialize;

use super::error::ScenarioError;
use crate::convert;

/// Events that the history doesn't need. The bakers already record refusals, and a proof of
/// possession has no level.
const IGNORED_EVENTS: [&str; 2] = ["refused", "proved"];

/// Reads a node's audit file, which doesn't exist if the node never joined a cluster.
pub(crate) fn read(file: &Path) -> Result<Vec<Line>, ScenarioError> {
    let text = match fs::read_to_string(file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(ScenarioError::file(file)(error)),
    };

    // An incomplete last line means that the process was killed before it acted on that line.
    let Some((complete, _)) = text.rsplit_once('\n') else {
        return Ok(Vec::new());
    };

    let mut lines = Vec::new();
    for (number, line) in (1_usize..).zip(complete.lines()) {
        let parsed = parse(line).map_err(|error| {
            let file = file.display();
            ScenarioError::step(format!(
                "{file} line {number} is not a valid event: {error}"
            ))
        })?;
        lines.extend(parsed);
    }
    Ok(lines)
}

/// Returns `None` for an ignored event, or for the blank line that follows an incomplete one.
fn parse(line: &str) -> serde_json::Result<Option<Line>> {
    #[derive(Deserialize)]
    struct EventName {
        event: String,
    }

    if line.is_empty() {
        return Ok(None);
    }

    let EventName { event } = serde_json::from_str(line)?;
    if IGNORED_EVENTS.contains(&event.as_str()) {
        return Ok(None);
    }
    serde_json::from_str(line).map(Some)
}

/// Converts the watermarks that a node reports.
pub(crate) fn watermarks(keys: &[KeyReport]) -> Vec<HighWatermark> {
    let mut watermarks = Vec::new();
    for report in keys {
        let Some(enrolled) = &report.enrolled else {
            continue;
        };

        for watermark in &enrolled.watermarks {
            let digest = watermark.digest.map(|digest| digest.to_string());
            watermarks.push(HighWatermark {
                key: report.public_key_hash.to_string(),
                chain: watermark.chain.to_string(),
                kind: convert::kind(watermark.kind),
                level: watermark.level.get().into(),
                round: watermark.round.get().into(),
                digest: digest.unwrap_or_default(),
            });
        }
    }
    watermarks
}

#[cfg(test)]
mod tests {
    use checker::history::{Entry, Event, Kind};
    use raft_store::disk;

    use super::*;

    fn read_text(text: &str) -> Result<Vec<Line>, ScenarioError> {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("audit.jsonl");
        disk::write_atomically(&file, &[text.as_bytes()]).unwrap();
        read(&file)
    }

    /// In the format of `node/src/run/audit.rs`.
    const APPLIED: &str = r#"{"at_us":7,"event":"applied","node":2,"entry":{"term":3,"index":9},"watermark":{"key":"tz1","chain":"Net","kind":"preattestation","level":5,"round":0,"digest":"aa"},"recorded":null,"time":"2026-11-21T11:00:00Z"}"#;
    const REFUSED: &str = r#"{"at_us":8,"event":"refused","node":2,"entry":null,"key":"tz1","bytes":"12","reason":"below","asked":null,"forwarded_by":null,"time":""}"#;

    #[test]
    fn audit_events_parse_as_history_lines() {
        let lines = read_text(&format!("{APPLIED}\n\n{REFUSED}\n")).unwrap();

        let [line] = &lines[..] else {
            panic!("expected one line: {lines:?}");
        };
        let Event::Applied {
            node,
            entry,
            watermark,
        } = &line.event
        else {
            panic!("{line:?}");
        };
        assert_eq!(
            (line.at_us, *node, *entry),
            (7, 2, Entry { term: 3, index: 9 })
        );
        assert_eq!((watermark.kind, watermark.level), (Kind::Preattestation, 5));
    }

    #[test]
    fn only_the_last_line_may_be_incomplete() {
        let half = &APPLIED[..40];
        assert_eq!(read_text(&format!("{APPLIED}\n{half}")).unwrap().len(), 1);
        assert_eq!(read_text(half).unwrap().len(), 0);

        let error = read_text(&format!("{half}\n{APPLIED}\n")).unwrap_err();
        assert!(error.to_string().contains("line 1"), "{error}");
    }

    #[test]
    fn a_missing_audit_file_has_no_lines() {
        assert!(read(Path::new("/no/such/audit.jsonl")).unwrap().is_empty());
    }
}
