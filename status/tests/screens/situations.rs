//! What can happen to a healthy cluster, with its usual consequences. `screens.txt` has what each must show.

use rules::member::{DiskHealth, Fingerprint, Power};
use rules::state::{KeyRole, NodeStatus};
use status::{BakerKey, Facts, Fault, Finding, OldNode, Reason, Rival, Silence, Stuck, Verdict};
use tezos::{ChainId, Curve, Round, SecretKey};

use crate::cluster::{
    HEAD, answered, dead, hash, healthy, key, level, sick, silent, the_key, two_bakers,
};

const EDIT: &str =
    "may not sign attestations; allow it with `quorate key edit KEY --kind block,attestation`";

fn rival(facts: &mut Facts, verdict: Verdict) {
    facts.rivals.push(Rival {
        verdict,
        key: hash(0),
        address: "10.0.0.9:7101".parse().unwrap(),
    });
}

fn found(facts: &mut Facts) {
    let signature = SecretKey::generate(Curve::Ed25519).unwrap().sign(&[0x12]);
    let (chain, round, bytes) = (ChainId::MAINNET, Round::ZERO, String::new());
    let finding = Finding {
        chain,
        level: level(HEAD),
        round,
        bytes,
        signature,
        at_s: 0,
        generation: 1,
        shown_by: None,
    };
    (the_key(facts).enabled, the_key(facts).other_signer) = (false, Some((finding, 200)));
    answered(facts, Reason::Disabled, 30, "run `quorate key enable`");
}

fn baker_keys(facts: &mut Facts, keys: &[(u32, Option<u32>)]) {
    let keys = keys.iter().map(|&(number, pending)| BakerKey {
        hash: hash(number),
        role: KeyRole::Consensus,
        pending,
    });
    the_key(facts).baker.as_mut().unwrap().keys = keys.collect();
}

fn set_all(facts: &mut Facts, name: &str, mark: &str) {
    facts.nodes.iter_mut().for_each(|node| {
        drop(
            node.facts
                .note
                .settings
                .insert(name.to_owned(), mark.to_owned()),
        )
    });
}

fn certificate(facts: &mut Facts, hours: u64) {
    facts.nodes[0].facts.note.faults.push(Fault::Certificate {
        path: "signer.pem".to_owned(),
        hours,
    });
}

