//! Derives a new cluster's identity from the list of its initial members.
//!
//! The operator gives every node the same list, and each one computes the same cluster ID and node
//! IDs from it without having to contact the others.
//!
//! The result is the node's [binding](ClusterBinding).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use raft_store::identity::ClusterBinding;
use ring::digest::{SHA256, digest};
use rules::member::{Fingerprint, Member};
use rules::names::Address;
use rules::{CLUSTER_SIZES, ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use tezos::user_input::trim;

use crate::exit::{Exit, ExitError};

const FINGERPRINT_DIGITS: usize = 64;

/// A member, as `quorate init` prints it: `host:port#sha256:<64 hexadecimal digits>`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct MemberSpec {
    address: Address,
    pub fingerprint: Fingerprint,
}

/// Why a list of members can't form a cluster.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum BootstrapError {
    #[error(
        "{found:?} is not a valid member string; use the `host:port#fingerprint` that `quorate \
         init` prints"
    )]
    NotAMember { found: String },
    #[error(
        "the fingerprint in {found:?} is truncated, with only {digits} of the 64 digits; copy the \
         entire line"
    )]
    TruncatedFingerprint { found: String, digits: usize },
    #[error("a cluster must have 1, 3 or 5 members, but {0} were listed")]
    Size(usize),
    /// Two members have the same fingerprint or address.
    #[error(
        "{value} appears twice; list each node once. If a machine was cloned and has the same \
         fingerprint as the original, run `quorate init --again` on the clone"
    )]
    Duplicate { value: String },
    #[error(
        "this node ({own}) is not in the member list; add the member string that `quorate init` \
         printed for it"
    )]
    NotListed { own: Fingerprint },
    #[error(
        "cannot bootstrap a node that was created with `quorate init --join`; run `quorate cluster \
         add` or `quorate cluster replace` on a member of the existing cluster"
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
        let invalid = || BootstrapError::NotAMember {
            found: text.to_owned(),
        };
        let (address, fingerprint) = trim(text).split_once('#').ok_or_else(invalid)?;
        let address = canonical_address(address).ok_or_else(invalid)?;
        if let Ok(fingerprint) = fingerprint.parse() {
            return Ok(Self {
                address,
                fingerprint,
            });
        }

        // Copying only part of a wrapped line is a common mistake, so it gets its own error.
        let digits = fingerprint.trim_start_matches("sha256:");
        let is_hex = digits.chars().all(|digit| digit.is_ascii_hexdigit());
        if is_hex && digits.len() < FINGERPRINT_DIGITS {
            return Err(BootstrapError::TruncatedFingerprint {
                found: text.to_owned(),
                digits: digits.len(),
            });
        }
        Err(invalid())
    }
}

/// Parses and normalizes an address, so that ports `010` and `10` yield the same cluster ID.
fn canonical_address(text: &str) -> Option<Address> {
    let address = text.parse().ok().filter(Address::is_specific)?;
    format!("{}:{}", address.host(), address.port())
        .parse()
        .ok()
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
    /// Sorts host names first, followed by IP addresses in numeric order.
    fn sort_key(&self) -> (Option<IpAddr>, &str, u16, Fingerprint) {
        (
            self.address.ip(),
            self.address.host(),
            self.address.port(),
            self.fingerprint,
        )
    }

    pub fn member(&self) -> Member {
        Member {
            address: self.address.clone(),
            fingerprint: self.fingerprint,
        }
    }
}

/// Computes the cluster binding for the member whose fingerprint is `own`.
///
/// The members are sorted by address, so the order of `specs` doesn't matter. Node IDs count from 1
/// in that order, and the cluster ID is a hash of all members. Fingerprints are random, so no two
/// clusters have the same ID.
pub fn binding(specs: &[MemberSpec], own: Fingerprint) -> Result<ClusterBinding, BootstrapError> {
    if !CLUSTER_SIZES.contains(&specs.len()) {
        return Err(BootstrapError::Size(specs.len()));
    }

    let mut sorted: Vec<_> = specs.iter().collect();
    sorted.sort_by_key(|&spec| spec.sort_key());

    let mut seen = BTreeSet::new();
    for spec in &sorted {
        for value in [spec.address.to_string(), spec.fingerprint.to_string()] {
            if !seen.insert(value.clone()) {
                return Err(BootstrapError::Duplicate { value });
            }
        }
    }

    let members: BTreeMap<NodeId, Member> = (1..)
        .zip(&sorted)
        .map(|(id, spec)| (NodeId(id), spec.member()))
        .collect();
    let (&own_id, _) = members
        .iter()
        .find(|(_, member)| member.fingerprint == own)
        .ok_or(BootstrapError::NotListed { own })?;

    Ok(ClusterBinding {
        cluster_id: cluster_id(&sorted),
        members,
        me: own_id,
    })
}

fn cluster_id(sorted: &[&MemberSpec]) -> ClusterId {
    let lines: String = sorted.iter().map(|spec| format!("{spec}\n")).collect();
    let hash = digest(&SHA256, format!("quorate cluster 1\n{lines}").as_bytes());
    ClusterId(hash.as_ref().first_chunk().copied().unwrap_or_default())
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

        assert_eq!(first.cluster_id, second.cluster_id);
        assert_eq!(first.members, second.members);
        assert_eq!(&*first.members[&first.me].address, "10.0.0.9:7101");
        assert_eq!(
            (first.me, second.me),
            (NodeId(2), NodeId(3)),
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
            Err(BootstrapError::Duplicate {
                value: "a:1".to_owned()
            })
        );

        let refused = binding(&[a.clone(), b.clone(), member("c", 1, 2)], own);
        assert_eq!(
            refused,
            Err(BootstrapError::Duplicate {
                value: Fingerprint([2; 32]).to_string()
            })
        );

        let own = Fingerprint([9; 32]);
        assert_eq!(
            binding(&[a, b, c], own),
            Err(BootstrapError::NotListed { own })
        );
    }

    #[test]
    fn a_truncated_fingerprint_is_reported_as_such() {
        let error = "n1:7101#sha256:0a0a".parse::<MemberSpec>().unwrap_err();
        assert!(error.to_string().contains("4 of the 64 digits"), "{error}");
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
