//! Invitation codes, whose format is also used for generated passwords.
//!
//! A code holds 80 random bits and is meant to be typed or read aloud. It is written as four
//! groups, each with four base-32 digits and a check digit, so that a typo can be traced to its
//! group.

use std::fmt;
use std::str::FromStr;

use ring::hmac;
use serde::{Deserialize, Serialize};

/// Crockford's base 32, which omits the letters that are easily mistaken for digits.
const ALPHABET: &str = "0123456789ABCDEFGHJKMNPQRSTVWXYZ";

const GROUPS: usize = 4;

/// The number of characters in a written group, including its check digit.
const GROUP_LEN: usize = 5;

/// A secret code, stored as one 5-bit digit per byte, without the check digits.
#[derive(Clone, Deserialize, Eq, PartialEq, Serialize)]
pub struct InvitationCode([[u8; 4]; GROUPS]);

impl InvitationCode {
    pub fn random() -> Result<Self, getrandom::Error> {
        let mut groups = [[0; 4]; GROUPS];
        getrandom::fill(groups.as_flattened_mut())?;
        Ok(Self(groups.map(|group| group.map(|byte| byte & 0b1_1111))))
    }

    /// Returns the HMAC key with which a machine proves that it knows this code.
    pub(crate) fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.0.as_flattened())
    }
}

impl fmt::Display for InvitationCode {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups: Vec<String> = (1..)
            .zip(self.0)
            .map(|(number, digits)| format_group(number, digits))
            .collect();
        out.write_str(&groups.join("-"))
    }
}

impl fmt::Debug for InvitationCode {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("InvitationCode(..)")
    }
}

impl FromStr for InvitationCode {
    type Err = CodeError;

    /// Parses a code in either case, with any separators or none.
    fn from_str(text: &str) -> Result<Self, CodeError> {
        if let Some(number) = find_group_with_wrong_length(text) {
            return Err(CodeError::TypoInGroup(number));
        }

        let characters: Vec<char> = text
            .to_uppercase()
            .chars()
            .filter(|c| c.is_alphanumeric())
            .collect();
        let (groups, leftover) = characters.as_chunks::<GROUP_LEN>();

        // Look for typos before checking the length, because they give the more specific error.
        let mut code = [[0; 4]; GROUPS];
        for ((number, group), digits) in (1..).zip(groups).zip(&mut code) {
            *digits = parse_group(number, *group).ok_or(CodeError::TypoInGroup(number))?;
        }

        if groups.len() < GROUPS {
            return Err(CodeError::TooShort);
        }
        if groups.len() > GROUPS || !leftover.is_empty() {
            return Err(CodeError::TooLong);
        }
        Ok(Self(code))
    }
}

/// Why a code couldn't be parsed. Each message completes a sentence such as "the code ...", and
/// never quotes the input, which may be a password.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CodeError {
    /// The group with this number, counting from 1, contains a typo.
    #[error("has a typo in group {0} of 4")]
    TypoInGroup(u8),
    #[error("is too short: expected 4 groups of 5 characters")]
    TooShort,
    #[error("is too long: expected 4 groups of 5 characters")]
    TooLong,
}

/// Uses the separators to locate a missing or extra character.
///
/// The check digits alone could blame the wrong group: such a mistake shifts everything after it,
/// and its own group still passes the check one time in 32.
fn find_group_with_wrong_length(text: &str) -> Option<u8> {
    let groups: Vec<&str> = text
        .split(|c: char| !c.is_alphanumeric())
        .filter(|group| !group.is_empty())
        .collect();
    if groups.len() != GROUPS {
        return None;
    }

    let wrong_groups: Vec<u8> = (1..)
        .zip(groups)
        .filter(|(_, group)| group.chars().count() != GROUP_LEN)
        .map(|(number, _)| number)
        .collect();

    // A mistake in the last group shifts no other group, so the regular checks describe it well.
    match wrong_groups[..] {
        [number] if usize::from(number) < GROUPS => Some(number),
        _ => None,
    }
}

fn format_group(number: u8, digits: [u8; 4]) -> String {
    digits
        .into_iter()
        .chain([check_digit(number, digits)])
        .filter_map(|digit| ALPHABET.chars().nth(digit.into()))
        .collect()
}

fn parse_group(number: u8, characters: [char; GROUP_LEN]) -> Option<[u8; 4]> {
    let [a, b, c, d, check] = characters.map(parse_digit);
    let digits = [a?, b?, c?, d?];

    if check? != check_digit(number, digits) {
        return None;
    }
    Some(digits)
}

fn parse_digit(character: char) -> Option<u8> {
    match character {
        'O' => Some(0),
        'I' | 'L' => Some(1),
        _ => u8::try_from(ALPHABET.find(character)?).ok(),
    }
}

/// Evaluates the group's number and digits as a polynomial over GF(32). The result changes if one
/// digit is wrong, if two are swapped, or if the group is in the wrong position.
fn check_digit(number: u8, digits: [u8; 4]) -> u8 {
    digits
        .into_iter()
        .fold(multiply_by_x(number), |sum, digit| {
            multiply_by_x(sum ^ digit)
        })
}

/// Multiplies by x in GF(32), modulo x^5 + x^2 + 1.
fn multiply_by_x(value: u8) -> u8 {
    if value & 0b1_0000 == 0 {
        value << 1
    } else {
        (value << 1) ^ 0b10_0101
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_doubled_character_is_reported_in_its_group() {
        for (first, second) in (0..32).flat_map(|first| (0..32).map(move |second| (first, second)))
        {
            let text = InvitationCode([[first, second, 3, 9]; 4]).to_string();
            // Try every character of the first three groups, skipping the separators.
            for index in (0..17).filter(|index| index % 6 != 5) {
                let missing = [&text[..index], &text[index + 1..]].concat();
                let doubled = [&text[..=index], &text[index..]].concat();

                let expected = Err(CodeError::TypoInGroup(u8::try_from(index / 6 + 1).unwrap()));
                assert_eq!(missing.parse::<InvitationCode>(), expected);
                assert_eq!(doubled.parse::<InvitationCode>(), expected);
            }
        }
    }

    #[test]
    fn parsing_accepts_lookalike_characters_and_detects_typos() {
        let code = InvitationCode([[0, 1, 31, 7], [24, 30, 10, 31], [1, 1, 0, 0], [16, 8, 4, 2]]);
        let text = code.to_string();
        let retyped = text.to_lowercase().replace('0', "o").replace('1', "l");
        for separator in ["-", " ", "", "–"] {
            assert_eq!(retyped.replace('-', separator).parse(), Ok(code.clone()));
        }

        let correct = text.replace('-', "").into_bytes();
        let is_unchanged_or_rejected = |typed: Vec<u8>| {
            typed == correct
                || String::from_utf8(typed)
                    .unwrap()
                    .parse::<InvitationCode>()
                    .is_err()
        };
        for index in 0..20 {
            for digit in ALPHABET.bytes() {
                let mut typed = correct.clone();
                typed[index] = digit;
                assert!(is_unchanged_or_rejected(typed));
            }
            for other in 0..20 {
                let mut typed = correct.clone();
                typed.swap(index, other);
                assert!(is_unchanged_or_rejected(typed));
            }
            assert!(is_unchanged_or_rejected(correct[..index].to_vec()));
        }
        assert!(is_unchanged_or_rejected(
            [&correct[5..], &correct[..5]].concat()
        ));
    }
}
