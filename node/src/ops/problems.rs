//! Exports the problem list, the cycle's allowances and the progress of redundant bakers as metrics.

use std::fmt;
use std::sync::Weak;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use status::{Code, Status, severity_labels};

use super::health::family;
use crate::facts::Observer;

/// Holds a weak reference to avoid a cycle, since the observer holds the metrics registry.
#[derive(Debug)]
pub(crate) struct ProblemMetric(pub(crate) Weak<Observer>);

impl Collector for ProblemMetric {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let status = self
            .0
            .upgrade()
            .map_or_default(|observer| observer.status());

        encode_baker_levels(&mut encoder, &status)?;
        encode_allowances(&mut encoder, &status)?;
        encode_problems(&mut encoder, &status)?;
        encode_severities(&mut encoder, &status)
    }
}

fn encode_baker_levels(encoder: &mut DescriptorEncoder<'_>, status: &Status) -> fmt::Result {
    // The alert on this metric advises restarting the lagging baker. That would be unsafe for a
    // threshold key, which must have only one.
    let samples = status
        .enrolled
        .values()
        .filter(|key| key.enabled && !status.shared_keys.contains(&key.hash))
        .flat_map(|key| {
            key.last_level_by_baker.iter().map(|(baker, level)| {
                let labels = vec![("key", key.hash.to_string()), ("baker", baker.to_string())];
                (labels, level.get())
            })
        });

    let help = "Last level signed for each baker of a key with several authorized keys";
    family(encoder, "baker_level", help, samples)
}

/// An unknown allowance has no series, because 0 would mean that the rewards are safe.
fn encode_allowances(encoder: &mut DescriptorEncoder<'_>, status: &Status) -> fmt::Result {
    let allowances = || {
        status.keys.iter().flat_map(|stats| {
            stats.allowance.by_reward().map(|(reward, allowance)| {
                let labels = vec![
                    ("key", stats.key.to_string()),
                    ("reward", reward.to_owned()),
                ];
                (labels, allowance)
            })
        })
    };

    let used =
        allowances().map(|(labels, allowance)| (labels, f64::from(allowance.used_percent) / 100.0));
    let help = "Share of the current cycle's allowed misses that the key's baker has used";
    family(encoder, "allowance_used_ratio", help, used)?;

    let lost = allowances().map(|(labels, allowance)| (labels, i64::from(allowance.is_lost)));
    let help = "1 if the key's baker has lost this reward for the current cycle";
    family(encoder, "reward_lost", help, lost)
}

fn encode_problems(encoder: &mut DescriptorEncoder<'_>, status: &Status) -> fmt::Result {
    let problems = status.problems();
    let samples = Code::ALL.iter().map(|code| {
        let is_present = problems.iter().any(|problem| problem.code == *code);
        (
            vec![("code", code.name().to_owned())],
            i64::from(is_present),
        )
    });

    let help = "1 while `quorate status` lists a problem with this code";
    family(encoder, "problem", help, samples)
}

fn encode_severities(encoder: &mut DescriptorEncoder<'_>, status: &Status) -> fmt::Result {
    let samples = severity_labels(status)
        .into_iter()
        .map(|labels| (labels, 1_i64));

    let help = "1 for each problem that `quorate status` lists, with its severity and alert topic";
    family(encoder, "problem_severity", help, samples)
}
