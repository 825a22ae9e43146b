//! Asks for attestations. One message for each level goes through HAProxy. Each machine also gets messages that no
//! other one gets, so two signers never agree by chance.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{io, thread};

use cli::dev::message::consensus;
use parking_lot::Mutex;
use test_kit::wait_for_blocking;
use tezos::authentication::authentication_message;
use tezos::{ChainId, Kind, Level, LevelRound, Round, SecretKey};

use super::balancer::NODE_HEADER;
use super::http;
use super::lab::Lab;
use super::machine::{Machine, machines_named_in};
use super::view::View;
use crate::real::test_keys::BAKER_SECRET;

const PAUSE: Duration = Duration::from_millis(100);

/// How long the baker waits after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How long the other messages wait for the one that goes through HAProxy.
const HEAD_START: Duration = Duration::from_millis(700);

#[derive(Debug)]
pub(super) struct Baker {
    /// Signs the requests for a shared key.
    authorized_key: SecretKey,
    /// The last level for which HAProxy has answered.
    last_balanced_level: AtomicU32,
    /// The last answer at each address.
    pub(super) last_responses: Mutex<BTreeMap<Ipv4Addr, String>>,
}

impl Baker {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            authorized_key: SecretKey::parse(BAKER_SECRET).map_err(io::Error::other)?,
            last_balanced_level: AtomicU32::new(0),
            last_responses: Mutex::default(),
        })
    }
}

/// Asks HAProxy for each level, until the process ends.
pub(super) fn request_through_balancer(lab: &Lab) {
    each_level(
        lab,
        || false,
        |level| {
            // The messages for old levels go first, because a new level closes them.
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

/// Asks a machine for each level, until the process ends.
pub(super) fn request_from_machine(lab: &Lab, machine: &Machine) {
    let (ip, content) = (machine.ip(), u64::from(machine.number));
    each_level(
        lab,
        || machine.state().is_starting,
        |level| {
            machine.state().reaches_baker().then_some(())?;
            // As a baker does after a restart.
            let last = lab.judge.lock().signed_below(level);
            if let Some(last) = last {
                request_signature(lab, ip, last, content | 0x20)?;
            }
            // In each fourth level, all machines get their messages at the same time.
            let may_send =
                || level % 4 == 0 || lab.baker.last_balanced_level.load(Ordering::Relaxed) >= level;
            wait_for_blocking("the request through HAProxy", HEAD_START, may_send).ok();
            request_signature(lab, ip, level, content)?;
            request_signature(lab, ip, level, content | 0x10)
        },
    );
}

/// Repeats the requests for the current level until they get a signature or a refusal. A node that
/// starts must get its first request before it has met anybody, so these are urgent.
fn each_level(lab: &Lab, is_urgent: impl Fn() -> bool, ask: impl Fn(u32) -> Option<u16>) {
    let mut done = 0;
    loop {
        let level = lab.chain.level();
        if level != done {
            match ask(level) {
                Some(..500) => done = level,
                _ => drop(wait_for_blocking(
                    "an urgent request",
                    RETRY_DELAY,
                    &is_urgent,
                )),
            }
        }
        thread::sleep(Duration::from_millis(if is_urgent() { 5 } else { 50 }));
    }
}

/// Sends one message, and shows a signature to the judge. Returns the status of the response.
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
    let (asked, before) = {
        let judge = lab.judge.lock();
        (judge.clock, judge.views.clone())
    };
    let response = http::request(to, 6732, &path, &format!("\"{}\"", hex::encode(message)));
    if content < 0x10 {
        let answer = response
            .as_ref()
            .map(|it| format!("{} {:.200}", it.status, it.body.trim()));
        lab.baker
            .last_responses
            .lock()
            .insert(to, answer.unwrap_or_else(|| "no answer".to_owned()));
    }
    let response = response?;
    if response.status == 200 {
        let signer = response
            .head
            .split_once(NODE_HEADER)
            .map_or_else(|| to.to_string(), |it| it.1.to_owned());
        let machine = lab.machine(machines_named_in(&signer).next()?)?;
        // The node may have ended since.
        let by = View::of(machine).or_else(|| before.get(&machine.number).cloned())?;
        let is_known = before
            .get(&machine.number)
            .is_some_and(|view| view.pid == by.pid);
        if !is_known || lab.judge.lock().is_signed(level) {
            lab.observe();
        }
        let second = lab.judge.lock().record(level, content, &by, asked);
        second.inspect(|text| lab.log(text));
    }
    Some(response.status)
}
