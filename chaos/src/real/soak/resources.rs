//! Measures the nodes' memory, file descriptors and disk use, and decides whether they are leaking.
//!
//! Memory has only a ceiling, because it can rise by several MiB at once without a leak: a node's
//! work moves between threads, and glibc gives them separate heaps (arenas). A leak is detected
//! once it fills the gap between the peak and the ceiling, so a longer run detects a slower leak.

use std::collections::BTreeMap;
use std::fs;

use serde::Serialize;

use super::plan::LONG_LIVED;
use crate::real::error::ScenarioError;
use crate::real::machine::Machine;
use crate::real::world::World;

/// A trend needs at least this many samples in each quarter of the run.
const QUARTER_MIN: usize = 3;

pub(super) const RESOURCES: [Resource; 3] = [
    Resource {
        name: "Anonymous memory (KiB)",
        read: |usage| usage.memory_kib,
        // The allocator retains memory in steps of several MiB, which a trend mistakes for a leak.
        growth: None,
        // This leaves room for such a step once the entry cache and the memtables are full.
        ceiling: 40 << 10,
    },
    Resource {
        name: "File descriptors",
        read: |usage| usage.descriptors,
        growth: Some(AllowedGrowth {
            noise: 5,
            log_per_level: 0,
            log_max: 0,
        }),
        ceiling: 128,
    },
    Resource {
        name: "Data directory (KiB)",
        read: |usage| usage.disk_kib,
        growth: Some(AllowedGrowth {
            // The write-ahead log grows in steps of 1 MiB.
            noise: 1_280,
            // A level adds about 6.4 entries, so the retained log takes 3,500 levels to fill.
            log_per_level: 5,
            log_max: 32 << 10,
        }),
        // The reserve file, plus the bound that the store's test enforces over a million entries.
        ceiling: (64 + 48) << 10,
    },
];

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Usage {
    /// Excludes mapped files, which grow whenever the node first runs a piece of its code.
    pub(super) memory_kib: u64,
    pub(super) descriptors: u64,
    pub(super) disk_kib: u64,
}

impl Usage {
    fn of(machine: Machine<'_>) -> Result<Self, ScenarioError> {
        let pid = machine.process().pid().unwrap_or_default();
        let file = format!("/proc/{pid}/status");
        let status = fs::read_to_string(&file).map_err(ScenarioError::file(&file))?;
        let kib = |field: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(field));
            line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok())
                .ok_or_else(|| ScenarioError::step(format!("{file} lacks {field}")))
        };

        let directory = format!("/proc/{pid}/fd");
        let descriptors = fs::read_dir(&directory).map_err(ScenarioError::file(&directory))?;
        Ok(Self {
            memory_kib: kib("RssAnon:")?.saturating_add(kib("VmSwap:")?),
            descriptors: u64::try_from(descriptors.count()).unwrap_or(u64::MAX),
            disk_kib: machine.disk()?.stats().used_bytes / 1024,
        })
    }
}

/// The usage of every machine, between two faults.
#[derive(Debug, Serialize)]
pub(super) struct Sample {
    /// The number of levels so far.
    pub(super) levels: u64,
    pub(super) machines: BTreeMap<u64, Usage>,
}

impl Sample {
    pub(super) fn take(world: &World, levels: usize) -> Result<Self, ScenarioError> {
        let mut machines = BTreeMap::new();
        for machine in world.machines() {
            machines.insert(machine.id(), Usage::of(machine)?);
        }
        Ok(Self {
            levels: u64::try_from(levels).unwrap_or(u64::MAX),
            machines,
        })
    }
}

/// A resource and its limits.
pub(super) struct Resource {
    pub(super) name: &'static str,
    read: fn(&Usage) -> u64,
    /// `None` if only the ceiling is checked.
    growth: Option<AllowedGrowth>,
    /// The most that any node may use.
    pub(super) ceiling: u64,
}

struct AllowedGrowth {
    /// The growth that is allowed regardless of time, such as from becoming the leader.
    noise: u64,
    /// The growth that one level's log entries explain. With default settings, it takes hours to
    /// fill the retained Raft log, the memtables and the write-ahead log.
    log_per_level: u64,
    /// The most that log entries can explain, however long the run is.
    log_max: u64,
}

/// The long-lived node's lowest usage in the second and the last quarter of the samples.
///
/// The first quarter is a warm-up. Minimums ignore spikes and the teeth of a sawtooth, whereas a
/// leak raises them too.
pub(super) struct Trend {
    pub(super) early: u64,
    pub(super) late: u64,
    pub(super) allowed_growth: u64,
}

impl Resource {
    /// Returns `None` if there are too few samples, or only the ceiling is checked.
    pub(super) fn trend(&self, samples: &[Sample]) -> Option<Trend> {
        let growth = self.growth.as_ref()?;
        let length = samples.len() / 4;
        if length < QUARTER_MIN {
            return None;
        }
        let second = samples.chunks(length).nth(1)?;
        let last = samples.rchunks(length).next()?;

        let lowest = |quarter: &[Sample]| {
            quarter
                .iter()
                .filter_map(|sample| sample.machines.get(&LONG_LIVED))
                .map(self.read)
                .min()
        };
        let levels = last.first()?.levels.saturating_sub(second.first()?.levels);
        let log_growth = growth
            .log_per_level
            .saturating_mul(levels)
            .min(growth.log_max);
        Some(Trend {
            early: lowest(second)?,
            late: lowest(last)?,
            allowed_growth: growth.noise.saturating_add(log_growth),
        })
    }

    /// Returns the highest usage of any node.
    pub(super) fn peak(&self, samples: &[Sample]) -> u64 {
        let usages = samples.iter().flat_map(|sample| sample.machines.values());
        usages.map(self.read).max().unwrap_or_default()
    }

    pub(super) fn failure(&self, samples: &[Sample]) -> Option<String> {
        let Self { name, ceiling, .. } = self;
        let peak = self.peak(samples);
        if peak > *ceiling {
            return Some(format!(
                "{name} reached {peak}, above the limit of {ceiling}"
            ));
        }

        let Trend {
            early,
            late,
            allowed_growth,
        } = self.trend(samples)?;
        (late.saturating_sub(early) > allowed_growth)
            .then(|| format!("{name} grew from {early} to {late}, by more than {allowed_growth}"))
    }
}
