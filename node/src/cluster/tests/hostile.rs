//! Sends line breaks, quotes, `$(x)` and terminal codes through every field of every message
//! between machines.

use std::fmt::Debug;

use raft_store::codec;
use raft_store::codec::forms::Form;
use raft_store::identity::ClusterBinding;
use raft_store::replica::{CommitError, Committed};
use raft_store::types::{Entry, SnapshotMeta};
use rules::command::OperatorCommand;
use rules::names::{Address, NodeName, Version};
use serde::de::DeserializeOwned;
use test_kit::hostile::{MARK, MessageGenerator, TEXT};
use tezos::{ChainId, Curve, Digest, SecretKey};

use crate::cluster::NodeShares;
use crate::cluster::gossip::hello_channel::HelloReply;
use crate::hello::announcement::Announcement;
use crate::keys::KeyStatus;
use crate::keys::delivery::Receipt;
use crate::peers::invitation::{JoinRequest, JoinResponse};
use crate::request::reply::Reply;
use crate::request::{PartialSignRequest, SignerRequest};

const SEEDS: u64 = 300;

/// These are parsed as a signature or as numbers, and never printed.
const SPARED: &[&str] = &["authentication", "id", "modulus", "exponent"];

/// Returns a message generator that uses hostile text wherever a field accepts it.
fn inventor(is_json: bool) -> MessageGenerator {
    let key = SecretKey::generate(Curve::Ed25519).unwrap();
    let public = key.public_key();
    let signature = key.sign(b"");

    let hostile = [
        TEXT.to_owned(),
        format!("{TEXT}:7101"),
        format!("http://{TEXT}"),
        format!("http://a$({MARK})b/"),
    ];
    let valid = [
        "n1",
        "n1:7101",
        "http://n1",
        &public.hash().to_string(),
        &"00".repeat(32),
    ]
    .map(str::to_owned);

    let payload = |frame: Vec<u8>| codec::decode::<Vec<u8>>(&frame).unwrap();
    let bytes = vec![
        payload(codec::encode(&public.hash()).unwrap()),
        payload(codec::encode(public).unwrap()),
        payload(codec::encode(&signature).unwrap()),
        Digest::of(b"").0.to_vec(),
        ChainId::MAINNET.0.to_vec(),
    ];

    MessageGenerator {
        texts: hostile.into_iter().chain(valid).collect(),
        bytes,
        spared: SPARED,
        is_json,
    }
}

/// Checks that no control character survives decoding a `T`. Returns how many of the generated
/// messages still contain the hostile text in escaped form.
fn assert_sanitized<T: Debug + DeserializeOwned>() -> usize {
    let inventor = inventor(false);
    let messages: Vec<_> = (0..SEEDS)
        .filter_map(|seed| inventor.generate::<T>(seed))
        .map(|message| format!("{message:?}"))
        .collect();
    assert!(
        u64::try_from(messages.len()).unwrap() > SEEDS / 2,
        "{}: only {}",
        std::any::type_name::<T>(),
        messages.len()
    );

    for message in &messages {
        // `Debug` prints a raw control character with one backslash, and an escaped one with two.
        assert!(
            !message.replace(r"\\", "").contains(r"\u{") && !message.contains(r"\nMARK"),
            "{message}"
        );
    }

    messages
        .iter()
        .filter(|message| message.contains(MARK))
        .count()
}

#[test]
fn free_text_from_a_peer_is_reduced_to_one_printable_line() {
    let with_text = [
        assert_sanitized::<HelloReply>(),
        assert_sanitized::<Reply>(),
        assert_sanitized::<Result<Committed, CommitError>>(),
        assert_sanitized::<Vec<KeyStatus>>(),
        assert_sanitized::<NodeShares>(),
    ];
    assert!(with_text.iter().all(|count| *count > 0), "{with_text:?}");
}

#[test]
fn other_peer_messages_carry_no_free_text() {
    let with_text = [
        assert_sanitized::<OperatorCommand>(),
        assert_sanitized::<Form<Entry>>(),
        assert_sanitized::<Form<SnapshotMeta>>(),
        assert_sanitized::<ClusterBinding>(),
        assert_sanitized::<Announcement>(),
        assert_sanitized::<SignerRequest>(),
        assert_sanitized::<PartialSignRequest>(),
        assert_sanitized::<Receipt>(),
    ];
    assert_eq!(with_text, [0; 8]);
}

