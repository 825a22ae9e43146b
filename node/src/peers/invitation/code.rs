//! The code of an invitation, which is also the form of generated passwords: 80 random bits in four parts, each with a check character.

use std::fmt;
use std::str::FromStr;

use ring::hmac;
use serde::{Deserialize, Serialize};

/// Crockford's base 32, which has no characters that people mix up.
const DIGITS: &str = "0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/// The code of an invitation.
#[derive(Clone, Deserialize, Eq, PartialEq, Serialize)]
pub struct Code([[u8; 4]; 4]);

/// Why a text is no code. It never repeats the text, which may be a password.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CodeError {
    /// The check character of this part does not fit.
    #[error("has a typing error in part {0} of 4")]
    Part(u8),
    /// Its end is missing.
    #[error("has 4 parts of 5 characters, and its end is missing")]
    Short,
    /// More follows.
    #[error("has 4 parts of 5 characters, and this is longer")]
    Long,
}

impl Code {
    /// Creates a new code.
    pub fn random() -> Result<Self, getrandom::Error> {
        let mut parts = [[0; 4]; 4];
        getrandom::fill(parts.as_flattened_mut())?;
        Ok(Self(parts.map(|part| part.map(|byte| byte & 31))))
    }

    /// Returns the key for the proofs that a machine knows this code.
    pub(crate) fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.0.as_flattened())
    }
}

/// Returns the check digit of a part. It is a polynomial in GF(32), so it changes with one wrong digit, with two
/// exchanged ones, and with the number of the part.
fn check(number: u8, digits: [u8; 4]) -> u8 {
    let double = |value: u8| (value << 1) ^ if value & 16 == 0 { 0 } else { 0b10_0101 };
    digits
        .into_iter()
        .fold(double(number), |sum, digit| double(sum ^ digit))
}

impl fmt::Display for Code {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = (1..).zip(self.0).map(|(number, part)| {
            let digits = part.into_iter().chain([check(number, part)]);
            digits
                .filter_map(|digit| DIGITS.chars().nth(digit.into()))
                .collect()
        });
        out.write_str(&parts.collect::<Vec<String>>().join("-"))
    }
}

impl fmt::Debug for Code {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Code(..)")
    }
}

impl FromStr for Code {
    type Err = CodeError;

    fn from_str(text: &str) -> Result<Self, CodeError> {
        // After a missing or an extra character, one of 32 check characters still fits. The separators show the part.
        let written = Vec::from_iter(
            text.split(|c: char| !c.is_alphanumeric())
                .filter(|part| !part.is_empty()),
        );
        let mut uneven = (1..=4)
            .zip(&written)
            .filter(|(_, part)| part.chars().count() != 5);
        if let (4, Some((number @ ..4, _)), None) = (written.len(), uneven.next(), uneven.next()) {
            return Err(CodeError::Part(number));
        }
        let typed: Vec<char> = text
            .to_uppercase()
            .chars()
            .filter(|c| c.is_alphanumeric())
            .collect();
        let (parts, rest) = typed.as_chunks::<5>();
        let mut code = [[0; 4]; 4];
        for ((number, part), digits) in (1..).zip(parts).zip(&mut code) {
            let value = |c| match c {
                'O' => Some(0),
                'I' | 'L' => Some(1),
                _ => u8::try_from(DIGITS.find(c)?).ok(),
            };
            *digits = match part.map(value) {
                [Some(a), Some(b), Some(c), Some(d), Some(sum)]
                    if check(number, [a, b, c, d]) == sum =>
                {
                    [a, b, c, d]
                }
                _ => return Err(CodeError::Part(number)),
            };
        }
        match (parts.len(), rest) {
            (4, []) => Ok(Self(code)),
            (..4, _) => Err(CodeError::Short),
            _ => Err(CodeError::Long),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_doubled_character_is_reported_in_its_group() {
        for (first, second) in (0..32).flat_map(|first| (0..32).map(move |second| (first, second)))
        {
            let text = Code([[first, second, 3, 9]; 4]).to_string();
            for place in (0..17).filter(|place| place % 6 != 5) {
                let part = Err(CodeError::Part(u8::try_from(place / 6 + 1).unwrap()));
                assert_eq!(
                    [&text[..place], &text[place + 1..]]
                        .concat()
                        .parse::<Code>(),
                    part
                );
                assert_eq!(
                    [&text[..=place], &text[place..]].concat().parse::<Code>(),
                    part
                );
            }
        }
    }

    #[test]
    fn parsing_accepts_lookalike_characters_and_detects_typos() {
        let code = Code([[0, 1, 31, 7], [24, 30, 10, 31], [1, 1, 0, 0], [16, 8, 4, 2]]);
        let text = code.to_string();
        let heard = text.to_lowercase().replace('0', "o").replace('1', "l");
        for separator in ["-", " ", "", "–"] {
            assert_eq!(heard.replace('-', separator).parse(), Ok(code.clone()));
        }
        let right = text.replace('-', "").into_bytes();
        let refused = |typed: Vec<u8>| {
            typed == right || String::from_utf8(typed).unwrap().parse::<Code>().is_err()
        };
        for place in 0..20 {
            for digit in DIGITS.bytes() {
                let mut typed = right.clone();
                typed[place] = digit;
                assert!(refused(typed));
            }
            for other in 0..20 {
                let mut typed = right.clone();
                typed.swap(place, other);
                assert!(refused(typed));
            }
            assert!(refused(right[..place].to_vec()));
        }
        assert!(refused([&right[5..], &right[..5]].concat()));
    }
}
