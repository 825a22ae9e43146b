//! R52: the fee cap, proofs for other keys, and the table of costs.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use rules::command::{Advance, PermitSubject, Refusal};
use rules::cost::{Cost, FEE_CAP, Permission};
use rules::policy::{self, PolicyDecision, Requester};
use rules::state::KeyRole;
use tezos::message::SignableMessage;
use tezos::{Curve, Kind, Mutez, OperationName, SecretKey};

use super::{Baker, refusal, tz1};
use crate::requests::{self, level_round, message};

const TEZ: u128 = 1_000_000;

/// Returns the tag and the body of a manager operation, or `None` if the operation has no fee.
fn layout(name: OperationName) -> Option<(u8, Vec<u8>)> {
    let call_self = |entrypoint| {
        let parameters = [0xff, entrypoint, 0, 0, 0, 2, 0x03, 0x0b];
        (108, [&[1, 0][..], &[0; 21], &parameters].concat())
    };
    let key_without_proof = || [&[0], tz1().public_key().as_raw(), &[0]].concat();

    Some(match name {
        OperationName::Transaction => call_self(0),
        OperationName::Stake => call_self(6),
        OperationName::Unstake => call_self(7),
        OperationName::FinalizeUnstake => call_self(8),
        OperationName::SetDelegateParameters => call_self(9),
        OperationName::Reveal => (107, key_without_proof()),
        OperationName::Delegation => (110, vec![0]),
        OperationName::SetDepositsLimit => (112, vec![0]),
        OperationName::UpdateConsensusKey => (114, key_without_proof()),
        OperationName::UpdateCompanionKey => (115, key_without_proof()),
        OperationName::Ballot
        | OperationName::Proposals
        | OperationName::DrainDelegate
        | OperationName::SeedNonceRevelation
        | OperationName::VdfRevelation
        | OperationName::FailingNoop => return None,
    })
}

fn capped_operations() -> Vec<OperationName> {
    let all = OperationName::ALL.iter().copied();
    all.filter(|name| *name != OperationName::Transaction && layout(*name).is_some())
        .collect()
}

/// Encodes a number, followed by `padding` redundant bytes.
fn natural(number: u128, padding: usize) -> Vec<u8> {
    let low_bits = u8::try_from(number % 128).unwrap();
    let rest = match (number / 128, padding) {
        (0, 0) => return vec![low_bits],
        (0, _) => natural(0, padding - 1),
        (rest, _) => natural(rest, padding),
    };
    [vec![low_bits | 0x80], rest].concat()
}

/// Encodes a batch from each operation's name, fee and padding.
fn batch(operations: &[(OperationName, u128, usize)]) -> Vec<u8> {
    let mut bytes = vec![0x03; 33];
    for (name, fee, padding) in operations {
        let (tag, body) = layout(*name).unwrap();
        bytes.push(tag);
        bytes.extend([0; 21]);
        bytes.extend(natural(*fee, *padding));
        bytes.extend([1, 2, 3]); // counter, gas limit and storage limit
        bytes.extend(body);
    }
    bytes
}

fn allowing(operations: &[OperationName]) -> Baker {
    Baker::with_policy(&tz1(), |policy| {
        policy.operations = operations.iter().copied().collect();
    })
}

