//! Decides when the heartbeats stop, so that the baker's phone rings.

use std::collections::BTreeMap;

use crate::{Code, Cost, Status};

/// A problem that costs rewards soon rings after this number of minutes. A reboot takes less.
const PATIENCE: u64 = 15;
/// The heartbeats then pause for this number of minutes, which is longer than the grace time of the manual.
const PAUSE: u64 = 10;
/// That repeats once a day. In between, the alarm is armed for a real outage.
const DAY: u64 = 24 * 60;

/// How long the problems that cost rewards soon have lasted. Each node has one, so the next leader continues.
#[derive(Debug, Default)]
pub struct AlertState(BTreeMap<Code, (u64, u64)>);

impl AlertState {
    /// Takes the status at a time, in milliseconds since any moment. Returns why no heartbeat may be sent.
    pub fn pause_reason(&mut self, status: &Status, now_ms: u64) -> Option<String> {
        let minutes_since = |then_ms| {
            now_ms
                .saturating_sub(then_ms)
                .checked_div(status.minute_ms)
                .unwrap_or(0)
        };
        let mut pause = None;
        for problem in status
            .problems()
            .into_iter()
            .filter(|problem| problem.cost == Cost::Soon)
        {
            // The others are the changing reasons why no node may fail.
            let is_separate = matches!(
                problem.code,
                Code::Balancer | Code::KeyNeeded | Code::NewProtocol
            );
            let topic = if is_separate {
                problem.code
            } else {
                Code::NoSpare
            };
            let (first_ms, last_ms) = self.0.entry(topic).or_insert((now_ms, now_ms));
            *last_ms = now_ms;
            if minutes_since(*first_ms)
                .checked_sub(PATIENCE)
                .is_some_and(|minutes| minutes % DAY < PAUSE)
            {
                pause.get_or_insert_with(|| problem.to_string());
            }
        }
        // A node that comes back for some seconds has not mended anything.
        self.0
            .retain(|_, (_, last_ms)| minutes_since(*last_ms) == 0);
        status.not_baking.clone().or(pause)
    }
}