#[test]
fn an_invitation_cannot_inject_text_into_a_file() {
    let inventor = inventor(true);
    for seed in 0..SEEDS {
        assert!(!format!("{:?}", inventor.generate::<JoinRequest>(seed).unwrap()).contains(MARK));

        let mut response: JoinResponse = inventor.generate(seed).unwrap();
        // The joining node takes only the settings whose names it knows.
        response.settings = Default::default();
        response.inherited.times.clear();
        response.inherited.limits.clear();
        response.inherited.heartbeat_url = None;
        assert!(
            !serde_json::to_string(&response)
                .unwrap()
                .to_uppercase()
                .contains(MARK),
            "{response:?}"
        );
    }
}

#[test]
fn untrusted_json_has_its_control_characters_escaped() {
    let json = serde_json::json!({ TEXT: [{ "a": TEXT }], "b": [[TEXT]] }).to_string();
    let read: serde_json::Value = crate::input::parse_untrusted_json(json.as_bytes()).unwrap();
    let shown = read.to_string();
    assert!(
        shown.is_ascii() && !shown.replace(r"\\", "").contains(r"\u") && !shown.contains(r"\nMARK"),
        "{shown}"
    );
    assert_eq!(shown.matches("<MARK>").count(), 3);
}

#[test]
fn addresses_names_and_versions_contain_only_safe_characters() {
    for character in (0..0x300)
        .chain([0x200b, 0x202e])
        .filter_map(char::from_u32)
    {
        let texts = [
            "a?b",
            "?a",
            "a?b:1",
            "a:1?",
            "a:?1",
            "[::1?]:1",
            "[::1%?]:1",
            "u?@a:1",
        ]
        .map(|template| template.replace('?', &character.to_string()));

        for text in texts {
            let parsed = [
                text.parse::<Address>().map(|address| address.to_string()),
                Address::parse_user_input(&text, 1).map(|address| address.to_string()),
                text.parse::<NodeName>().map(|name| name.to_string()),
                text.parse::<Version>().map(|version| version.to_string()),
            ];
            for value in parsed.into_iter().flatten() {
                let is_safe = value
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "._-:[]%+".contains(c));
                assert!(is_safe, "{value:?}");
            }
        }
    }
}

#[test]
fn common_spellings_of_an_address_are_accepted() {
    for (expected, spellings) in [
        (
            "10.0.0.1:7",
            "10.0.0.1 10.0.0.1/ 10.0.0.1/24 http://10.0.0.1 root@10.0.0.1 '10.0.0.1' 10.0.0.1, \
             10.0.0.1:7",
        ),
        (
            "[fd00::1]:7",
            "fd00::1 [fd00::1] fd00::1/64 https://[fd00::1]/ [fd00::1]:7",
        ),
        ("n1.example:80", "n1.example:80 tcp://n1.example:80/"),
    ] {
        for text in spellings.split(' ') {
            assert_eq!(
                Address::parse_user_input(text, 7).as_deref(),
                Ok(expected),
                "{text}"
            );
        }
    }

    let error = Address::parse_user_input("10.0.0.1/status", 7).unwrap_err();
    assert!(error.contains("path"));
}

#[test]
fn a_shell_reads_a_quoted_word_unchanged() {
    let pieces = TEXT.split(MARK).chain([
        "", "-", "~", "#a", "a#b", "*", "\\", "!", "ä", "a b", "{a,b}",
    ]);
    let words: Vec<_> = pieces
        .clone()
        .flat_map(|first| pieces.clone().map(move |second| [first, second].concat()))
        .collect();

    let quoted: Vec<_> = words.iter().map(tezos::sanitize::shell_quote).collect();
    assert!(
        quoted
            .iter()
            .all(|word| !word.contains('`') && tezos::sanitize::single_line(word) == *word)
    );

    let script = format!(r"printf '%s\0' {}", quoted.join(" "));
    let read = test_kit::command("bash")
        .args(["-c", &script])
        .output()
        .unwrap()
        .stdout;
    assert_eq!(
        Vec::from_iter(String::from_utf8(read).unwrap().split_terminator('\0')),
        words
    );
}
