//! Reads what can cost a baker its rewards or its stake without a missed level.

use status::{CycleReadings, LowBakingPower};
use tezos::PublicKeyHash;

use super::activity::KeyActivity;
use super::dal;
use super::nonces::NonceWatch;
use super::poll::Poll;
use crate::hello::tallies::Tallies;

/// Updates the tally of the baker at `address`, whose main key is `key`.
pub(super) async fn refresh(
    poll: &Poll<'_>,
    tallies: &mut Tallies,
    address: PublicKeyHash,
    key: &KeyActivity,
    nonces: &NonceWatch,
) {
    let (Some(chain), Some(baker)) = (&*tallies.chain, tallies.bakers.get_mut(&address)) else {
        return;
    };
    baker.set_cycle(chain.cycle.number);
    let is_due = poll.is_refresh_due(baker.refreshed_at_s);
    if is_due {
        baker.refreshed_at_s = poll.now_s;
    }

    // A denunciation can follow the discovery of another signer, which has disabled the key.
    if let Ok(count) = poll.node.denunciations(address).await {
        baker.denunciations = count;
    }
    if !key.is_enabled {
        return;
    }

    let readings =
        (baker.readings).get_or_insert_with(|| CycleReadings::new(chain.cycle.first_level));
    readings.length = chain.cycle.length;
    readings.seed_nonces = nonces.verdict(poll, address, readings.seed_nonces);
    if !key.is_active {
        baker.dal = None;
        return;
    }

    // A failed RPC leaves the cycle's previous answer in place.
    if is_due
        && let Some(minimum_mutez) = chain.minimal_baking_power
        && let Ok(mutez) = poll.node.baking_power(address).await
    {
        let power = LowBakingPower {
            mutez,
            minimum_mutez,
        };
        readings.low_baking_power = (mutez < minimum_mutez).then_some(power);
    }

    let is_dal_due = match baker.dal {
        Some((_, read_at_s)) => poll.is_refresh_due(read_at_s),
        None => is_due,
    };
    if is_dal_due {
        let tally = tallies.keys.get(&key.hash);
        let earliest_attestation = tally.and_then(|tally| tally.earliest_attestation);
        dal::refresh(poll, address, baker, key, earliest_attestation).await;
    }
}
