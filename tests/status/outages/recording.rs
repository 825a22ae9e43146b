//! Stores the metrics scraped during an outage, and converts them to input for `promtool`.
//!
//! A line has the instances, the series and its values, in the notation of `promtool test rules`:
//! `1+2x3` is `1 3 5 7`, and `_` is a scrape that did not return the series.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// The time between two scrapes of a recording.
pub(super) const STEP_SECONDS: u64 = 15;

/// The number of scrapes in a minute.
pub(super) const MINUTE: usize = 4;

/// The values of each series, by instance and name with labels.
#[derive(Debug, Default)]
pub(super) struct Recording(BTreeMap<(String, String), Vec<Option<i64>>>);

impl Recording {
    pub(super) fn add(&mut self, scrape: usize, instance: &str, series: &str, value: i64) {
        let name = (instance.to_owned(), series.to_owned());
        let values = self.0.entry(name).or_default();
        values.resize(scrape, None);
        values.push(Some(value));
    }

    /// Serializes the recording. To save space, this keeps only the first all-zero series of each
    /// counter and instance, which doesn't affect sums or increases.
    pub(super) fn text(&self) -> String {
        let mut lines = BTreeMap::<_, Vec<&str>>::new();
        let mut zeros = BTreeSet::new();
        for ((instance, series), values) in &self.0 {
            let metric = series.split('{').next().unwrap();
            let is_zero = values.iter().flatten().all(|value| *value == 0);
            if metric.ends_with("_total") && is_zero {
                let is_first = zeros.insert((instance, metric));
                if !is_first {
                    continue;
                }
            }

            let same = lines.entry((series, compress(values))).or_default();
            same.push(instance);
        }

        let mut text = String::new();
        for ((series, values), instances) in lines {
            writeln!(text, "{} {series} {values}", instances.join(",")).unwrap();
        }
        text
    }

    pub(super) fn parse(text: &str) -> Self {
        let mut series = BTreeMap::new();
        for line in text.lines() {
            let (instances, rest) = line.split_once(' ').unwrap();
            let (name, values) = rest.split_once(' ').unwrap();
            for instance in instances.split(',') {
                series.insert((instance.to_owned(), name.to_owned()), expand(values));
            }
        }
        Self(series)
    }

    /// Returns the names of all series, with their labels.
    pub(super) fn series(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(|(_, series)| series.as_str())
    }

    /// Returns the length in scrapes.
    pub(super) fn len(&self) -> usize {
        self.0.values().map(Vec::len).max().unwrap()
    }

    /// Extends a steady state by repeating the minute before scrape `end`. Counters keep increasing
    /// at that minute's rate.
    pub(super) fn stretch(&mut self, end: usize, minutes: usize) {
        let length = self.len();
        for values in self.0.values_mut() {
            values.resize(length, None);
            let (before, after) = values.split_at(end);
            let minute = &before[end - MINUTE..];
            let rise = match (before[end - MINUTE - 1], before[end - 1]) {
                (Some(first), Some(last)) => last - first,
                _ => 0,
            };

            let mut longer = before.to_vec();
            let mut offset = 0;
            for _ in 0..minutes {
                offset += rise;
                longer.extend(minute.iter().map(|value| value.map(|value| value + offset)));
            }

            let mut last = before[end - 1];
            for value in after {
                // Counters reset when their node restarts.
                if value.is_some() && *value < last {
                    offset = 0;
                }
                last = value.or(last);
                longer.push(value.map(|value| value + offset));
            }
            *values = longer;
        }
    }

    /// Returns `promtool` input that keeps one in `every` scrapes. Like Prometheus, this staggers
    /// the targets across the scrape interval.
    pub(super) fn input(&self, job: &str, every: usize) -> String {
        let mut input = String::new();
        let instances = self.0.keys().filter(|(_, series)| series == "up");
        let instances: Vec<_> = instances.map(|(instance, _)| instance).collect();

        for ((instance, series), values) in &self.0 {
            let number = instances.iter().position(|other| *other == instance);
            let offset = number.unwrap() * every / instances.len();

            let mut existed = false;
            let values = (0..self.len()).map(|scrape| {
                if scrape % every != offset {
                    return "_".to_owned();
                }

                let value = values.get(scrape).copied().flatten();
                // Prometheus marks a series as stale when it disappears from a scrape.
                let text = match value {
                    Some(value) => value.to_string(),
                    None if existed => "stale".to_owned(),
                    None => "_".to_owned(),
                };
                existed = value.is_some();
                text
            });
            let values = values.collect::<Vec<_>>().join(" ");

            let labels = format!("job=\"{job}\",instance=\"{instance}\"");
            let series = match series.split_once('{') {
                Some((name, others)) => format!("{name}{{{labels},{others}"),
                None => format!("{series}{{{labels}}}"),
            };
            writeln!(
                input,
                "      - {{ series: '{series}', values: '{values}' }}"
            )
            .unwrap();
        }
        input
    }
}

/// Encodes each arithmetic progression as a single term.
fn compress(values: &[Option<i64>]) -> String {
    let mut terms = Vec::new();
    let mut rest = values;
    while let [first, others @ ..] = rest {
        let rise = match (first, others.first()) {
            (Some(first), Some(Some(second))) => Some(second - first),
            _ => None,
        };
        let continues = |pair: &&[Option<i64>]| match (rise, pair) {
            (Some(rise), [Some(one), Some(next)]) => next - one == rise,
            (None, [None, None]) => first.is_none(),
            _ => false,
        };

        let mut count = rest.windows(2).take_while(continues).count();
        if count == 1 && first.is_some() {
            count = 0; // two values are shorter than a term for both
        }

        terms.push(match (first, rise.unwrap_or(0)) {
            (None, _) => format!("_x{}", count + 1),
            (Some(value), _) if count == 0 => value.to_string(),
            (Some(value), 0) => format!("{value}x{count}"),
            (Some(value), rise) => format!("{value}{rise:+}x{count}"),
        });
        rest = &rest[count + 1..];
    }
    terms.join(" ")
}

fn expand(text: &str) -> Vec<Option<i64>> {
    let expand = |term: &str| {
        let (start, count) = term.split_once('x').unwrap_or((term, "0"));
        let count: i64 = count.parse().unwrap();
        if start == "_" {
            return vec![None; count.try_into().unwrap()];
        }

        let sign = start.rfind(['+', '-']).filter(|at| *at > 0);
        let (first, rise) = start.split_at(sign.unwrap_or(start.len()));
        let first: i64 = first.parse().unwrap();
        let rise: i64 = if rise.is_empty() {
            0
        } else {
            rise.parse().unwrap()
        };
        (0..=count).map(|n| Some(first + n * rise)).collect()
    };

    text.split(' ').flat_map(expand).collect()
}

#[test]
fn compressed_values_round_trip() {
    let values = [
        None,
        None,
        Some(1),
        Some(1),
        Some(1),
        Some(-3),
        Some(-1),
        Some(1),
        None,
        Some(7),
    ];
    assert_eq!(compress(&values), "_x2 1x2 -3+2x2 _x1 7");
    assert_eq!(expand(&compress(&values)), values);
}

#[test]
fn a_counter_continues_in_a_stretched_recording() {
    let mut recording = Recording::parse("n1 requests 0+3x5 20 2 5");
    recording.stretch(5, 2);
    assert_eq!(recording.text(), "n1 requests 0+3x13 44 2 5\n");
}
