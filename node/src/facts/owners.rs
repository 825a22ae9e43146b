//! Says whose key each one is, as far as this node knows.

use std::collections::BTreeMap;

use rules::state::EnrolledKey;
use status::BakerLink;
use tezos::PublicKeyHash;

use crate::hello::SharedRecords;
use crate::hello::tallies::Tallies;

pub(crate) struct KeyOwners<'a> {
    tallies: &'a Tallies,
    records: &'a SharedRecords,
    listed: BTreeMap<PublicKeyHash, PublicKeyHash>,
}

impl<'a> KeyOwners<'a> {
    pub(crate) fn new(tallies: &'a Tallies, records: &'a SharedRecords) -> Self {
        Self {
            tallies,
            records,
            listed: tallies.bakers_by_listed_key(),
        }
    }

    /// Returns the baker that has registered a key, which need not be enrolled.
    pub(crate) fn registrant(&self, hash: PublicKeyHash) -> Option<PublicKeyHash> {
        self.listed.get(&hash).copied()
    }

    /// The leader links a key only with its next poll, and needs octez-node for that. A known
    /// registration, or the command that enrolled the key, can answer sooner.
    pub(crate) fn of(&self, hash: PublicKeyHash, key: &EnrolledKey) -> Option<BakerLink> {
        let chain = self.tallies.chain.as_ref();
        let is_monitored =
            chain.is_some_and(|chain| key.policy.chains.first_level(chain.id).is_some());
        let listed = self.listed.get(&hash).filter(|_| is_monitored);

        (listed.copied().map(BakerLink::Confirmed))
            .or_else(|| self.tallies.keys.get(&hash)?.baker)
            .or_else(|| {
                Some(BakerLink::Intended(
                    self.records.assignments.get(&hash)?.baker?,
                ))
            })
    }
}
