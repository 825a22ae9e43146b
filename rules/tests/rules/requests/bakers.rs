//! Requests from several bakers that share one key.

use rules::command::{Action, Advance, Edit};
use tezos::{Kind, PublicKey};

use super::{block, level_round, message};

/// Returns the authorized key of baker A, B or C (the sandbox keys `bootstrap2` to `bootstrap4`).
pub(crate) fn baker(name: char) -> PublicKey {
    let text = match name {
        'A' => "edpktzNbDAUjUk697W7gYg2CRuBQjyPxbEg8dLccYYwKSKvkPvjtV9",
        'B' => "edpkuTXkJDGcFd5nh6VvMz8phXxU3Bi7h6hqgywNFi1vZTfQNnS1RV",
        _ => "edpkuFrRoDSEbJYgxRtLx2ps82UdaYc1WwfS9sE11yhauZt5DgCHbU",
    };
    text.parse().unwrap()
}

pub(crate) fn authorize(names: &str) -> Edit {
    Edit {
        authorized_keys: Some(names.chars().map(baker).collect()),
        ..Edit::default()
    }
}

/// Parses a request like `A pre 1.0 X`: the baker (`-` if unidentified), a prefix of the message
/// kind, the level and round, and a letter that stands for the payload.
pub(crate) fn request(text: &str) -> Action {
    let [name, kind, level, round, payload] = Vec::from_iter(text.split([' ', '.']))[..] else {
        panic!("{text}")
    };

    let kind = *Kind::ALL
        .iter()
        .find(|candidate| candidate.name().starts_with(kind))
        .unwrap();
    let position = level_round(level.parse().unwrap(), round.parse().unwrap());
    let advance = Advance {
        kind,
        ..block(position, message(payload.as_bytes()[0]))
    };

    match name.parse().unwrap() {
        '-' => Action::Advance(advance),
        name => Action::AdvanceFor {
            baker: baker(name).hash(),
            advance,
        },
    }
}
