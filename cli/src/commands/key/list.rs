//! `quorate key list`: lists the keys that are enrolled or on this node.

use std::path::Path;

use node::admin::{KeyReport, WatermarkReport};
use node::keys::share::Holding;
use tezos::Round;

use crate::Result;
use crate::keys_file::describe;
use crate::local::with_node;
use crate::operations::key::shares::EXPERIMENTAL;
use crate::ui::output;

/// Prints all keys.
pub(super) fn run(file: &Path, json: bool) -> Result<()> {
    let reports = with_node(file, async |node| node.keys().await)?;
    if json {
        return output::json(&reports);
    }
    let mut rivals = with_node(file, async |node| node.status().await)?
        .facts
        .rivals;
    rivals.retain(|rival| {
        reports
            .keys
            .iter()
            .any(|key| key.public_key_hash == rival.key)
    });
    for rival in &rivals {
        output::danger(&rival.to_string());
    }
    if reports.keys.is_empty() {
        output::line("no keys; create one with `quorate key generate`, or import one");
    }
    for key in &reports.keys {
        print(
            key,
            rivals.iter().any(|rival| rival.key == key.public_key_hash),
        );
    }
    if reports.keys.iter().any(|key| key.shared.is_some()) {
        output::note(EXPERIMENTAL);
    }
    Ok(())
}

/// Beside a rival, the next command is in the warning.
fn print(report: &KeyReport, has_rival: bool) {
    let (hash, public_key) = (report.public_key_hash, &report.public_key);
    output::line(&format!("{hash}  {public_key}"));
    let secret = match (&report.shared, report.loaded) {
        (Some(holding), _) => describe_shares(holding),
        (None, true) => "secret key on this node".to_owned(),
        (None, false) => "no secret key on this node".to_owned(),
    };
    let Some(enrolled) = &report.enrolled else {
        let next = if has_rival {
            ""
        } else {
            "; run `quorate key enroll`"
        };
        output::line(&format!("  not enrolled, {secret}{next}"));
        return;
    };
    let state = match enrolled.enabled {
        true => "enabled",
        false => "disabled",
    };
    let generation = enrolled.generation;
    output::line(&format!("  {state}, {secret}, generation {generation}"));
    if !enrolled.enabled && !has_rival {
        output::line(&format!(
            "  next: `quorate key enable {hash}` signs with it again, if no other signer has it"
        ));
    }
    for line in describe::policy(&enrolled.policy) {
        output::line(&line);
    }
    for watermark in &enrolled.watermarks {
        output::line(&format_watermark(watermark));
    }
}

fn describe_shares(holding: &Holding) -> String {
    let newest = holding.shares.last().map(ToString::to_string);
    let mut text = format!("share on this node ({})", newest.unwrap_or_default());
    if !holding.old().is_empty() {
        text.push_str(" and an old share");
    }
    if holding.has_whole_key {
        text.push_str(" and still the whole key");
    }
    text
}

fn format_watermark(watermark: &WatermarkReport) -> String {
    let WatermarkReport {
        chain,
        kind,
        level,
        round,
        ..
    } = watermark;
    let state = match (watermark.closed, &watermark.signature) {
        (true, _) => "closed",
        (false, Some(_)) => "signed",
        (false, None) => "granted",
    };
    let round = match *round == Round::MAX {
        true => "all rounds".to_owned(),
        false => format!("round {round}"),
    };
    format!("  high watermark: {chain} {kind} level {level} {round} ({state})")
}
