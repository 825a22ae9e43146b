//! Tests how addresses, node names, versions and fingerprints are parsed and printed.

use bincode::config::standard;
use bincode::serde::{decode_from_slice, encode_to_vec};
use rules::member::{Fingerprint, Member};
use rules::names::{Address, NodeName, Version};
use serde_json::json;

fn address(text: &str) -> Address {
    text.parse().unwrap()
}

#[test]
fn an_address_needs_a_valid_host_and_port() {
    for text in ["node_1.example-a:1", "10.0.0.1:65535", "[fd00::1]:7101"] {
        assert_eq!(address(text).to_string(), text);
    }
    for text in [
        "n1",
        "n1:",
        ":1",
        "n1:0",
        "n1:+1",
        "n1:65536",
        "-n1:1",
        "a b:1",
        "$HOST:1",
        "fd00::1:7101",
    ] {
        assert!(text.parse::<Address>().is_err(), "{text}");
    }
}

#[test]
fn a_typed_address_is_normalized_but_cannot_have_a_path() {
    for (typed, expected) in [
        ("n1", "n1:7"),
        ("http://n1:80/", "n1:80"),
        ("root@10.0.0.1,", "10.0.0.1:7"),
        ("fd00::1/64", "[fd00::1]:7"),
    ] {
        assert_eq!(Address::parse_user_input(typed, 7).as_deref(), Ok(expected));
    }
    assert!(
        Address::parse_user_input("n1/status", 7)
            .unwrap_err()
            .contains("has a path")
    );
}

#[test]
fn an_address_splits_into_host_and_port() {
    let ipv6 = address("[fd00::1]:80");
    assert_eq!(ipv6.host(), "[fd00::1]");
    assert_eq!(ipv6.bare_host(), "fd00::1");
    assert_eq!(ipv6.ip(), Some("fd00::1".parse().unwrap()));
    assert_eq!(ipv6.port(), 80);
    assert_eq!(address("n1:80").ip(), None);
}

#[test]
fn a_short_address_omits_only_the_default_port() {
    assert_eq!(address("[fd00::1]:7101").without_default_port(), "fd00::1");
    assert_eq!(
        address("[fd00::1]:7102").without_default_port(),
        "[fd00::1]:7102"
    );
}

#[test]
fn a_wildcard_address_does_not_identify_a_host() {
    for text in ["0.0.0.0:1", "[::]:1", "[::ffff:0.0.0.0]:1"] {
        assert!(!address(text).is_specific(), "{text}");
    }
    for text in ["10.0.0.1:1", "n1:1"] {
        assert!(address(text).is_specific(), "{text}");
    }
}

#[test]
fn an_invalid_address_is_tolerated_in_stored_data_but_not_in_json() {
    let fingerprint = Fingerprint([1; 32]);
    for (stored, expected) in [("n1:7101", "n1:7101"), ("not an address", "invalid:1")] {
        let bytes = encode_to_vec((stored, fingerprint), standard()).unwrap();
        let (member, _): (Member, _) = decode_from_slice(&bytes, standard()).unwrap();
        assert_eq!(
            member,
            Member {
                address: address(expected),
                fingerprint
            }
        );
    }

    let from_json = |text| {
        serde_json::from_value::<Member>(json!({ "address": text, "fingerprint": fingerprint }))
    };
    assert_eq!(
        from_json("n1:7101").unwrap(),
        Member {
            address: address("n1:7101"),
            fingerprint
        }
    );
    assert!(from_json("not an address").is_err());
}

#[test]
fn a_node_name_is_lowercase_and_cannot_be_mistaken_for_an_id_or_address() {
    assert_eq!("Paris-2".parse::<NodeName>().as_deref(), Ok("paris-2"));
    assert!("a".repeat(32).parse::<NodeName>().is_ok());
    for text in ["", "2", "paris.example", "two words", &"a".repeat(33)] {
        assert!(text.parse::<NodeName>().is_err(), "{text}");
    }
}

#[test]
fn a_version_contains_only_semver_characters() {
    assert_eq!(env!("CARGO_PKG_VERSION").parse(), Ok(Version::current()));
    assert!("1.0.0-rc.1+build".parse::<Version>().is_ok());
    assert!("1.0 beta".parse::<Version>().is_err());
}

#[test]
fn version_support_compares_numbers_rather_than_text() {
    let is_supported = |text: &str| text.parse::<Version>().unwrap().is_supported();
    assert!(Version::oldest_supported().is_supported());
    assert!(Version::current().is_supported());
    assert!(is_supported("100.0.0"));
    // As text, this would sort after 0.13.0.
    assert!(!is_supported("0.9.0"));
    assert!(!is_supported("unknown"));
}

#[test]
fn a_fingerprint_is_printed_with_its_prefix_and_parsed_with_or_without_it() {
    let fingerprint = Fingerprint([0xab; 32]);
    let digits = "ab".repeat(32);
    let prefixed = format!("sha256:{digits}");
    assert_eq!(fingerprint.to_string(), prefixed);
    assert_eq!(format!("{fingerprint:?}"), prefixed);
    assert_eq!(prefixed.parse(), Ok(fingerprint));
    assert_eq!(digits.parse(), Ok(fingerprint));
    assert!("sha256:abab".parse::<Fingerprint>().is_err());
}
