//! The chain behind the outages whose alerts depend on a baker's rights and misses.

use std::ops::Range;

use test_kit::octez_node::{Fault, MockOctezNode};

use super::Outage;
use crate::support::world::CHAIN;

// A level takes five seconds. The reboot waits until the status knows that the key attests most
// levels, because it only then reports the baker as silent without an octez-node.
const REBOOT: Range<u32> = 36..78;
const WITHOUT_RIGHTS: Range<u32> = 20..91;

/// The network loses the attestations for these levels, as it does now and then for any baker.
const LOST: [u32; 2] = [115, 157];

#[derive(Clone)]
pub(super) struct Chain {
    pub(super) node: MockOctezNode,
    outage: Outage,
}

impl Chain {
    /// Returns `None` for an outage that is recorded without an octez-node.
    pub(super) fn start(outage: Outage) -> Option<Self> {
        let stops_baker = matches!(outage, Outage::BakerStopped | Outage::BalancerWrong);
        (stops_baker || outage.is_brief()).then(|| Self {
            node: MockOctezNode::start(CHAIN, 1),
            outage,
        })
    }

    /// Advances to `level`, and returns whether the baker attests it. A level with rights counts as
    /// missed until its attestation is [included](Self::include).
    pub(super) fn advance(&self, level: u32) -> bool {
        let is_rebooting = self.outage == Outage::ShortReboot && REBOOT.contains(&level);
        let has_rights = self.outage != Outage::RareRights
            || (level % 6 == 1 && !WITHOUT_RIGHTS.contains(&level));

        let mut facts = self.node.facts();
        facts.level = level;
        facts.fault = if is_rebooting {
            Fault::Restarts
        } else {
            Fault::None
        };
        if has_rights {
            facts.missed_at.push(level);
        }
        has_rights && !is_rebooting
    }

    pub(super) fn include(&self, level: u32) {
        if !LOST.contains(&level) {
            self.node
                .facts()
                .missed_at
                .retain(|missed| *missed != level);
        }
    }
}
