//! Generates the fuzzer's seed corpus.

use std::path::Path;
use std::{env, fs};

use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::test_runner::TestRunner;
use tezos::Digest;
use tezos::message::SignableMessage;

use crate::cases;
use crate::generators::any_message;

/// `tests/scripts/fuzz.sh` sets this to the directory for the seeds.
const DIRECTORY: &str = "QUORATE_FUZZ_SEEDS";

#[test]
fn each_fuzz_target_gets_seeds() {
    let mut payload = Vec::new();
    let mut words = Vec::new();

    let mut runner = TestRunner::deterministic();
    let messages = any_message();
    for _ in 0..100 {
        let sample = messages.new_tree(&mut runner).unwrap().current();
        SignableMessage::decode(sample.curve, sample.bytes.clone()).unwrap();
        payload.push(sample.bytes);
    }

    let vectors = cases::load();
    let entries = vectors
        .as_object()
        .unwrap()
        .values()
        .flat_map(|group| group.as_array().unwrap());
    for (field, value) in entries.flat_map(|entry| entry.as_object().unwrap()) {
        let Some(text) = value.as_str() else { continue };
        match hex::decode(text) {
            Ok(bytes) if field == "message_hex" => payload.push(bytes),
            Ok(bytes) => words.push(bytes),
            Err(_) => words.push(text.into()),
        }
    }
    assert!(payload.len() > 100 && words.len() > 100);

    if let Some(directory) = env::var_os(DIRECTORY) {
        write(&Path::new(&directory).join("payload"), &payload);
        write(&Path::new(&directory).join("words"), &words);
    }
}

#[expect(clippy::disallowed_methods, reason = "each run writes the seeds again")]
fn write(directory: &Path, seeds: &[Vec<u8>]) {
    fs::create_dir_all(directory).unwrap();
    for seed in seeds {
        fs::write(directory.join(Digest::of(seed).to_string()), seed).unwrap();
    }
}
