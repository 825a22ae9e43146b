//! Describes a byte string by its differences from an earlier one, the base.

use std::iter::zip;

use raft_store::codec::MAX_FRAME;
use serde::{Deserialize, Serialize};

/// The shortest run of bytes that is worth copying from the base.
const BLOCK: usize = 8;

/// Limits the time spent on a block that occurs many times in the base.
const CANDIDATES_MAX: usize = 64;

/// Instructions for building a byte string from its base.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Delta(Vec<Step>);

/// Appends `literal`, followed by a span of the base.
#[derive(Debug, Deserialize, Serialize)]
struct Step {
    literal: Vec<u8>,
    copy: Span,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
struct Span {
    start: usize,
    length: usize,
}

#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum DeltaError {
    #[error("the delta refers to bytes outside its base")]
    OutOfBounds,
    #[error("the delta expands to more than {MAX_FRAME} bytes")]
    TooLarge,
}

impl Delta {
    pub(crate) fn between(base: &[u8], target: &[u8]) -> Self {
        let index = Index::new(base);
        let mut steps = Vec::new();
        let mut literal = Vec::new();
        let mut copied_to: usize = 0;
        let mut rest = target;

        while let Some((&byte, tail)) = rest.split_first() {
            // Most changes overwrite a field in place, so the base probably resumes right after the
            // literal.
            let expected = copied_to.saturating_add(literal.len());
            let Some(copy) = index.longest_match(rest, expected) else {
                literal.push(byte);
                rest = tail;
                continue;
            };

            steps.push(Step {
                literal: std::mem::take(&mut literal),
                copy,
            });
            copied_to = copy.start.saturating_add(copy.length);
            rest = rest.get(copy.length..).unwrap_or_default();
        }

        if !literal.is_empty() {
            steps.push(Step {
                literal,
                copy: Span::default(),
            });
        }
        Self(steps)
    }

    pub(crate) fn apply(&self, base: &[u8]) -> Result<Vec<u8>, DeltaError> {
        let mut target = Vec::with_capacity(base.len());
        for Step { literal, copy } in &self.0 {
            let copied = base
                .get(copy.start..copy.start.saturating_add(copy.length))
                .ok_or(DeltaError::OutOfBounds)?;
            target.extend_from_slice(literal);
            target.extend_from_slice(copied);
            if target.len() > MAX_FRAME {
                return Err(DeltaError::TooLarge);
            }
        }
        Ok(target)
    }
}

/// Finds data that has moved, for example because a field before it has grown.
struct Index<'a> {
    base: &'a [u8],
    /// The content and offset of each aligned block, sorted by content.
    blocks: Vec<(u64, usize)>,
}

impl<'a> Index<'a> {
    fn new(base: &'a [u8]) -> Self {
        let (chunks, _) = base.as_chunks::<BLOCK>();
        let contents = chunks.iter().copied().map(u64::from_le_bytes);
        let mut blocks: Vec<_> = contents.zip((0..).step_by(BLOCK)).collect();
        blocks.sort_unstable();
        Self { base, blocks }
    }

    /// Returns the longest prefix of `wanted` that starts at an aligned block or at the offset
    /// `expected`.
    fn longest_match(&self, wanted: &[u8], expected: usize) -> Option<Span> {
        let block = u64::from_le_bytes(*wanted.first_chunk()?);
        let first = self.blocks.partition_point(|(content, _)| *content < block);
        let starts = self
            .blocks
            .iter()
            .skip(first)
            .take_while(|(content, _)| *content == block)
            .take(CANDIDATES_MAX)
            .map(|(_, offset)| *offset)
            .chain([expected]);

        starts
            .map(|start| {
                let available = self.base.get(start..).unwrap_or_default();
                let length = zip(available, wanted)
                    .take_while(|(old, new)| old == new)
                    .count();
                Span { start, length }
            })
            .max_by_key(|span| span.length)
            .filter(|span| span.length >= BLOCK)
    }
}

#[cfg(test)]
mod tests {
    use raft_store::codec;
    use tezos::Digest;

    use super::*;

    fn noise() -> Vec<u8> {
        (0..=255).flat_map(|seed| Digest::of(&[seed]).0).collect()
    }

    #[test]
    fn every_splice_round_trips() {
        for base in [&noise()[..40], &[0; 40], &b"abc".repeat(13), b""] {
            for end in 0..=base.len() {
                for start in 0..=end {
                    for inserted in [b"", &b"x"[..], &[0; 9], base] {
                        let target = [&base[..start], inserted, &base[end..]].concat();
                        assert_eq!(Delta::between(base, &target).apply(base), Ok(target));
                    }
                }
            }
        }
    }

    #[test]
    fn moved_data_is_not_sent_again() {
        let base = noise();
        let target = [&base[5001..], b"new", &base[3..4000]].concat();
        let size = codec::encode(&Delta::between(&base, &target))
            .unwrap()
            .len();
        assert!(size < 40, "{size} bytes");
    }

    #[test]
    fn a_malformed_delta_is_rejected() {
        let copy = |start, length| Step {
            literal: Vec::new(),
            copy: Span { start, length },
        };
        for step in [copy(0, 11), copy(11, 0), copy(1, usize::MAX)] {
            assert_eq!(
                Delta(vec![step]).apply(&[0; 10]),
                Err(DeltaError::OutOfBounds)
            );
        }

        let oversized = Delta(vec![copy(0, MAX_FRAME), copy(0, 1)]);
        assert_eq!(
            oversized.apply(&vec![0; MAX_FRAME]).err(),
            Some(DeltaError::TooLarge)
        );
    }
}
