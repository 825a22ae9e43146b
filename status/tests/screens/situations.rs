//! Failures that can befall a healthy cluster. `screens.txt` records the output for each.

use rules::health::{DiskHealth, Power};
use rules::member::Fingerprint;
use rules::state::{KeyRole, NodeStatus};
use rules::{ClusterId, NodeId};
use status::{
    Allowance, BakerLink, DelegateKey, Facts, Fault, LowBakingPower, OldNode, OtherSignerProof,
    Reason, RecentMisses, Rival, StuckReason, UnreachableReason, Verdict,
};
use tezos::{ChainId, Curve, Kind, Round, SecretKey};

use crate::cluster::{
    HEAD, add_baker, dead, degraded, hash, healthy, key, level, lose_blocks, miss_elsewhere,
    past_outage, refuse, silent, the_baker, the_chain, the_key, the_misses, two_bakers,
    without_rights,
};

const KIND_REFUSAL: &str =
    "may not sign attestations; allow it with `quorate key edit KEY --kind block,attestation`";

const fn allowance(used_percent: u32, is_running_out: bool) -> Allowance {
    Allowance {
        used_percent,
        is_lost: false,
        is_running_out,
    }
}

fn rival(facts: &mut Facts, verdict: Verdict) {
    facts.rivals.push(Rival {
        verdict,
        key: hash(0),
        address: "10.0.0.9:7101".parse().unwrap(),
    });
}

fn other_signer(facts: &mut Facts) {
    let signature = SecretKey::generate(Curve::Ed25519).unwrap().sign(&[0x12]);
    let proof = OtherSignerProof {
        chain: ChainId::MAINNET,
        level: level(HEAD),
        round: Round::ZERO,
        bytes: String::new(),
        signature,
        at_s: 0,
        generation: 1,
        shown_by: None,
    };

    the_key(facts).enabled = false;
    the_key(facts).other_signer = Some((proof, 200));
    refuse(facts, Reason::Disabled, 30, "run `quorate key enable`");
}

fn pause_after_gap(facts: &mut Facts) {
    let suspected = status::SuspectedSigner {
        attested_level: level(HEAD - 1),
        first_level: level(HEAD + 30),
    };
    let key = the_key(facts);
    key.first_level = Some(suspected.first_level);
    facts.nodes[1].facts.diagnostics.suspected_signers = [(key.hash, suspected)].into();
}

fn set_delegate_keys(facts: &mut Facts, keys: &[(u32, Option<u32>)]) {
    let keys = keys.iter().map(|&(number, pending)| DelegateKey {
        hash: hash(number),
        role: KeyRole::Consensus,
        pending,
    });
    the_baker(facts).registration.keys = keys.collect();
}

/// Enrolls a tz4 consensus key and its companion, and registers the first `registered` of them.
fn rotate(facts: &mut Facts, registered: usize) {
    let new_keys = [
        ("tz4TpqTtA6YtZcUzncD2JpBS73VKUwdzXmbN", KeyRole::Consensus),
        ("tz4HVR6aty9KwsQFHh81C1G7gBdhxT8kuytm", KeyRole::Companion),
    ]
    .map(|(hash, role)| DelegateKey {
        hash: hash.parse().unwrap(),
        role,
        pending: Some(1378),
    });
    set_delegate_keys(facts, &[(0, None)]);
    let registered = &new_keys[..registered];
    the_baker(facts).registration.keys.extend(registered);

    for new_key in new_keys {
        let mut new = key(0);
        new.hash = new_key.hash;
        new.policy.role = new_key.role;
        new.baker.take_if(|_| !registered.contains(&new_key));
        new.last_signed.clear();
        new.has_watermarks = false;
        new.attested_levels.clear();
        new.baked_levels.clear();
        facts.enrolled.insert(new.hash, new);
    }
}

/// Like `rotate`, but the baker's current key is in another signer.
fn migrate(facts: &mut Facts, registered: usize) {
    rotate(facts, registered);
    facts.enrolled.remove(&hash(0));
    the_baker(facts).signer = None;
    the_chain(facts).cycle.as_mut().unwrap().length = Some(14_400);

    let intended = BakerLink::Intended(hash(5000));
    for key in facts.enrolled.values_mut() {
        key.baker = key.baker.or(Some(intended));
    }
    for node in &mut facts.nodes {
        node.can_sign = facts.enrolled.keys().map(|key| (*key, true)).collect();
    }
}

