//! Reads the nodes' audit files.

use std::fs;
use std::io;
use std::path::Path;

use checker::history::{HighWatermark, Line};
use node::admin::KeyReport;
use serde::Deserialize;

use super::error::ScenarioError;
use crate::convert;

/// Events that the history does not need. The answer shows a refusal, and a proof of possession has
/// no level.
const IGNORED: [&str; 2] = ["refused", "proved"];

/// Reads the audit file of a node. Returns no lines if there is no file, because the node never
/// joined a cluster. Leaves out an incomplete last line: the process was killed before it did what
/// the line says.
pub(crate) fn read(file: &Path) -> Result<Vec<Line>, ScenarioError> {
    let text = match fs::read_to_string(file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(ScenarioError::file(file)(error)),
    };
    let whole = text
        .rfind('\n')
        .map_or("", |end| text.get(..end).unwrap_or_default());
    let mut lines = Vec::new();
    for (number, line) in whole.lines().enumerate() {
        match parse(line) {
            Ok(Some(line)) => lines.push(line),
            Ok(None) => {}
            Err(error) => {
                let place = format!("{} line {}", file.display(), number.saturating_add(1));
                return Err(ScenarioError::step(format!(
                    "{place} is no line of a history: {error}"
                )));
            }
        }
    }
    Ok(lines)
}

/// Parses a line. Returns `None` for an empty one: it follows an incomplete line.
fn parse(line: &str) -> serde_json::Result<Option<Line>> {
    #[derive(Deserialize)]
    struct Named {
        event: String,
    }
    if line.is_empty() {
        return Ok(None);
    }
    let Named { event } = serde_json::from_str(line)?;
    match IGNORED.contains(&event.as_str()) {
        true => Ok(None),
        false => serde_json::from_str(line).map(Some),
    }
}

/// Converts the watermarks that a node reports.
pub(crate) fn watermarks(keys: &[KeyReport]) -> Vec<HighWatermark> {
    let mut all = Vec::new();
    for report in keys {
        let enrolled = report.enrolled.iter();
        for watermark in enrolled.flat_map(|enrolled| &enrolled.watermarks) {
            let digest = watermark.digest.map(|digest| digest.to_string());
            all.push(HighWatermark {
                key: report.public_key_hash.to_string(),
                chain: watermark.chain.to_string(),
                kind: convert::kind(watermark.kind),
                level: watermark.level.get().into(),
                round: watermark.round.get().into(),
                digest: digest.unwrap_or_default(),
            });
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use checker::history::{Entry, Event, Kind};
    use raft_store::disk;

    use super::*;

    fn of(text: &str) -> Result<Vec<Line>, ScenarioError> {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("audit.jsonl");
        disk::write_atomically(&file, &[text.as_bytes()]).unwrap();
        read(&file)
    }

    /// These lines are like those of `node/src/run/audit/line.rs`.
    const APPLIED: &str = r#"{"at_us":7,"event":"applied","node":2,"entry":{"term":3,"index":9},"watermark":{"key":"tz1","chain":"Net","kind":"preattestation","level":5,"round":0,"digest":"aa"},"recorded":null,"time":"2026-11-21T11:00:00Z"}"#;
    const REFUSED: &str = r#"{"at_us":8,"event":"refused","node":2,"entry":null,"key":"tz1","bytes":"12","reason":"below","asked":null,"forwarded_by":null,"time":""}"#;

    #[test]
    fn an_audit_line_is_a_line_of_the_history() {
        let lines = of(&format!("{APPLIED}\n\n{REFUSED}\n")).unwrap();
        let [line] = &lines[..] else {
            panic!("one line: {lines:?}");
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
        assert_eq!(of(&format!("{APPLIED}\n{half}")).unwrap().len(), 1);
        assert_eq!(of(half).unwrap().len(), 0);
        let error = of(&format!("{half}\n{APPLIED}\n")).unwrap_err();
        assert!(error.to_string().contains("line 1"), "{error}");
    }

    #[test]
    fn a_missing_audit_file_has_no_lines() {
        assert!(read(Path::new("/no/such/audit.jsonl")).unwrap().is_empty());
    }
}
