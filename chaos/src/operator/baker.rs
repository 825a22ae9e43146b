//! A baker that tries to obtain conflicting attestations.
//!
//! At each level, one message goes through HAProxy. Each machine also receives messages that no
//! other machine does, so two independent signers never sign the same bytes by chance.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use cli::dev::message::consensus;
use test_kit::wait_for_blocking;
use tezos::authentication::authentication_message;
use tezos::{ChainId, Kind, Level, LevelRound, Round};

use super::balancer::NODE_HEADER;
use super::http;
use super::lab::Lab;
use super::machine::{Machine, machines_named_in};
use super::view::View;

/// How long the request through HAProxy waits for the requests for old levels.
const PAUSE: Duration = Duration::from_millis(100);

// A message's content is the machine number (0 for HAProxy), plus at most one of these flags.
const CONFLICTING: u64 = 0x10;
const OLD_LEVEL: u64 = 0x20;

/// How long the baker waits after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How long the other messages wait for the one that goes through HAProxy.
const HEAD_START: Duration = Duration::from_millis(700);

/// Starts one thread for HAProxy and one for each machine.
pub(super) fn start(lab: &Arc<Lab>) {
    lab.spawn(request_through_balancer);
    for number in lab.machines.iter().map(|machine| machine.number) {
        lab.spawn(move |lab| {
            if let Some(machine) = lab.machine(number) {
                request_from_machine(lab, machine);
            }
        });
    }
}

/// Requests an attestation through HAProxy at every level, until the process exits.
fn request_through_balancer(lab: &Lab) {
    each_level(
        lab,
        || false,
        |level| {
            // Requests for old levels go first, because signing a new level rules them out.
            thread::sleep(PAUSE);
            let status = request_signature(lab, Ipv4Addr::LOCALHOST, level, 0);
            if status == Some(200) {
                lab.chain.attest(level);
            }
            lab.baker
                .last_balanced_level
                .store(level, Ordering::Relaxed);
            status
        },
    );
}

/// Requests conflicting attestations from one machine at every level, until the process exits.
fn request_from_machine(lab: &Lab, machine: &Machine) {
    let ip = machine.ip();
    let content = u64::from(machine.number);

    each_level(
        lab,
        || machine.state().is_starting,
        |level| {
            if !machine.state().reaches_baker() {
                return None;
            }

            // Request an old level again, as a baker does after a restart.
            let last = lab.judge.lock().signed_below(level);
            if let Some(last) = last {
                request_signature(lab, ip, last, content | OLD_LEVEL)?;
            }

            // At every fourth level, all requests race instead of letting HAProxy go first.
            let may_send =
                || level % 4 == 0 || lab.baker.last_balanced_level.load(Ordering::Relaxed) >= level;
            wait_for_blocking("the request through HAProxy", HEAD_START, may_send).ok();
            request_signature(lab, ip, level, content)?;
            request_signature(lab, ip, level, content | CONFLICTING)
        },
    );
}

/// Retries each level until it is signed or refused. Retries are urgent while a node is starting,
/// because its first request must arrive before it has discovered any other node.
fn each_level(lab: &Lab, is_urgent: impl Fn() -> bool, ask: impl Fn(u32) -> Option<u16>) {
    let mut done = 0;
    loop {
        let level = lab.chain.level();
        if level != done {
            match ask(level) {
                Some(..500) => done = level,
                _ => {
                    wait_for_blocking("an urgent request", RETRY_DELAY, &is_urgent).ok();
                }
            }
        }
        thread::sleep(Duration::from_millis(if is_urgent() { 5 } else { 50 }));
    }
}

/// Sends one message, reports any signature to the judge, and returns the HTTP status.
fn request_signature(lab: &Lab, to: Ipv4Addr, level: u32, content: u64) -> Option<u16> {
    let key = lab.key.public_key();
    let at = LevelRound::new(Level::new(level)?, Round::new(0)?);
    let message = consensus(
        key.curve(),
        Kind::Attestation,
        ChainId::MAINNET,
        at,
        content,
    );

    let mut path = format!("/keys/{}", key.hash());
    if lab.has_threshold_key {
        let signature = lab
            .baker
            .authorized_key
            .sign(&authentication_message(&key.hash(), &message));
        path = format!("{path}?version=3&authentication={signature}");
    }

    let (requested_at, views_before) = {
        let judge = lab.judge.lock();
        (judge.clock, judge.views.clone())
    };
    let response = http::request(to, 6732, &path, &format!("\"{}\"", hex::encode(message)));
    if content < CONFLICTING {
        let summary = match &response {
            Some(response) => format!("{} {:.200}", response.status, response.body.trim()),
            None => "no response".to_owned(),
        };
        lab.baker.last_responses.lock().insert(to, summary);
    }

    let response = response?;
    if response.status != 200 {
        return Some(response.status);
    }

    let address = match response.head.split_once(NODE_HEADER) {
        Some((_, value)) => value.to_owned(),
        None => to.to_string(),
    };
    let machine = lab.machine(machines_named_in(&address).next()?)?;
    let view_before = views_before.get(&machine.number);
    // The node may have exited since it signed.
    let signer = View::of(machine).or_else(|| view_before.cloned())?;

    // The judge needs fresh views for a new process, or to rule on a second signature.
    let is_known = view_before.is_some_and(|view| view.pid == signer.pid);
    if !is_known || lab.judge.lock().is_signed(level) {
        lab.observe();
    }

    let conflict = lab
        .judge
        .lock()
        .record(level, content, &signer, requested_at);
    if let Some(description) = conflict {
        lab.log(&description);
    }
    Some(response.status)
}