type Situation = (&'static str, fn(&mut Facts));

pub(crate) const SITUATIONS: &[Situation] = &[
    ("healthy", |_| {}),
    ("other signer", found),
    ("other signer is a cluster that runs", |it| {
        found(it);
        rival(it, Verdict::Elsewhere)
    }),
    ("rival", |it| rival(it, Verdict::Page)),
    ("rival without weight", |it| rival(it, Verdict::Warn)),
    ("given way", |it| {
        the_key(it).enabled = false;
        dead(it, 3);
        rival(it, Verdict::Elsewhere)
    }),
    ("denounced", |it| the_key(it).denunciations = 1),
    ("old node", |it| {
        it.old_nodes.push(OldNode::new(
            [0; 16],
            2,
            rules::member::Member {
                address: "10.0.0.8:7101".parse().unwrap(),
                fingerprint: Fingerprint([8; 32]),
            },
        ))
    }),
    ("setup interrupted early", |it| *it = Facts::default()),
    ("setup interrupted before the key", |it| {
        it.enrolled.clear();
        it.backup_age_s = None
    }),
    ("setup interrupted before the other machines", |it| {
        *it = healthy(1);
        it.me = Some(1)
    }),
    ("just started", |it| {
        (it.is_connecting, it.leader) = (true, None)
    }),
    ("shutting down", |it| it.nodes[1].draining = true),
    ("dead node", |it| {
        dead(it, 3);
    }),
    ("dead node of five", |it| {
        *it = healthy(5);
        dead(it, 3);
    }),
    ("two dead nodes", |it| {
        dead(it, 1);
        dead(it, 3);
        silent(it, 600)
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
    ("reinstalled node", |it| {
        dead(it, 3).silence = Some(Silence::OtherNode)
    }),
    ("new node that never came", |it| {
        let node = dead(it, 3);
        (node.votes, node.status) = (false, NodeStatus::Joining)
    }),
    ("new node behind a firewall", |it| {
        let me = it.me;
        it.nodes.iter_mut().for_each(|node| node.votes = false);
        it.nodes
            .iter_mut()
            .filter(|node| me == Some(node.id))
            .for_each(|own| own.status = NodeStatus::Joining);
        (it.may_fail, it.leader) = (None, None)
    }),
    ("one node of another version", |it| {
        dead(it, 3).silence = Some(Silence::OtherVersion)
    }),
    ("two nodes of another version", |it| {
        [1, 3]
            .into_iter()
            .for_each(|id| dead(it, id).silence = Some(Silence::OtherVersion))
    }),
    ("restored node", |it| {
        dead(it, 3).untrusted_because = Some("its data directory was restored".to_owned())
    }),
    ("new address", |it| {
        let node = &mut sick(it, 3).facts;
        (node.note.faults, node.note.checks, node.stuck) =
            (vec![Fault::AddressGone], [].into(), Some(Stuck::Behind));
        it.nodes[0].facts.unreachable.insert(3);
    }),
    ("new address, and then a restart", |it| {
        dead(it, 3).facts.note.faults = vec![Fault::AddressGone]
    }),
    ("link cut", |it| {
        sick(it, 3).facts.stuck = Some(Stuck::Behind);
        it.nodes[0].facts.unreachable.insert(3);
    }),
    ("this node is behind", |it| {
        sick(it, 2).facts.stuck = Some(Stuck::Behind);
        silent(it, 600)
    }),
    ("disk hangs", |it| {
        sick(it, 3).facts.stuck = Some(Stuck::Disk)
    }),
    ("no leader", |it| {
        (it.leader, it.may_fail, it.nodes[0].role) = (None, Some(0), status::Role::Follower)
    }),
    ("share missing", |it| it.may_fail = Some(0)),
    ("node without the key", |it| {
        sick(it, 3).can_sign.insert(hash(0), false);
    }),
    ("no node has the key", |it| {
        it.nodes
            .iter_mut()
            .for_each(|node| node.can_sign = [(hash(0), false)].into());
        sick(it, 1).facts.note.faults.push(Fault::Keystore {
            error: "the HSM is unplugged".to_owned(),
        });
        silent(it, 600);
    }),
    ("disabled", |it| the_key(it).enabled = false),
    ("attestations refused", |it| {
        silent(it, 360);
        answered(it, Reason::KindNotAllowed, 60, EDIT);
    }),
    ("one refusal", |it| {
        silent(it, 9);
        answered(it, Reason::KindNotAllowed, 1, EDIT);
    }),
    ("refusal mended by a command", |it| {
        silent(it, 30);
        answered(it, Reason::KindNotAllowed, 5, EDIT);
        the_key(it).generation = 2
    }),
    ("second baker that lags", |it| {
        answered(it, Reason::BelowWatermark, 60, "below high watermark");
    }),
    ("second baker", |it| {
        answered(it, Reason::Conflict, 1, "already signed");
    }),
    ("two bakers", |it| two_bakers(the_key(it), 1)),
    ("two bakers, one reboots", |it| two_bakers(the_key(it), 28)),
    ("two bakers, one is off", |it| two_bakers(the_key(it), 51)),
    ("two bakers with few turns", |it| {
        two_bakers(the_key(it), 300);
        the_key(it).attested = vec![level(HEAD - 300), level(HEAD)];
    }),
    ("two bakers, one without DAL", |it| {
        two_bakers(the_key(it), 0);
        let mut companion = key(1);
        (companion.policy.role, companion.baker) = (KeyRole::Companion, None);
        two_bakers(&mut companion, 90);
        it.nodes
            .iter_mut()
            .for_each(|node| node.can_sign.extend([(hash(1), true)]));
        it.enrolled.insert(hash(1), companion);
    }),
    ("two bakers of a shared key", |it| {
        two_bakers(the_key(it), 90);
        it.shared_keys.insert(hash(0));
    }),
    ("granted, but too late", |it| {
        answered(it, Reason::Timeout, 5, "timed out waiting for a majority");
    }),
    ("new protocol has started", |it| {
        silent(it, 360);
        answered(
            it,
            Reason::Malformed,
            60,
            "the message is longer by 2; new protocol? install a new version",
        );
    }),
    ("new protocol changes some attestations", |it| {
        answered(it, Reason::Malformed, 9, "the message is longer by 2").in_a_row = 0
    }),
    ("adoption", |it| {
        the_key(it).adoption = Some(("PtVersai9QapM5".to_owned(), level(HEAD + 100_800)))
    }),
    ("baker off", |it| silent(it, 360)),
    ("baker off for a moment", |it| silent(it, 150)),
    ("small baker without a turn", |it| {
        silent(it, 900);
        the_key(it).signed.remove(&tezos::Kind::Block);
        the_key(it).missed_s = Some(5000)
    }),
    ("missed while signing", |it| the_key(it).missing = 90),
    ("a few missed", |it| the_key(it).missing = 4),
    ("deactivated", |it| {
        silent(it, 9000);
        the_key(it).baker.as_mut().unwrap().is_deactivated = true
    }),
    ("pending key", |it| {
        silent(it, 9000);
        the_key(it).signed.clear();
        baker_keys(it, &[(1, None), (0, Some(1378))])
    }),
    ("next key not enrolled", |it| {
        baker_keys(it, &[(0, None), (1, Some(1378))])
    }),
    ("active key not enrolled", |it| {
        silent(it, 600);
        baker_keys(it, &[(1, None)])
    }),
    ("silent levels", |it| {
        let key = the_key(it);
        (key.signed, key.enrolled_s, key.missed_s, key.first_level) =
            ([].into(), 70, Some(5), Some(level(HEAD + 20)))
    }),
    ("not asked", |it| {
        (the_key(it).signed, the_key(it).missed_s) = ([].into(), None)
    }),
    ("manager key that only votes", |it| {
        the_key(it).signed.clear();
        baker_keys(it, &[(1, None)])
    }),
    ("pending key signs, and the octez-node is off", |it| {
        baker_keys(it, &[(1, None), (0, Some(1378))]);
        silent(it, 400);
        (the_key(it).head, the_key(it).missed) = (Some((level(HEAD - 5000), 30_000)), None);
    }),
    ("the only node stores nothing", |it| {
        *it = healthy(1);
        (it.me, it.nodes[0].facts.stuck) = (Some(1), Some(Stuck::Disk))
    }),
    ("block of a stranger", |it| {
        answered(it, Reason::NotAuthenticated, 1, "missing authentication").kind =
            Some(tezos::Kind::Block)
    }),
    ("block that another node has signed", |it| {
        let failed = answered(it, Reason::NoLeader, 3, "no leader");
        (failed.kind, failed.last.age_s) = (Some(tezos::Kind::Block), 56);
    }),
    ("monitor of one node", |it| {
        it.nodes[0]
            .facts
            .note
            .checks
            .insert([10, 0, 0, 77].into(), 50);
    }),
    ("whole keys beside shares", |it| {
        it.shared_keys = [hash(1)].into();
        it.nodes
            .iter_mut()
            .for_each(|node| node.facts.note.whole_keys = vec![hash(0), hash(2)]);
        it.nodes[1].facts.note.whole_keys.push(hash(1));
    }),
    ("retired share and old request key", |it| {
        let baker = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav"
            .parse()
            .unwrap();
        it.nodes[0].facts.note.extra_bakers = vec![(hash(0), baker)];
        it.nodes[2].facts.note.retired = vec![hash(0)];
    }),
    ("conflict of a shared key", |it| {
        it.shared_keys = [hash(0)].into();
        answered(
            it,
            Reason::Conflict,
            1,
            "already signed with different data",
        );
    }),
    ("cannot vote", |it| the_key(it).policy.role = KeyRole::Baker),
    ("balancer knows one node", |it| {
        it.nodes[1..]
            .iter_mut()
            .for_each(|node| node.facts.note.checks.clear())
    }),
    ("certificate ends today", |it| certificate(it, 20)),
    ("certificate ends next week", |it| certificate(it, 200)),
    ("disks", |it| {
        (it.nodes[0].facts.disk, it.nodes[2].facts.disk) =
            (DiskHealth::Slow, DiskHealth::AlmostFull)
    }),
    ("far node", |it| {
        (it.nodes[0].facts.note.far, it.nodes[2].facts.note.far) = ([3].into(), [1].into());
        it.nodes[0].facts.note.trips_ms.insert(3, 450);
    }),
    ("battery and clock", |it| {
        (it.nodes[2].power, it.nodes[2].facts.clock_off_s) = (Power::Battery, Some(1500))
    }),
    ("octez-node off", |it| {
        let fault = Fault::Setting {
            name: "octez_node".to_owned(),
            error: "no octez-node answers".to_owned(),
        };
        it.nodes
            .iter_mut()
            .for_each(|node| node.facts.note.faults.push(fault.clone()));
        it.not_watched = Some("the octez-node is not synced".to_owned());
    }),
    ("no octez-node", |it| {
        set_all(it, "octez_node", "");
        it.not_watched = Some("the leader has none".to_owned())
    }),
    ("settings differ", |it| {
        it.nodes[2].facts.note.settings.extend([
            ("[times]".into(), "400".into()),
            ("heartbeat_url".into(), String::new()),
        ])
    }),
    ("upgrade", |it| {
        it.nodes[2].version = Some("0.10.0".parse().unwrap())
    }),
    ("no backup, no alert", |it| {
        it.backup_age_s = None;
        set_all(it, "heartbeat_url", "")
    }),
    ("Prometheus instead of heartbeats", |it| {
        set_all(it, "heartbeat_url", "");
        it.nodes[2].facts.note.is_scraped = true
    }),
];
