//! `quorate key list`: lists the keys that are enrolled or on this node.

use std::collections::BTreeMap;
use std::path::Path;

use node::admin::{KeyPolicyReport, KeyReport, WatermarkReport};
use node::keys::share::HeldShares;
use rules::state::SignatureMode;
use status::KeyState;
use tezos::Round;

use crate::Result;
use crate::key_policy::describe;
use crate::local::with_node;
use crate::operations::key::shares::experimental_notice;
use crate::ui::{Style, Table, Text, output};

pub(super) fn run(config_file: &Path, json: bool) -> Result<()> {
    let reports = with_node(config_file, async |node| node.keys().await)?;
    if json {
        return output::json(&reports);
    }

    let status = with_node(config_file, async |node| node.status().await)?;
    let mut rivals = status.rivals.clone();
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
        output::line("No keys yet. To add your baker's keys, run `quorate key add`.");
    }
    let states: BTreeMap<_, _> = status.keys.iter().map(|key| (key.key, key.state)).collect();
    for group in status.group_by_baker(Vec::from_iter(&reports.keys), |key| key.public_key_hash) {
        if let Some(heading) = &group.heading {
            output::line("");
            output::print(&Text::new(Style::Heading, heading));
        }
        for key in group.keys {
            let hash = key.public_key_hash;
            let state = (states.get(&hash).copied().flatten())
                .filter(|state| *state != KeyState::Active || group.heading.is_some());
            print_key(key, state, rivals.iter().any(|rival| rival.key == hash));
        }
    }
    if reports.keys.iter().any(|key| key.shared.is_some()) {
        output::paragraph(&experimental_notice());
    }
    Ok(())
}

/// Prints one key. If a competing cluster has it too, we don't suggest activating it.
///
/// Scripts rely on the hash starting its line, and on "enabled" appearing only for enabled keys.
fn print_key(report: &KeyReport, use_on_chain: Option<KeyState>, has_competing_cluster: bool) {
    let hash = report.public_key_hash;
    output::print(
        &Text::new(Style::Heading, hash.to_string())
            .then(Style::Verbatim, format!("  {}", report.public_key)),
    );

    let secret = match &report.shared {
        Some(held_shares) => describe_shares(held_shares),
        None if report.loaded => "secret key on this node".to_owned(),
        None => "no secret key on this node".to_owned(),
    };
    let Some(enrolled) = &report.enrolled else {
        let advice = if has_competing_cluster {
            ""
        } else {
            "; run `quorate key enroll`"
        };
        output::print(&Text::plain(format!("  not enrolled, {secret}{advice}")));
        return;
    };

    if enrolled.policy.is_placeholder_for(&report.public_key) {
        output::print(&Text::new(Style::Warning, "  stopped").then(
            Style::Plain,
            ", because its recovery was interrupted; run the recovery command again",
        ));
        return print_watermarks(enrolled);
    }

    let state = if enrolled.enabled {
        Text::new(Style::Success, "  enabled")
    } else {
        Text::new(Style::Warning, "  disabled")
    };
    output::print(&state.then(
        Style::Plain,
        format!(", {secret}, generation {}", enrolled.generation),
    ));
    if let Some(state) = use_on_chain {
        output::print(&Text::plain(format!("  on the chain: {}", state.name())));
    }
    if !enrolled.enabled && !has_competing_cluster && use_on_chain != Some(KeyState::Replaced) {
        output::print(
            &Text::plain(
                "  To resume signing, make sure that no other signer is using the key, then run ",
            )
            .then(Style::Command, format!("`quorate key enable {hash}`")),
        );
    }

    for line in describe::policy(&enrolled.policy) {
        output::print(&Text::plain(line));
    }
    print_watermarks(enrolled);
}

fn describe_shares(held_shares: &HeldShares) -> String {
    let newest = held_shares.shares.last().map(ToString::to_string);
    let mut text = format!("share on this node ({})", newest.unwrap_or_default());
    if !held_shares.old_split_ids().is_empty() {
        text.push_str(" and an old share");
    }
    if held_shares.has_whole_key {
        text.push_str(" and the full key");
    }
    text
}

fn print_watermarks(enrolled: &KeyPolicyReport) {
    if enrolled.watermarks.is_empty() {
        return;
    }

    let mut table = Table::default().indented(4);
    for watermark in &enrolled.watermarks {
        let round = if watermark.round == Round::MAX {
            "all rounds".to_owned()
        } else {
            format!("round {}", watermark.round)
        };
        table.row([
            Text::plain(watermark.chain.to_string()),
            Text::plain(watermark.kind.to_string()),
            Text::plain(format!("level {}", watermark.level)),
            Text::plain(round),
            Text::new(
                Style::Dim,
                watermark_label(watermark, enrolled.policy.signatures),
            ),
        ]);
    }

    output::line("  high watermarks:");
    output::table(&table);
}

fn watermark_label(watermark: &WatermarkReport, mode: SignatureMode) -> &'static str {
    if watermark.closed {
        return "(closed)";
    }
    if watermark.signature.is_some() {
        return "(signed)";
    }

    match mode {
        SignatureMode::Recorded => "(no signature yet)",
        // These modes can return a signature without recording it, so its absence means nothing.
        SignatureMode::Auto | SignatureMode::Deterministic => "",
    }
}

#[cfg(test)]
mod tests {
    use tezos::{ChainId, Kind, Level};

    use super::*;

    #[test]
    fn a_missing_signature_is_reported_only_if_signatures_are_always_recorded() {
        let mut watermark = WatermarkReport {
            chain: ChainId::MAINNET,
            kind: Kind::Block,
            level: Level::ZERO,
            round: Round::ZERO,
            closed: false,
            digest: None,
            signature: None,
            signature_remembered: false,
        };
        let modes = [
            SignatureMode::Recorded,
            SignatureMode::Auto,
            SignatureMode::Deterministic,
        ];
        assert_eq!(
            modes.map(|mode| watermark_label(&watermark, mode)),
            ["(no signature yet)", "", ""]
        );

        watermark.closed = true;
        assert_eq!(
            modes.map(|mode| watermark_label(&watermark, mode)),
            ["(closed)"; 3]
        );
    }
}
