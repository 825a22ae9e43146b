//! The list of problems, and the bakers of each key, as metrics.

use std::fmt;
use std::sync::Weak;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use status::Code;

use super::health::family;
use crate::facts::Observer;

/// Weak, because the observer has the metrics.
#[derive(Debug)]
pub(crate) struct ProblemMetric(pub(crate) Weak<Observer>);

impl Collector for ProblemMetric {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let status = self
            .0
            .upgrade()
            .map(|observer| observer.status())
            .unwrap_or_default();
        // The alert says to start a baker, and a shared key must have only one.
        let levels = status
            .enrolled
            .values()
            .filter(|key| key.enabled && !status.shared_keys.contains(&key.hash))
            .flat_map(|key| {
                key.bakers.iter().map(|(baker, level)| {
                    (
                        vec![("key", key.hash.to_string()), ("baker", baker.to_string())],
                        level.get(),
                    )
                })
            });
        family(
            &mut encoder,
            "baker_level",
            "Last level that a baker got, if its key has several authorized keys",
            levels,
        )?;
        let problems = status.problems();
        let has = |code: &Code| i64::from(problems.iter().any(|problem| problem.code == *code));
        let samples = Code::ALL
            .iter()
            .map(|code| (vec![("code", code.name().to_owned())], has(code)));
        family(
            &mut encoder,
            "problem",
            "1 while `quorate cluster status` lists a problem with this code",
            samples,
        )
    }
}
