//! The members that a cluster is created from. The same list on every node gives the same cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use raft_store::identity::ClusterBinding;
use ring::digest::{SHA256, digest};
use rules::SIZES;
use rules::member::{Fingerprint, Member};
use rules::names::Address;
use serde::{Deserialize, Serialize};
use tezos::typed::trim;

use crate::exit::{Exit, ExitError};

/// A member, as `quorate init` prints it: `host:port#sha256:<64 hexadecimal digits>`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct MemberSpec {
    address: Address,
    fingerprint: Fingerprint,
}

/// Why members cannot form a cluster.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum BootstrapError {
    /// The text is not a member.
    #[error("{found:?} is not a member; use `host:port#fingerprint`, as `quorate init` prints it")]
    NotAMember {
        /// The text.
        found: String,
    },
    /// The fingerprint in the text is too short.
    #[error(
        "{found:?} has {digits} of the 64 digits of a fingerprint: the line was cut; copy all of it"
    )]
    Cut {
        /// The text.
        found: String,
        /// The number of digits.
        digits: usize,
    },
    /// The number of members is wrong.
    #[error("{0} members; a cluster has 1, 3 or 5")]
    Size(usize),
    /// Two members have the same key or address.
    #[error(
        "{what} appears twice; list each node once. If two machines have one fingerprint, run `quorate \
         init --again` on the copy"
    )]
    Twice {
        /// The key or the address.
        what: String,
    },
    /// This node is not one of the members.
    #[error("no member has this node's key {own}; list this node as `quorate init` printed it")]
    Absent {
        /// The key of this node.
        own: Fingerprint,
    },
    /// This node was created to join a cluster that exists already.
    #[error(
        "this node was created with `quorate init --join`; run `quorate cluster add` or `quorate \
         cluster replace` on a node of the cluster that it joins"
    )]
    Joining,
}

impl From<BootstrapError> for ExitError {
    fn from(error: BootstrapError) -> Self {
        Self::new(Exit::Config, error)
    }
}

impl FromStr for MemberSpec {
    type Err = BootstrapError;

    fn from_str(text: &str) -> Result<Self, BootstrapError> {
        let found = || text.to_owned();
        let parse = || {
            let (address, fingerprint) = trim(text).split_once('#')?;
            // `010` and `10` must make the same cluster.
            let address = address.parse().ok().filter(Address::is_specific)?;
            Some((
                format!("{}:{}", address.host(), address.port())
                    .parse()
                    .ok()?,
                fingerprint,
            ))
        };
        let (address, digits) =
            parse().ok_or_else(|| BootstrapError::NotAMember { found: found() })?;
        let fingerprint = digits.parse().map_err(|_wrong| {
            let digits = digits.trim_start_matches("sha256:");
            match digits.len() < 64 && digits.chars().all(|digit| digit.is_ascii_hexdigit()) {
                true => BootstrapError::Cut {
                    found: found(),
                    digits: digits.len(),
                },
                false => BootstrapError::NotAMember { found: found() },
            }
        })?;
        Ok(Self {
            address,
            fingerprint,
        })
    }
}

impl TryFrom<String> for MemberSpec {
    type Error = BootstrapError;

    fn try_from(text: String) -> Result<Self, BootstrapError> {
        text.parse()
    }
}

impl From<MemberSpec> for String {
    fn from(spec: MemberSpec) -> Self {
        spec.to_string()
    }
}

impl fmt::Display for MemberSpec {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}#{}", self.address, self.fingerprint)
    }
}

impl MemberSpec {
    /// Returns the key to sort by. IP addresses are sorted by number, not as text.
    fn sort_key(&self) -> (Option<IpAddr>, &str, u16, Fingerprint) {
        (
            self.address.ip(),
            self.address.host(),
            self.address.port(),
            self.fingerprint,
        )
    }

    /// Returns the address and key of this member.
    pub fn member(&self) -> Member {
        Member {
            address: self.address.clone(),
            fingerprint: self.fingerprint,
        }
    }
}

