//! Finds out who baked each block that a key signed or had the right to bake.
//!
//! Signing a block doesn't mean that the chain adopted it, and the head can still be replaced, so
//! only final blocks are judged. A block is *lost* if it was the key's in round 0 and another baker
//! signed the final one. A proposal for a later round can innocently lose to an earlier round.

use std::collections::BTreeSet;

use tezos::{Level, PublicKeyHash, Round};

use super::activity::KeyActivity;
use super::miss_log::MissLog;
use super::poll::{Poll, RETRY_MINUTES};
use crate::hello::tallies::{KeyTally, LevelCounter};

/// A block is final once this many blocks follow it.
pub(super) const FINALITY_DEPTH: u32 = 2;

/// The maximum number of block lookups per key and poll.
const LOOKUPS_MAX: usize = 20;

/// For how many levels a failed lookup is retried. It holds up the later ones in the meantime.
const RETRY_LEVELS: u32 = 100;

/// The levels of one cycle at which a key has the right to bake in round 0.
#[derive(Default)]
pub(super) struct BakingRights {
    cycle: u32,
    levels: Option<BTreeSet<Level>>,
    minutes_to_retry: u32,
}

impl BakingRights {
    pub(super) const fn levels(&self) -> Option<&BTreeSet<Level>> {
        self.levels.as_ref()
    }

    /// Without the rights, we can't tell how many blocks were due, and `blocks_missed` is `None`.
    pub(super) async fn refresh(
        &mut self,
        poll: &Poll<'_>,
        key: PublicKeyHash,
        tally: &mut KeyTally,
    ) {
        let cycle = poll.position.cycle;
        if self.cycle != cycle {
            *self = Self {
                cycle,
                ..Self::default()
            };
        }

        self.minutes_to_retry = self.minutes_to_retry.saturating_sub(1);
        if self.levels.is_none() && self.minutes_to_retry == 0 {
            self.levels = poll.node.baking_rights(key, cycle).await.ok();
            self.minutes_to_retry = RETRY_MINUTES;
        }

        if self.levels.is_none() {
            tally.blocks_missed = None;
        } else if tally.blocks_missed.is_none() {
            // The rights have just become available, so recount the cycle against them.
            tally.blocks = LevelCounter::starting_at(poll.position.cycle_start());
            tally.blocks_missed = Some(0);
        }
    }
}

/// Adds the newly final blocks up to level `through` to the tally, and returns how many were lost.
pub(super) async fn count(
    poll: &Poll<'_>,
    tally: &mut KeyTally,
    key: &KeyActivity,
    rights: Option<&BTreeSet<Level>>,
    through: u32,
    log: &mut MissLog,
) -> u32 {
    let head = poll.position.level.get();
    let through = through.min(head.saturating_sub(FINALITY_DEPTH));

    // A level above the head came from a bogus response, and would hide every loss below it.
    tally.last_judged_block.take_if(|level| level.get() > head);

    let mut levels = BTreeSet::from_iter(key.blocks.levels());
    levels.extend(rights.into_iter().flatten());
    levels.retain(|level| {
        level.get() <= through && (is_uncounted(tally, *level) || is_unjudged(tally, *level))
    });

    let mut lost = 0_u32;
    for level in levels.into_iter().take(LOOKUPS_MAX) {
        let signed_round = key.blocks.first_round(level);
        let is_baked = match poll.node.has_baked(key.hash, level).await {
            Ok(is_baked) => is_baked,
            Err(error) if error.may_be_transient() && head.abs_diff(level.get()) < RETRY_LEVELS => {
                break;
            }
            Err(error) => {
                log.unverified_block(key, level, &error.message);

                // The block may have been pruned, so rely on our own record rather than get stuck.
                tally.blocks.advance_past(level, signed_round.is_some());
                tally.last_judged_block = tally.last_judged_block.max(Some(level));
                if error.may_be_transient() {
                    break;
                }
                continue;
            }
        };

        let has_right = rights.is_some_and(|rights| rights.contains(&level));
        if has_right && !is_baked && is_uncounted(tally, level) {
            tally.blocks_missed = tally.blocks_missed.map(|count| count.saturating_add(1));
        }
        tally.blocks.advance_past(level, is_baked);

        // The cycle is recounted when its rights become available, but a block is lost only once.
        if !is_unjudged(tally, level) {
            continue;
        }
        tally.last_judged_block = Some(level);

        let was_due = signed_round == Some(Round::ZERO) || (has_right && key.may_be_active());
        if is_baked {
            record_success(tally);
        } else if was_due && !key.was_meant_to_skip(level) {
            record_loss(tally, level, poll.now_s);
            log.block(key, level);
            lost = lost.saturating_add(1);
        }
    }
    lost
}

const fn is_uncounted(tally: &KeyTally, level: Level) -> bool {
    level.get() >= tally.blocks.next
}

fn is_unjudged(tally: &KeyTally, level: Level) -> bool {
    Some(level) > tally.last_judged_block
}

const fn record_success(tally: &mut KeyTally) {
    if let Some((lost, _)) = &mut tally.lost_blocks {
        lost.record_success();
    }
}

fn record_loss(tally: &mut KeyTally, level: Level, now_s: u64) {
    let (lost, found_at_s) = tally.lost_blocks.get_or_insert_default();
    lost.record_loss(level);
    *found_at_s = now_s;
}