/// Generates batches whose total is near the cap, or would be if a fee or the sum were truncated.
fn batches() -> impl Strategy<Value = Vec<(OperationName, u128, usize)>> {
    let sizes = prop_oneof![10 => 1..5_usize, 1 => 5..200_usize];
    (sizes, any::<bool>()).prop_flat_map(|(size, is_hostile)| {
        let share = TEZ / u128::try_from(size).unwrap();
        let ordinary = prop_oneof![share - 1..=share + 1, 0..=2 * share];
        let huge = (prop_oneof![20..128_u32, 62..65_u32], 0..3_u128)
            .prop_map(|(bits, offset)| (1 << bits) - 1 + offset);

        let (fee, padding) = if is_hostile {
            let padding = prop_oneof![9 => Just(0), 1 => 1..12_usize];
            (prop_oneof![ordinary, huge].boxed(), padding.boxed())
        } else {
            (ordinary.boxed(), Just(0).boxed())
        };
        prop::collection::vec((select(capped_operations()), fee, padding), size)
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 3000,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_batch_is_allowed_exactly_if_its_fees_are_within_the_cap_r52(operations in batches()) {
        let baker = allowing(&capped_operations());
        let bytes = batch(&operations);
        let is_allowed = SignableMessage::decode(Curve::Ed25519, bytes.clone()).is_ok()
            && refusal(policy::allow(&baker.cluster.state, &baker.request(bytes))).is_none();

        let total = operations.iter().map(|(_, fee, _)| *fee).fold(0, u128::saturating_add);
        let is_canonical = operations.iter().all(|(_, _, padding)| *padding == 0);
        prop_assert_eq!(is_allowed, total <= TEZ && is_canonical);
    }
}

#[test]
fn fees_cannot_wrap_around_to_a_small_total_r52() {
    let baker = allowing(&[OperationName::Stake]);
    let request = baker.request(batch(&[(OperationName::Stake, 1 << 62, 0); 4]));
    let total = Mutez(u64::MAX);
    assert_eq!(baker.refused(&request), Refusal::FeeTooHigh { total });
}

#[test]
fn the_log_entry_for_a_high_fee_needs_permission_to_transfer_r52() {
    let baker = allowing(&[OperationName::Stake, OperationName::Transaction]);

    for (fee, is_transfer) in [(TEZ, false), (TEZ + 1, true)] {
        let request = baker.request(batch(&[(OperationName::Stake, fee, 0)]));
        let PolicyDecision::NonConsensus(allowed) = baker.allowed(&request) else {
            panic!("not an operation");
        };
        let PermitSubject::Operation { names, .. } = allowed.subject().to_permit_subject() else {
            panic!("not an operation");
        };
        assert_eq!(names.contains(&OperationName::Transaction), is_transfer);
    }
}

#[test]
fn authentication_is_checked_before_the_fee_cap() {
    let baker = Baker::with_policy(&tz1(), |policy| {
        policy.operations = [OperationName::Stake].into();
        policy.authorized_keys = vec![tz1().public_key().clone()];
    });
    let request = baker.request(batch(&[(OperationName::Stake, 2 * TEZ, 0)]));
    assert_eq!(baker.refused(&request), Refusal::NotAuthenticated);
}

#[test]
fn a_refused_batch_is_named_after_its_costliest_operation() {
    let baker = allowing(&[]);
    let name = OperationName::UpdateConsensusKey;
    let request = baker.request(batch(&[(OperationName::Reveal, 1, 0), (name, 1, 0)]));
    assert_eq!(
        baker.refused(&request),
        Refusal::OperationNotAllowed { name }
    );
}

#[test]
fn only_a_key_with_no_sign_of_baking_proves_another_key_r52() {
    let [own, other] = [(); 2].map(|()| SecretKey::generate(Curve::Bls12_381).unwrap());

    for (role, kind, has_baked, is_allowed) in [
        (KeyRole::Baker, None, false, true),
        (KeyRole::Baker, None, true, false),
        (KeyRole::Baker, Some(Kind::Block), false, false),
        (KeyRole::Consensus, None, false, false),
        (KeyRole::Companion, None, false, false),
    ] {
        let mut baker = Baker::with_policy(&own, |_| {});
        let key = baker.key.hash();
        if has_baked {
            let block = requests::block(level_round(1, 0), message(1));
            baker.cluster.advance(Advance { key, ..block });
        }
        let policy = &mut baker.cluster.state.keys.get_mut(&key).unwrap().policy;
        policy.role = role;
        policy.kinds = kind.into_iter().collect();

        let prove =
            |secret: &SecretKey| baker.prove(Some(secret.public_key()), Requester::Operator);
        assert_eq!(prove(&own), None);
        let expected = (!is_allowed).then_some(Refusal::ForeignProof);
        assert_eq!(prove(&other), expected, "{role:?} {kind:?} {has_baked}");
    }
}

#[test]
fn only_drains_and_operations_with_a_fee_can_spend() {
    for &name in OperationName::ALL {
        let expected = layout(name).is_some() || name == OperationName::DrainDelegate;
        let cost = Permission::Operation(name).risk().cost;
        assert_eq!(cost.can_spend(), expected, "{name}");
    }
}

#[test]
fn the_manual_lists_the_cost_of_every_permission_r52() {
    let mut permissions = Vec::new();
    permissions.extend(Kind::ALL.iter().copied().map(Permission::Consensus));
    permissions.extend(
        OperationName::ALL
            .iter()
            .copied()
            .map(Permission::Operation),
    );
    permissions.extend([Permission::OwnProof, Permission::ForeignProof]);
    permissions.sort_by_key(|permission| permission.risk().cost);

    let mut table = "| Permission | Can cost | An attacker can |\n|---|---|---|\n".to_owned();
    for permission in permissions {
        let name = match permission {
            Permission::Consensus(kind) => format!("`{kind}`"),
            Permission::Operation(name) => format!("`{name}`"),
            Permission::OwnProof => "A key's own proof of possession".to_owned(),
            Permission::ForeignProof => "A proof for another key".to_owned(),
        };
        let risk = permission.risk();
        let cost = match risk.cost {
            Cost::Nothing => "Nothing",
            Cost::Rewards => "Rewards",
            Cost::Fees => "Fees",
            Cost::FundsAndStake => "**Funds and stake**",
        };
        table.push_str(&format!("| {name} | {cost} | {} |\n", risk.abuse));
    }

    let page = include_str!("../../../../docs/operate/signing-policies.md");
    assert!(
        page.contains(&format!("{table}\n")),
        "signing-policies.md needs this table:\n{table}"
    );
    assert!(page.contains(&format!("more than {FEE_CAP}")));
}