/// Returns the cluster of these members, for the node whose key is `own`.
///
/// The members are sorted by address, so their order in `members` does not matter. Node ids count
/// from 1 in that order, and the cluster id is a hash of all members. Fingerprints are random, so
/// no two clusters have the same id.
pub fn binding(specs: &[MemberSpec], own: Fingerprint) -> Result<ClusterBinding, BootstrapError> {
    if !SIZES.contains(&specs.len()) {
        return Err(BootstrapError::Size(specs.len()));
    }
    let mut sorted: Vec<_> = specs.iter().collect();
    sorted.sort_by(|a, b| a.sort_key().cmp(&b.sort_key()));
    let mut seen = BTreeSet::new();
    for what in sorted
        .iter()
        .flat_map(|spec| [spec.address.to_string(), spec.fingerprint.to_string()])
    {
        if !seen.insert(what.clone()) {
            return Err(BootstrapError::Twice { what });
        }
    }
    let members: BTreeMap<u64, Member> = (1..)
        .zip(&sorted)
        .map(|(id, spec)| (id, spec.member()))
        .collect();
    let me = members.iter().find(|(_, member)| member.fingerprint == own);
    let me = *me.ok_or(BootstrapError::Absent { own })?.0;
    Ok(ClusterBinding {
        cluster_id: cluster_id(&sorted),
        members,
        me,
    })
}

fn cluster_id(sorted: &[&MemberSpec]) -> [u8; 16] {
    let lines: String = sorted.iter().map(|spec| format!("{spec}\n")).collect();
    let hash = digest(&SHA256, format!("quorate cluster 1\n{lines}").as_bytes());
    hash.as_ref().first_chunk().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(host: &str, port: u16, key: u8) -> MemberSpec {
        let fingerprint = Fingerprint([key; 32]);
        format!("{host}:{port}#{fingerprint}").parse().unwrap()
    }

    #[test]
    fn the_order_of_members_does_not_matter() {
        let mut members = [
            member("10.0.0.10", 7101, 1),
            member("10.0.0.9", 7101, 2),
            member("n1", 7, 3),
        ];
        let first = binding(&members, Fingerprint([2; 32])).unwrap();
        members.reverse();
        let second = binding(&members, Fingerprint([1; 32])).unwrap();
        assert_eq!(
            (first.cluster_id, &first.members),
            (second.cluster_id, &second.members)
        );
        assert_eq!(&*first.members[&first.me].address, "10.0.0.9:7101");
        assert_eq!(
            (first.me, second.me),
            (2, 3),
            "names first, then addresses by number"
        );
        assert_eq!(second.members.len(), 3);
        members[0] = member("n1", 7, 4);
        let other = binding(&members, Fingerprint([1; 32])).unwrap();
        assert_ne!(
            other.cluster_id, first.cluster_id,
            "another key makes another cluster"
        );
    }

    #[test]
    fn invalid_member_lists_are_rejected_with_a_reason() {
        let own = Fingerprint([1; 32]);
        let [a, b, c] = [member("a", 1, 1), member("b", 1, 2), member("c", 1, 3)];
        assert_eq!(
            binding(&[a.clone(), b.clone()], own),
            Err(BootstrapError::Size(2))
        );
        let refused = binding(&[a.clone(), b.clone(), member("a", 1, 4)], own);
        assert_eq!(
            refused,
            Err(BootstrapError::Twice {
                what: "a:1".to_owned()
            })
        );
        let refused = binding(&[a.clone(), b.clone(), member("c", 1, 2)], own);
        assert_eq!(
            refused,
            Err(BootstrapError::Twice {
                what: Fingerprint([2; 32]).to_string()
            })
        );
        let own = Fingerprint([9; 32]);
        assert_eq!(
            binding(&[a, b, c], own),
            Err(BootstrapError::Absent { own })
        );
    }

    #[test]
    fn a_truncated_fingerprint_is_reported_as_such() {
        let cut = "n1:7101#sha256:0a0a".parse::<MemberSpec>().unwrap_err();
        assert!(cut.to_string().contains("4 of the 64 digits"), "{cut}");
    }

    #[test]
    fn only_a_valid_member_is_parsed() {
        for good in ["n1:7101#", "[::1]:7101#", "127.0.0.1:1#"] {
            let text = format!("{good}{}", Fingerprint([7; 32]));
            assert_eq!(text.parse::<MemberSpec>().unwrap().to_string(), text);
        }
        let hex = "07".repeat(32);
        assert_eq!(format!("n:1#{hex}").parse(), Ok(member("n", 1, 7)));
        for bad in [
            "n1", "n1:7101", ":1#", "n:0#", "n:70000#", "a/b:1#", "n 1:1#",
        ] {
            let text = if bad.ends_with('#') {
                format!("{bad}{hex}")
            } else {
                bad.to_owned()
            };
            assert_eq!(
                text.parse::<MemberSpec>(),
                Err(BootstrapError::NotAMember { found: text })
            );
        }
    }
}