fn forget_readiness(facts: &mut Facts, current_cycle: u32) {
    for key in facts.enrolled.values_mut() {
        key.is_baker_ready = false;
    }
    let cycle = the_chain(facts).cycle.as_mut().unwrap();
    cycle.first_level += (current_cycle - cycle.number) * 14_400;
    cycle.number = current_cycle;
}

fn set_all(facts: &mut Facts, name: &str, value: &str) {
    for node in &mut facts.nodes {
        let settings = &mut node.facts.diagnostics.settings;
        settings.insert(name.to_owned(), value.to_owned());
    }
}

fn certificate(facts: &mut Facts, hours: u64) {
    facts.nodes[0]
        .facts
        .diagnostics
        .faults
        .push(Fault::Certificate {
            path: "signer.pem".to_owned(),
            hours,
        });
}

type Situation = (&'static str, fn(&mut Facts));

pub(crate) const SITUATIONS: &[Situation] = &[
    ("healthy", |_| {}),
    ("other signer", other_signer),
    ("other signer of an enabled key", |facts| {
        other_signer(facts);
        the_key(facts).enabled = true;
    }),
    ("lost history", |facts| {
        dead(facts, 3);
        facts.contradicting_nodes.insert(NodeId(3));
    }),
    ("other signer is a cluster that runs", |facts| {
        other_signer(facts);
        rival(facts, Verdict::Elsewhere)
    }),
    ("rival", |facts| rival(facts, Verdict::Page)),
    ("rival without weight", |facts| rival(facts, Verdict::Warn)),
    ("given way", |facts| {
        the_key(facts).enabled = false;
        dead(facts, 3);
        rival(facts, Verdict::Elsewhere)
    }),
    ("denounced", |facts| the_baker(facts).denunciations = 1),
    ("old node", |facts| {
        facts.old_nodes.push(OldNode::new(
            ClusterId([0; 16]),
            NodeId(2),
            rules::member::Member {
                address: "10.0.0.8:7101".parse().unwrap(),
                fingerprint: Fingerprint([8; 32]),
            },
        ))
    }),
    ("setup interrupted early", |facts| *facts = Facts::default()),
    ("setup interrupted before the key", |facts| {
        facts.enrolled.clear();
        facts.backup_age_s = None
    }),
    ("setup interrupted before the other machines", |facts| {
        *facts = healthy(1);
        facts.me = Some(NodeId(1))
    }),
    ("just started", |facts| {
        facts.is_connecting = true;
        facts.leader = None;
    }),
    ("shutting down", |facts| facts.nodes[1].draining = true),
    ("dead node", |facts| {
        dead(facts, 3);
    }),
    ("dead node of five", |facts| {
        *facts = healthy(5);
        dead(facts, 3);
    }),
    ("two dead nodes", |facts| {
        dead(facts, 1);
        dead(facts, 3);
        silent(facts, 600)
    }),
    ("all addresses changed", |facts| {
        dead(facts, 1);
        dead(facts, 3);
        facts.address_changed = true;
    }),
    ("replaced node returns", |facts| {
        dead(facts, 1);
        dead(facts, 3);
        let address = "10.0.0.4:7101".parse().unwrap();
        facts.removal = Some(status::RemovalReport {
            address,
            has_newer_signature: false,
        });
    }),
    ("reinstalled node", |facts| {
        dead(facts, 3).unreachable_reason = Some(UnreachableReason::OtherNode)
    }),
    ("new node that never came", |facts| {
        let node = dead(facts, 3);
        node.votes = false;
        node.status = NodeStatus::Joining;
    }),
    ("new node behind a firewall", |facts| {
        for node in &mut facts.nodes {
            node.votes = false;
        }
        facts.nodes[1].status = NodeStatus::Joining;
        facts.fault_tolerance = None;
        facts.leader = None;
    }),
    ("one node of another version", |facts| {
        dead(facts, 3).unreachable_reason = Some(UnreachableReason::OtherVersion)
    }),
    ("one node that is too old to be trusted", |facts| {
        let node = dead(facts, 3);
        node.unreachable_reason = Some(UnreachableReason::OtherVersion);
        node.untrusted_because = Some("it is too old".to_owned());
    }),
    ("two nodes of another version", |facts| {
        for id in [1, 3] {
            dead(facts, id).unreachable_reason = Some(UnreachableReason::OtherVersion);
        }
    }),
    ("restored node", |facts| {
        dead(facts, 3).untrusted_because = Some("its data directory was restored".to_owned())
    }),
    ("new address", |facts| {
        let node = &mut degraded(facts, 3).facts;
        node.diagnostics.faults = vec![Fault::AddressGone];
        node.diagnostics.health_checks.clear();
        node.stuck = Some(StuckReason::Behind);
        facts.nodes[0].facts.unreachable.insert(NodeId(3));
    }),
    ("new address, and then a restart", |facts| {
        dead(facts, 3).facts.diagnostics.faults = vec![Fault::AddressGone]
    }),
    ("damaged data", |facts| {
        let node = degraded(facts, 3);
        let error = "/var/lib/quorate/identity: checksum mismatch".to_owned();
        node.damaged = true;
        node.facts.diagnostics.faults = vec![Fault::DamagedData { error }];
    }),
    ("crashed background task", |facts| {
        let name = "mempool".to_owned();
        facts.nodes[2].facts.diagnostics.faults = vec![Fault::CrashedTask { name }];
    }),
    ("hung guard mirror", |facts| {
        let error = "writes to /mnt/nas/guard are hanging".to_owned();
        facts.nodes[2].facts.diagnostics.faults = vec![Fault::StaleGuard { error }];
    }),
    ("baker and octez-node disagree about the head", |facts| {
        silent(facts, 60);
        refuse(facts, Reason::BelowHead, 5, "too far below the head");
    }),
    ("lagging second baker requests an old block", |facts| {
        let requests = refuse(facts, Reason::BelowHead, 1, "too far below the head");
        requests.kind = Some(Kind::Block);
        requests.levels = [level(HEAD - 20)].into();
    }),
    ("link cut", |facts| {
        degraded(facts, 3).facts.stuck = Some(StuckReason::Behind);
        facts.nodes[0].facts.unreachable.insert(NodeId(3));
    }),
    ("this node is behind", |facts| {
        degraded(facts, 2).facts.stuck = Some(StuckReason::Behind);
        silent(facts, 600)
    }),
    ("disk hangs", |facts| {
        degraded(facts, 3).facts.stuck = Some(StuckReason::Disk)
    }),
    ("no leader", |facts| {
        facts.leader = None;
        facts.fault_tolerance = Some(0);
        facts.nodes[0].role = status::Role::Follower;
    }),
    ("share missing", |facts| facts.fault_tolerance = Some(0)),
    ("node without the key", |facts| {
        degraded(facts, 3).can_sign.insert(hash(0), false);
    }),
    ("no node has the key", |facts| {
        for node in &mut facts.nodes {
            node.can_sign = [(hash(0), false)].into();
        }
        degraded(facts, 1)
            .facts
            .diagnostics
            .faults
            .push(Fault::Keystore {
                error: "the HSM is unplugged".to_owned(),
            });
        silent(facts, 600);
    }),
    ("disabled", |facts| the_key(facts).enabled = false),
    ("attestations refused", |facts| {
        silent(facts, 360);
        refuse(facts, Reason::KindNotAllowed, 60, KIND_REFUSAL);
    }),
    ("one refusal", |facts| {
        silent(facts, 9);
        refuse(facts, Reason::KindNotAllowed, 1, KIND_REFUSAL);
    }),
    ("refusal fixed by a command", |facts| {
        silent(facts, 30);
        refuse(facts, Reason::KindNotAllowed, 5, KIND_REFUSAL);
        the_key(facts).generation = 2
    }),
    ("second baker that lags", |facts| {
        refuse(facts, Reason::BelowWatermark, 60, "below high watermark");
    }),
    ("second baker", |facts| {
        refuse(facts, Reason::Conflict, 1, "already signed");
    }),
    ("two bakers", |facts| two_bakers(the_key(facts), 1)),
    ("two bakers, one reboots", |facts| {
        two_bakers(the_key(facts), 28)
    }),
    ("two bakers, one is off", |facts| {
        two_bakers(the_key(facts), 51)
    }),
    ("two bakers with few turns", |facts| {
        two_bakers(the_key(facts), 300);
        the_key(facts).attested_levels = vec![level(HEAD - 300), level(HEAD)];
    }),
    ("two bakers, one without DAL", |facts| {
        two_bakers(the_key(facts), 0);
        let mut companion = key(1);
        companion.policy.role = KeyRole::Companion;
        companion.baker = None;
        two_bakers(&mut companion, 90);
        for node in &mut facts.nodes {
            node.can_sign.extend([(hash(1), true)]);
        }
        facts.enrolled.insert(hash(1), companion);
    }),
    ("two bakers of a shared key", |facts| {
        two_bakers(the_key(facts), 90);
        facts.shared_keys.insert(hash(0));
    }),
    ("granted, but too late", |facts| {
        refuse(
            facts,
            Reason::Timeout,
            5,
            "timed out waiting for a majority",
        );
    }),
    ("new protocol has started", |facts| {
        silent(facts, 360);
        refuse(
            facts,
            Reason::Malformed,
            60,
            "the message is longer by 2; new protocol? install a new version",
        );
    }),
    ("new protocol changes some attestations", |facts| {
        refuse(facts, Reason::Malformed, 9, "the message is longer by 2").in_a_row = 0
    }),
    ("adoption", |facts| {
        the_chain(facts).upcoming_protocol =
            Some(("PtVersai9QapM5".to_owned(), level(HEAD + 100_800)))
    }),
    ("baker off", |facts| silent(facts, 360)),
    ("baker off for a moment", |facts| silent(facts, 150)),
    ("baker off for three levels", |facts| silent(facts, 18)),
    ("baker off, and its misses have not been located", |facts| {
        silent(facts, 120);
        the_misses(facts).recent = RecentMisses::default();
        the_misses(facts).streak.count = 8;
    }),
    ("baker off, and the chain cannot be seen", |facts| {
        without_rights(facts, 90);
        the_misses(facts).count = None;
        the_misses(facts).check_age_s = None;
    }),
    ("large baker whose octez-node has just stalled", |facts| {
        silent(facts, 30);
        the_misses(facts).recent = RecentMisses::default();
        the_misses(facts).last_age_s = Some(5000);
    }),
    ("small baker without a turn", |facts| {
        without_rights(facts, 900)
    }),
    ("missed while signing", |facts| {
        the_misses(facts).streak.count = 90
    }),
    ("a few missed", |facts| the_misses(facts).streak.count = 4),
    ("one block lost", |facts| lose_blocks(the_key(facts), 1, 60)),
    ("three blocks lost", |facts| {
        lose_blocks(the_key(facts), 3, 60)
    }),
    ("three blocks lost yesterday", |facts| {
        lose_blocks(the_key(facts), 3, 86_400)
    }),
    ("count of misses blocked", |facts| {
        the_baker(facts).has_lost_miss_count = true
    }),
    ("next key of an unknown type", |facts| {
        the_baker(facts).keys_error = Some("unexpected response".to_owned())
    }),
    ("outage has just ended", |facts| past_outage(facts, 43, 2)),
    ("quorum has just returned", |facts| {
        past_outage(facts, 6, 4);
        refuse(facts, Reason::Timeout, 1, "timed out").last.age_s = 54;
        facts.nodes[0].facts.diagnostics.rejections[0].levels = [level(HEAD - 9)].into();
    }),
    ("deactivated", |facts| {
        silent(facts, 9000);
        the_baker(facts).registration.is_deactivated = true
    }),
    ("deactivated, and Quorate holds the manager key", |facts| {
        silent(facts, 9000);
        let mut baker = facts.bakers.remove(&hash(5000)).unwrap();
        baker.registration.address = hash(0);
        baker.registration.is_deactivated = true;
        facts.bakers.insert(hash(0), baker);
        the_key(facts).baker = Some(BakerLink::Confirmed(hash(0)));
    }),
    ("new keys not registered", |facts| rotate(facts, 0)),
    ("companion key not registered", |facts| rotate(facts, 1)),
    ("new keys registered", |facts| rotate(facts, 2)),
    ("migration before the registration", |facts| {
        migrate(facts, 0)
    }),
    ("migration without the companion key", |facts| {
        migrate(facts, 1)
    }),
    ("migration after the registration", |facts| {
        migrate(facts, 2)
    }),
    ("baker restarts during a migration", |facts| {
        migrate(facts, 0);
        miss_elsewhere(facts, &[4, 10, 10, 10, 6])
    }),
    ("occasional misses during a migration", |facts| {
        migrate(facts, 2);
        miss_elsewhere(facts, &[0, 0, 0, 2].repeat(100))
    }),
    ("old signer fails during a migration", |facts| {
        migrate(facts, 2);
        miss_elsewhere(facts, &[10; 6])
    }),
    ("migration without a report from the baker host", |facts| {
        migrate(facts, 2);
        forget_readiness(facts, 1376)
    }),
    ("last day of a rotation without that report", |facts| {
        rotate(facts, 2);
        forget_readiness(facts, 1377)
    }),
    ("only the companion key is active", |facts| {
        migrate(facts, 2);
        the_baker(facts).registration.keys[2].pending = None;
    }),
    ("retired key after all nodes have restarted", |facts| {
        set_delegate_keys(facts, &[(0, None)]);
        let mut retired = key(1);
        retired.enabled = false;
        retired.baker = None;
        facts.enrolled.insert(retired.hash, retired);
    }),
    ("return to the manager key", |facts| {
        set_delegate_keys(facts, &[(0, None), (5000, Some(1378))])
    }),
    ("other signer during a rotation", |facts| {
        rotate(facts, 2);
        other_signer(facts)
    }),
    ("retired keys recovered from a backup", |facts| {
        migrate(facts, 0);
        for key in facts.enrolled.values_mut() {
            key.has_watermarks = true;
        }
    }),
    ("pending key", |facts| {
        silent(facts, 9000);
        the_key(facts).last_signed.clear();
        set_delegate_keys(facts, &[(1, None), (0, Some(1378))])
    }),
    ("next key not enrolled", |facts| {
        set_delegate_keys(facts, &[(0, None), (1, Some(1378))])
    }),
    ("active key not enrolled", |facts| {
        silent(facts, 600);
        set_delegate_keys(facts, &[(1, None)])
    }),
    ("baker has left, and its new signer fails", |facts| {
        set_delegate_keys(facts, &[(1, None)]);
        the_baker(facts).signer = None;
        miss_elsewhere(facts, &[10; 6])
    }),
    ("second customer's baker is off", |facts| {
        rotate(facts, 2);
        add_baker(facts, 7);
        silent(facts, 360)
    }),
    ("leader sends no records", |facts| {
        without_rights(facts, 9000);
        facts.bakers.clear();
        the_key(facts).has_records = false;
    }),
    ("silent levels", |facts| {
        let key = the_key(facts);
        key.last_signed.clear();
        key.attested_levels.clear();
        key.baked_levels.clear();
        key.enrollment_age_s = 70;
        key.first_level = Some(level(HEAD + 20));
        the_misses(facts).last_age_s = Some(5);
    }),
    ("paused after a gap", pause_after_gap),
    ("paused for lost evidence", |facts| {
        let first_level = level(HEAD + 30);
        let key = the_key(facts);
        key.first_level = Some(first_level);
        facts.nodes[1].facts.diagnostics.lost_evidence = [(key.hash, first_level)].into();
    }),
    ("paused after a gap with misses", |facts| {
        pause_after_gap(facts);
        the_misses(facts).streak.count = 50;
    }),
    ("dead DAL node", |facts| {
        the_baker(facts).is_dal_stalled = true
    }),
    ("allowance after an outage", |facts| {
        the_baker(facts).allowances.attestations = Some(allowance(40, false));
        the_baker(facts).allowances.dal = Some(allowance(37, false));
    }),
    ("allowance of a crashing baker", |facts| {
        the_baker(facts).allowances.attestations = Some(allowance(31, true));
        the_baker(facts).allowances.dal = Some(allowance(29, true));
        the_baker(facts).is_dal_stalled = true;
    }),
    ("half of the allowance is gone", |facts| {
        the_baker(facts).allowances.attestations = Some(allowance(50, true));
    }),
    ("overdue seed nonce", |facts| {
        the_baker(facts).overdue_nonce = Some((level(HEAD - 5000), 1500));
    }),
    ("forfeited seed nonce", |facts| {
        let lost = Allowance {
            is_lost: true,
            ..allowance(8, false)
        };
        the_baker(facts).allowances.attestations = Some(lost);
        the_baker(facts).allowances.unrevealed_nonce = Some(level(HEAD - 5000));
    }),
    ("low baking power", |facts| {
        the_baker(facts).low_baking_power = Some(LowBakingPower {
            mutez: 5_000_000_000,
            minimum_mutez: 6_000_000_000,
        });
    }),
    ("allowance exceeded", |facts| {
        let lost = Allowance {
            is_lost: true,
            ..allowance(104, true)
        };
        the_baker(facts).allowances.attestations = Some(lost);
        the_baker(facts).allowances.dal = Some(lost);
    }),
    ("allowance of a flaky DAL node", |facts| {
        the_baker(facts).allowances.attestations = Some(allowance(1, false));
        the_baker(facts).allowances.dal = Some(allowance(112, true));
    }),
    ("allowance after a DAL trap", |facts| {
        the_baker(facts).allowances.attestations = Some(allowance(1, false));
        the_baker(facts).allowances.dal = Some(Allowance {
            is_lost: true,
            ..allowance(1, false)
        });
    }),
    ("cycle without rights", |facts| {
        silent(facts, 9000);
        the_baker(facts).has_no_rights = true;
    }),
    ("deactivated, and without rights", |facts| {
        silent(facts, 9000);
        the_baker(facts).has_no_rights = true;
        the_baker(facts).registration.is_deactivated = true;
    }),
    ("new baker waits for its first rights", |facts| {
        the_key(facts).last_signed = [].into();
        the_misses(facts).last_age_s = None;
        the_baker(facts).has_no_rights = true;
    }),
    ("not asked", |facts| {
        the_key(facts).last_signed = [].into();
        the_misses(facts).last_age_s = None;
    }),
    ("manager key that only votes", |facts| {
        the_key(facts).last_signed.clear();
        set_delegate_keys(facts, &[(1, None)])
    }),
    ("pending key signs, and the octez-node is off", |facts| {
        set_delegate_keys(facts, &[(1, None), (0, Some(1378))]);
        silent(facts, 400);
        the_chain(facts).head = (level(HEAD - 5000), 30_000);
        the_misses(facts).count = None;
    }),
    ("the only node stores nothing", |facts| {
        *facts = healthy(1);
        facts.me = Some(NodeId(1));
        facts.nodes[0].facts.stuck = Some(StuckReason::Disk);
    }),
    ("block of a stranger", |facts| {
        refuse(facts, Reason::NotAuthenticated, 1, "missing authentication").kind =
            Some(Kind::Block)
    }),
    ("baker cannot authenticate", |facts| {
        silent(facts, 30);
        refuse(facts, Reason::BadAuthentication, 5, "rejected").attribution =
            status::Attribution::Stranger;
    }),
    ("drain refused last night", |facts| {
        let text = "the key may not sign drain_delegate operations";
        let requests = refuse(facts, Reason::OperationNotAllowed, 1, text);
        requests.kind = None;
        requests.levels.clear();
        requests.last.age_s = 8 * 3600;
        requests.spending_attempt = Some(rules::cost::Cost::FundsAndStake);
    }),
    ("block that another node has signed", |facts| {
        let failed = refuse(facts, Reason::NoLeader, 3, "no leader");
        failed.kind = Some(Kind::Block);
        failed.last.age_s = 56;
    }),
    ("monitor of one node", |facts| {
        facts.nodes[0]
            .facts
            .diagnostics
            .health_checks
            .insert([10, 0, 0, 77].into(), 50);
    }),
    ("whole keys beside shares", |facts| {
        facts.shared_keys = [hash(1)].into();
        for node in &mut facts.nodes {
            node.facts.diagnostics.full_keys = vec![hash(0), hash(2)];
        }
        facts.nodes[1].facts.diagnostics.full_keys.push(hash(1));
    }),
    ("retired share and old request key", |facts| {
        let baker = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav"
            .parse()
            .unwrap();
        facts.nodes[0].facts.diagnostics.extra_authorized_keys = vec![(hash(0), baker)];
        facts.nodes[2].facts.diagnostics.keys_with_retired_shares = vec![hash(0)];
    }),
    ("conflict of a shared key", |facts| {
        facts.shared_keys = [hash(0)].into();
        refuse(
            facts,
            Reason::Conflict,
            1,
            "already signed with different data",
        );
    }),
    ("cannot vote", |facts| {
        the_key(facts).policy.role = KeyRole::Baker
    }),
    ("balancer knows one node", |facts| {
        for node in &mut facts.nodes[1..] {
            node.facts.diagnostics.health_checks.clear();
        }
    }),
    ("certificate ends today", |facts| certificate(facts, 20)),
    ("certificate ends next week", |facts| {
        certificate(facts, 200)
    }),
    ("disks", |facts| {
        facts.nodes[0].facts.disk = DiskHealth::Slow;
        facts.nodes[2].facts.disk = DiskHealth::AlmostFull;
    }),
    ("slow disk", |facts| {
        facts.nodes[0].facts.disk = DiskHealth::Slow
    }),
    ("slow disk fills up", |facts| {
        facts.nodes[0].facts.disk = DiskHealth::Slow;
        facts.nodes[0].facts.diagnostics.is_low_on_space = true;
    }),
    ("far node", |facts| {
        facts.nodes[0].facts.diagnostics.high_latency_peers = [NodeId(3)].into();
        facts.nodes[2].facts.diagnostics.high_latency_peers = [NodeId(1)].into();
        facts.nodes[0]
            .facts
            .diagnostics
            .round_trips_ms
            .insert(NodeId(3), 450);
    }),
    ("battery and clock", |facts| {
        facts.nodes[2].power = Power::Battery;
        facts.nodes[2].facts.clock_skew_s = Some(1500);
    }),
    ("octez-node off", |facts| {
        let fault = Fault::Setting {
            name: "octez_node".to_owned(),
            error: "no octez-node answers".to_owned(),
        };
        for node in &mut facts.nodes {
            node.facts.diagnostics.faults.push(fault.clone());
        }
        facts.unmonitored_reason = Some("the octez-node is not synced".to_owned());
    }),
    ("blocks withheld without octez-node", |facts| {
        let error = "http://10.0.0.10:8732 did not serve the last blocks in time".to_owned();
        withhold_blocks(facts, status::LookBackObstacle::OctezNode { error });
    }),
    ("blocks withheld beside another signer", |facts| {
        let attested_level = tezos::Level::new(9_000_399).unwrap();
        withhold_blocks(
            facts,
            status::LookBackObstacle::OtherSigner { attested_level },
        );
    }),
    ("octez-node without a mempool", |facts| {
        facts.unmonitored_reason = Some("the mempool is empty".to_owned())
    }),
    ("only the leader has no octez-node", |facts| {
        let settings = &mut facts.nodes[0].facts.diagnostics.settings;
        settings.insert("octez_node".to_owned(), String::new());
        facts.unmonitored_reason = Some("the leader has none".to_owned())
    }),
    ("no octez-node", |facts| {
        set_all(facts, "octez_node", "");
        facts.unmonitored_reason = Some("the leader has none".to_owned())
    }),
    ("settings differ", |facts| {
        facts.nodes[2].facts.diagnostics.settings.extend([
            ("[times]".into(), "400".into()),
            ("heartbeat_url".into(), String::new()),
        ])
    }),
    ("upgrade", |facts| {
        facts.nodes[2].version = Some("0.10.0".parse().unwrap())
    }),
    ("a hardware signer that others can reach", |facts| {
        let error = "The signer at unix:/run/signer is open to every user on this host.".to_owned();
        facts.nodes[0].facts.diagnostics.faults = vec![Fault::OpenSigner { error }]
    }),
    ("a key without authorized keys", |facts| {
        the_key(facts).policy.authorized_keys.clear()
    }),
    ("no authorized keys on loopback", |facts| {
        the_key(facts).policy.authorized_keys.clear();
        facts.is_loopback_only = true
    }),
    ("open invitation", |facts| {
        facts.nodes[0].facts.diagnostics.invitation = Some(status::OpenInvitation {
            minutes_left: 42,
            is_confirmed: true,
        })
    }),
    ("no backup, no alert", |facts| {
        facts.backup_age_s = None;
        set_all(facts, "heartbeat_url", "")
    }),
    ("Prometheus instead of heartbeats", |facts| {
        set_all(facts, "heartbeat_url", "");
        facts.nodes[2].facts.diagnostics.is_scraped = true
    }),
];

fn withhold_blocks(facts: &mut Facts, obstacle: status::LookBackObstacle) {
    let key = *facts.enrolled.keys().next().unwrap();
    facts.nodes[0].facts.diagnostics.faults = vec![Fault::BlocksWithheld { key, obstacle }];
}
