//! The commands and first levels that `key apply` and `key enable` plan.

use rules::change::plan::{commands, safe_first_levels};
use rules::command::{Advance, ApplyOutcome};
use rules::state::Chains;

use super::boundaries::{alarm, chain_at};
use super::examples::cluster_on;
use crate::requests::{CHAIN, OTHER_CHAIN, block, hash, level, level_round, listed, message};

#[test]
fn a_plan_reaches_the_wanted_state_with_one_command_per_difference() {
    for (was_enabled, enabled, first_level, count) in [
        (true, true, 10, 0),
        (false, false, 10, 0),
        (true, true, 20, 1),
        (true, false, 20, 2),
        (false, true, 20, 2),
    ] {
        let mut cluster = cluster_on(listed(&[(CHAIN, 10)]));
        if !was_enabled {
            cluster.disable();
        }
        let current = &cluster.state.keys[&hash()];
        let mut policy = current.policy.clone();
        policy.chains = listed(&[(CHAIN, first_level)]);

        let plan = commands(current, &policy, enabled);
        assert_eq!(plan.len(), count, "{plan:?}");
        for command in plan {
            std::assert_matches!(cluster.command(command), ApplyOutcome::Applied { .. });
        }

        let key = &cluster.state.keys[&hash()];
        assert_eq!((key.enabled, &key.policy), (enabled, &policy));
    }
}

#[test]
fn a_new_key_waits_only_if_another_signer_has_passed_its_first_level_r49() {
    for (wanted, attested, expected) in [(99, None, 100), (99, Some(99), 130), (100, Some(99), 100)]
    {
        let wanted = listed(&[(CHAIN, wanted)]);
        let chains = safe_first_levels(hash(), None, &wanted, true, &chain_at(100, attested));
        assert_eq!(chains, listed(&[(CHAIN, expected)]), "{wanted:?}");
    }
}

#[test]
fn only_a_resuming_key_gets_a_new_observation_period_r49() {
    let wanted = listed(&[(CHAIN, 10)]);
    let mut key = cluster_on(wanted.clone()).state.keys[&hash()].clone();

    for (was_enabled, enabled, expected) in
        [(true, true, 10), (false, false, 10), (false, true, 130)]
    {
        key.enabled = was_enabled;
        let chains = safe_first_levels(hash(), Some(&key), &wanted, enabled, &chain_at(100, None));
        assert_eq!(chains, listed(&[(CHAIN, expected)]));
    }
}

#[test]
fn a_first_level_for_any_chain_follows_only_the_head_unless_other_chains_use_it_r49() {
    let wanted = Chains::Any {
        first_level: level(10),
    };
    let mut evidence = chain_at(100, None);
    evidence.stops.insert(hash(), alarm());

    for (chain, expected) in [(CHAIN, 130), (OTHER_CHAIN, 10)] {
        let mut cluster = cluster_on(wanted.clone());
        cluster.advance(Advance {
            chain,
            ..block(level_round(20, 0), message(1))
        });
        cluster.disable();

        let key = cluster.state.keys.get(&hash());
        let chains = safe_first_levels(hash(), key, &wanted, true, &evidence);
        assert_eq!(chains.first_level(CHAIN), Some(level(expected)));
    }
}
