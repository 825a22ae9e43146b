//! The list of problems as a metric.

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
        let problems = self.0.upgrade().map(|observer| observer.status().problems()).unwrap_or_default();
        let has = |code: &Code| i64::from(problems.iter().any(|problem| problem.code == *code));
        let samples = Code::ALL.iter().map(|code| (vec![("code", code.name().to_owned())], has(code)));
        family(&mut encoder, "problem", "1 while `quorate cluster status` lists a problem with this code", samples)
    }
}
