//! Builds histories by hand.
//!
//! Methods such as `sign` and `heal` append everything that a correct cluster would report. Others
//! append a single event and return its line number, so that a test can omit or reorder steps.

use std::collections::BTreeMap;

use checker::history::{
    Action, Entry, Event, HighWatermark, Key, Kind, Line, OperatorReply, SignatureMode,
};
use checker::{CheckResult, Invariant, check};

use crate::baker::{Baker, Message};

/// The initial voters in every history.
pub(crate) const NODES: [u64; 3] = [1, 2, 3];

/// The level that is signed after healing, far above any that a test uses.
pub(crate) const FINAL_LEVEL: i32 = 1_000_000;

/// A history under construction. It begins with node 1 elected in term 1.
pub(crate) struct HistoryBuilder {
    pub(crate) lines: Vec<Line>,
    /// The key for the following requests and signatures.
    pub(crate) baker: Baker,
    at_us: u64,
    last_request: u64,
    last_command: u64,
    index: u64,
    /// The client that sends the following requests.
    pub(crate) client: u64,
    pub(crate) term: u64,
    pub(crate) leader: u64,
    /// The watermarks that each node has applied, for its state reports.
    watermarks: BTreeMap<u64, BTreeMap<(String, Kind), HighWatermark>>,
}

impl HistoryBuilder {
    /// Starts a run with a tz1 key.
    pub(crate) fn new() -> Self {
        Self::for_baker(Baker::tz1(1))
    }

    /// Starts a run with the key of `baker`.
    pub(crate) fn for_baker(baker: Baker) -> Self {
        let key = baker.enrollment(0, Vec::new());
        Self::with_keys(baker, vec![key])
    }

    /// Starts a run with these keys.
    pub(crate) fn with_keys(baker: Baker, keys: Vec<Key>) -> Self {
        let mut history = Self {
            lines: Vec::new(),
            baker,
            at_us: 1_000,
            last_request: 0,
            last_command: 0,
            index: 10,
            client: 1,
            term: 0,
            leader: 1,
            watermarks: BTreeMap::new(),
        };
        history.bootstrap(keys);
        history
    }

    fn bootstrap(&mut self, keys: Vec<Key>) {
        self.push(Event::Run {
            scenario: "by hand".to_owned(),
            seed: Some(7),
            nodes: NODES.to_vec(),
            keys,
        });
        for node in NODES {
            self.push(Event::Boot { node, counter: 1 });
        }
        self.elect(1);
    }

    /// Ends this run, and recovers its key in a new cluster.
    pub(crate) fn recover(&mut self) {
        self.heal();
        self.index = 10;
        self.term = 0;
        self.watermarks.clear();
        self.bootstrap(vec![self.baker.enrollment(0, Vec::new())]);
    }

    /// Appends an event and returns its line number.
    pub(crate) fn push(&mut self, event: Event) -> usize {
        self.at_us += 10;
        let at_us = self.at_us;
        self.lines.push(Line { at_us, event });
        self.lines.len()
    }

    pub(crate) fn last_event_us(&self) -> u64 {
        self.lines.last().unwrap().at_us
    }

    pub(crate) fn wait_us(&mut self, time_us: u64) {
        self.at_us += time_us;
    }

    pub(crate) fn boot(&mut self, node: u64, counter: u64) -> usize {
        self.push(Event::Boot { node, counter })
    }

    /// Elects a leader for the next term.
    pub(crate) fn elect(&mut self, leader: u64) {
        self.term += 1;
        self.leader = leader;

        let follower = leader % 3 + 1;
        for node in [leader, follower] {
            self.vote(node, self.term, leader);
        }
        self.became_leader(leader, self.term);
    }

    pub(crate) fn vote(&mut self, node: u64, term: u64, candidate: u64) -> usize {
        self.push(Event::Vote {
            node,
            term,
            candidate,
        })
    }

    pub(crate) fn became_leader(&mut self, node: u64, term: u64) -> usize {
        self.push(Event::BecameLeader { node, term })
    }

    /// Sends a request to node 1 and returns its ID.
    pub(crate) fn request(&mut self, message: &Message) -> u64 {
        self.request_raw(self.baker.address.clone(), message.to_hex())
    }

    pub(crate) fn request_raw(&mut self, key: String, bytes: String) -> u64 {
        self.last_request += 1;
        let request = self.last_request;
        self.push(Event::Asked {
            request,
            client: self.client,
            node: 1,
            key,
            bytes,
        });
        request
    }

    pub(crate) fn next_entry(&mut self) -> Entry {
        self.index += 1;
        Entry {
            term: self.term,
            index: self.index,
        }
    }

    pub(crate) fn durable(
        &mut self,
        node: u64,
        entry: Entry,
        watermark: Option<HighWatermark>,
    ) -> usize {
        self.push(Event::Durable {
            node,
            entry,
            watermark,
        })
    }

    pub(crate) fn applied(&mut self, node: u64, entry: Entry, watermark: HighWatermark) -> usize {
        let watermarks = self.watermarks.entry(node).or_default();
        watermarks.insert((watermark.key.clone(), watermark.kind), watermark.clone());
        self.push(Event::Applied {
            node,
            entry,
            watermark,
        })
    }

    /// Reports that a keystore produced a signature.
    pub(crate) fn produced(&mut self, node: u64, message: &Message, signature: &str) -> usize {
        self.push(Event::Signed {
            node,
            key: self.baker.address.clone(),
            bytes: message.to_hex(),
            signature: signature.to_owned(),
        })
    }

