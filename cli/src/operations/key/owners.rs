//! Names keys together with their bakers, because an operator can't tell hashes apart.

use node::admin::KeyReports;
use status::phrasing::join_with_and;
use tezos::PublicKeyHash;

/// Lists `keys` for a prompt, as in "A and B (baker X) and C (baker Y)".
pub(super) fn with_bakers(keys: &[PublicKeyHash], reports: &KeyReports) -> String {
    let groups =
        keys.chunk_by(|first, second| reports.delegate(*first) == reports.delegate(*second));
    // A manager key is its baker's address, so that goes without saying if it stands alone.
    let is_obvious = |baker: &PublicKeyHash| keys == [*baker];
    join_with_and(groups.map(|keys| {
        let baker = keys.first().and_then(|key| reports.delegate(*key));
        match baker.filter(|baker| !is_obvious(baker)) {
            Some(baker) => format!("{} (baker {baker})", join_with_and(keys)),
            None => join_with_and(keys),
        }
    }))
}
