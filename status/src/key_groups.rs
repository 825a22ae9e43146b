//! Lists keys under their bakers, in the same way on every screen.

use std::collections::BTreeMap;

use tezos::PublicKeyHash;

use crate::Status;

/// The keys of one baker, or those whose baker is unknown.
#[derive(Debug)]
pub struct KeyGroup<T> {
    /// `None` unless the cluster has several bakers.
    pub heading: Option<String>,
    pub keys: Vec<T>,
}

impl Status {
    /// Groups `keys` in the order in which their bakers first appear, with each baker's active keys
    /// first. With a single baker, they stay as they are.
    pub fn group_by_baker<T>(
        &self,
        keys: Vec<T>,
        hash_of: impl Fn(&T) -> PublicKeyHash,
    ) -> Vec<KeyGroup<T>> {
        if !self.has_several_bakers() {
            return vec![KeyGroup {
                heading: None,
                keys,
            }];
        }

        let stats: BTreeMap<_, _> = self.keys.iter().map(|stats| (stats.key, stats)).collect();
        let mut bakers = Vec::new();
        let mut keys_by_baker = BTreeMap::<_, Vec<_>>::new();
        for key in keys {
            let baker = stats.get(&hash_of(&key)).and_then(|stats| stats.delegate);
            if !keys_by_baker.contains_key(&baker) {
                bakers.push(baker);
            }
            keys_by_baker.entry(baker).or_default().push(key);
        }

        bakers
            .into_iter()
            .map(|baker| {
                let mut keys = keys_by_baker.remove(&baker).unwrap_or_default();
                keys.sort_by_key(|key| {
                    let state = stats.get(&hash_of(key)).and_then(|stats| stats.state);
                    (state.is_none(), state)
                });
                let heading = match baker {
                    Some(baker) => format!("Baker {baker}"),
                    None => "Keys without a known baker".to_owned(),
                };
                KeyGroup {
                    heading: Some(heading),
                    keys,
                }
            })
            .collect()
    }
}