    pub(crate) fn released(
        &mut self,
        node: u64,
        entry: Option<Entry>,
        message: &Message,
        signature: &str,
    ) -> usize {
        self.push(Event::Released {
            node,
            entry,
            key: self.baker.address.clone(),
            bytes: message.to_hex(),
            signature: signature.to_owned(),
        })
    }

    pub(crate) fn answered(&mut self, request: u64, status: u16, signature: Option<&str>) -> usize {
        self.push(Event::Answered {
            request,
            status,
            signature: signature.map(str::to_owned),
            text: String::new(),
        })
    }

    /// Grants a message on all nodes.
    pub(crate) fn grant(&mut self, message: &Message) -> Entry {
        self.grant_on(message, &NODES)
    }

    /// Stores and applies a grant, but only on `nodes`.
    pub(crate) fn grant_on(&mut self, message: &Message, nodes: &[u64]) -> Entry {
        let entry = self.next_entry();
        let watermark = message.watermark(&self.baker);

        for node in nodes {
            self.durable(*node, entry, Some(watermark.clone()));
        }
        for node in nodes {
            self.applied(*node, entry, watermark.clone());
        }
        entry
    }

    /// Grants a message again, which changes no watermark.
    pub(crate) fn grant_again(&mut self, message: &Message, nodes: &[u64]) {
        let entry = self.next_entry();
        for node in nodes {
            self.durable(*node, entry, Some(message.watermark(&self.baker)));
        }
    }

    /// Stores an entry without a watermark, such as a signature record or a permit, on all nodes.
    pub(crate) fn record(&mut self) -> Entry {
        let entry = self.next_entry();
        for node in NODES {
            self.durable(node, entry, None);
        }
        entry
    }

    /// Sends a request, serves it and returns its ID.
    pub(crate) fn sign(&mut self, message: &Message) -> u64 {
        let request = self.request(message);
        self.serve(request, message);
        request
    }

    /// Takes a request through every step from the grant to the response.
    pub(crate) fn serve(&mut self, request: u64, message: &Message) {
        let signature = self.baker.sign(message);
        let leader = self.leader;

        let mut entry = self.grant(message);
        self.produced(leader, message, &signature);
        if self.baker.signatures == SignatureMode::Recorded {
            entry = self.record();
        }

        self.released(leader, Some(entry), message, &signature);
        self.answered(request, 200, Some(&signature));
    }

    /// Has node 1 sign a message and respond, citing `entry` as its authorization. Returns the line
    /// number of the release.
    pub(crate) fn complete(&mut self, request: u64, message: &Message, entry: Entry) -> usize {
        let signature = self.baker.sign(message);
        self.produced(1, message, &signature);
        let release_line = self.released(1, Some(entry), message, &signature);
        self.answered(request, 200, Some(&signature));
        release_line
    }

    /// Requests a signed message again, which returns the recorded signature.
    pub(crate) fn replay(&mut self, message: &Message) -> u64 {
        let request = self.request(message);
        self.grant_again(message, &NODES);
        let signature = self.baker.sign(message);
        self.released(self.leader, None, message, &signature);
        self.answered(request, 200, Some(&signature));
        request
    }

    pub(crate) fn command(&mut self, action: Action) -> u64 {
        self.last_command += 1;
        let command = self.last_command;
        self.push(Event::OperatorAsked { command, action });
        command
    }

    pub(crate) fn replied(&mut self, command: u64, reply: OperatorReply) -> usize {
        self.push(Event::OperatorReplied { command, reply })
    }

    /// Reports that all faults are healed, with a deadline of one second to sign a new level.
    pub(crate) fn healed(&mut self) -> usize {
        self.push(Event::Healed {
            bound_us: 1_000_000,
            nodes: NODES.to_vec(),
        })
    }

    /// Reports the state of all nodes.
    pub(crate) fn report_states(&mut self) {
        for node in NODES {
            self.report_state(node, |_| true);
        }
    }

    pub(crate) fn report_state(
        &mut self,
        node: u64,
        keep: impl Fn(&HighWatermark) -> bool,
    ) -> usize {
        let watermarks = self
            .watermarks
            .get(&node)
            .cloned()
            .unwrap_or_default()
            .into_values()
            .filter(keep)
            .collect();
        self.push(Event::State { node, watermarks })
    }

    /// Ends a run: heals it, signs a new level and reports the states.
    pub(crate) fn heal(&mut self) {
        self.healed();
        self.sign(&Message::attestation(FINAL_LEVEL, 0));
        self.report_states();
    }

    pub(crate) fn check(&self) -> CheckResult {
        check(&self.lines)
    }

    pub(crate) fn heal_and_check(mut self) -> CheckResult {
        self.heal();
        self.check()
    }
}

#[track_caller]
pub(crate) fn assert_no_violation(result: &CheckResult) {
    assert!(result.is_ok(), "{:#?}", result.violations);
}

/// Asserts that there is exactly one violation, whose description contains `text`.
#[track_caller]
pub(crate) fn assert_violation(result: &CheckResult, invariant: Invariant, text: &str) {
    let violations = &result.violations;
    assert_eq!(violations.len(), 1, "{violations:#?}");
    assert_eq!(violations[0].invariant, invariant, "{violations:#?}");
    assert!(violations[0].text.contains(text), "{violations:#?}");
}

/// Like [`assert_violation`], and also checks which lines the violation cites.
#[track_caller]
pub(crate) fn assert_violation_at(
    result: &CheckResult,
    invariant: Invariant,
    text: &str,
    lines: &[usize],
) {
    assert_violation(result, invariant, text);
    assert_eq!(
        result.violations[0].lines, lines,
        "{:#?}",
        result.violations
    );
}
