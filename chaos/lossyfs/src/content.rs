//! The content of a sparse file, in pages. The live and the durable image share unchanged pages.

use std::{
    collections::BTreeMap,
    iter,
    ops::Range,
    sync::{Arc, LazyLock},
};

use crate::convert::{to_u64, to_usize};

/// The size of a page. Space is counted in pages.
pub(crate) const PAGE_SIZE: u64 = 4096;

/// The maximum size of a file.
pub(crate) const FILE_BYTES_MAX: u64 = 1 << 44;

type Page = [u8; 4096];

static ZEROS: LazyLock<Arc<Page>> = LazyLock::new(|| Arc::new([0; 4096]));

/// The content of a file. Missing pages read as zero.
#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    pages: BTreeMap<u64, Arc<Page>>,
    size: u64,
}

impl Content {
    /// Returns the length in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Returns how many pages are allocated.
    pub(crate) fn pages(&self) -> u64 {
        to_u64(self.pages.len())
    }

    /// Reads at most `length` bytes.
    pub(crate) fn read(&self, offset: u64, length: u64) -> Vec<u8> {
        let end = offset.saturating_add(length).min(self.size);
        let mut bytes = Vec::with_capacity(to_usize(end.saturating_sub(offset)));
        for span in page_spans(offset, end) {
            let page = self.pages.get(&span.page).unwrap_or(&ZEROS);
            bytes.extend_from_slice(page.get(span.within).unwrap_or_default());
        }
        bytes
    }

    /// Writes bytes, and extends the file if necessary.
    pub(crate) fn write(&mut self, offset: u64, bytes: &[u8]) {
        let end = offset + to_u64(bytes.len());
        for span in page_spans(offset, end) {
            let from = bytes.get(span.source).unwrap_or_default();
            self.page_mut(span.page, span.within).copy_from_slice(from);
        }
        self.size = self.size.max(end);
    }

    /// Changes the length. Frees the pages behind the new end.
    pub(crate) fn truncate(&mut self, size: u64) {
        let kept = size.div_ceil(PAGE_SIZE);
        self.pages.split_off(&kept);
        if size < self.size {
            self.zero(size, kept * PAGE_SIZE);
        }
        self.size = size;
    }

    /// Allocates pages (`fallocate`).
    pub(crate) fn reserve(&mut self, offset: u64, length: u64) {
        for span in page_spans(offset, offset + length) {
            self.pages
                .entry(span.page)
                .or_insert_with(|| Arc::clone(&ZEROS));
        }
    }

    /// Clears a range and frees its whole pages (`FALLOC_FL_PUNCH_HOLE`).
    pub(crate) fn punch(&mut self, offset: u64, length: u64) {
        let end = offset + length;
        self.zero(offset, end.min(offset.next_multiple_of(PAGE_SIZE)));
        self.zero(offset.max(end / PAGE_SIZE * PAGE_SIZE), end);
        let whole = offset.div_ceil(PAGE_SIZE)..end / PAGE_SIZE;
        if whole.start < whole.end {
            let mut tail = self.pages.split_off(&whole.start);
            self.pages.append(&mut tail.split_off(&whole.end));
        }
    }

    /// Returns how many new pages a write needs.
    pub(crate) fn missing_pages(&self, offset: u64, length: u64) -> u64 {
        if length == 0 {
            return 0;
        }
        let pages = offset / PAGE_SIZE..(offset + length).div_ceil(PAGE_SIZE);
        let present = to_u64(self.pages.range(pages.clone()).count());
        pages.end - pages.start - present
    }

    /// Clears a range in the existing pages.
    fn zero(&mut self, from: u64, to: u64) {
        for span in page_spans(from, to) {
            if self.pages.contains_key(&span.page) {
                self.page_mut(span.page, span.within).fill(0);
            }
        }
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "a piece lies within its page by construction"
    )]
    fn page_mut(&mut self, number: u64, within: Range<usize>) -> &mut [u8] {
        let page = self
            .pages
            .entry(number)
            .or_insert_with(|| Arc::clone(&ZEROS));
        &mut Arc::make_mut(page)[within]
    }
}

/// The part of a range that is in one page.
struct PageSpan {
    page: u64,
    within: Range<usize>,
    source: Range<usize>,
}

fn page_spans(offset: u64, end: u64) -> impl Iterator<Item = PageSpan> {
    let mut at = offset;
    iter::from_fn(move || {
        if at >= end {
            return None;
        }
        let page = at / PAGE_SIZE;
        let stop = end.min((page + 1) * PAGE_SIZE);
        let span = PageSpan {
            page,
            within: to_usize(at % PAGE_SIZE)..to_usize(stop - page * PAGE_SIZE),
            source: to_usize(at - offset)..to_usize(stop - offset),
        };
        at = stop;
        Some(span)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Does the same with a flat array.
    fn flat(steps: &[(&str, u64, u64)]) -> (Vec<u8>, Content) {
        let (mut array, mut content) = (Vec::new(), Content::default());
        for (number, (step, offset, length)) in steps.iter().copied().enumerate() {
            let end = to_usize(offset + length);
            match step {
                "write" => {
                    let bytes = vec![u8::try_from(number + 1).unwrap(); to_usize(length)];
                    content.write(offset, &bytes);
                    array.resize(array.len().max(end), 0);
                    array[to_usize(offset)..end].copy_from_slice(&bytes);
                }
                "truncate" => {
                    content.truncate(offset);
                    array.resize(to_usize(offset), 0);
                }
                "punch" => {
                    content.punch(offset, length);
                    let stop = end.min(array.len());
                    array[to_usize(offset).min(stop)..stop].fill(0);
                }
                "reserve" => content.reserve(offset, length),
                _ => panic!("no such step: {step}"),
            }
        }
        (array, content)
    }

    #[test]
    fn pages_behave_like_a_flat_array() {
        let (array, content) = flat(&[
            ("write", 4000, 9000),
            ("reserve", 20_000, 8192),
            ("punch", 4096, 4096),
            ("write", 100, 5),
            ("punch", 5000, 6000),
            ("truncate", 9001, 0),
            ("truncate", 30_000, 0),
            ("write", 12_288, 4096),
            ("punch", 12_000, 100),
        ]);
        assert_eq!(content.size(), 30_000);
        assert_eq!(content.read(0, 40_000), array);
        assert_eq!(content.read(8000, 3000), array[8000..11_000]);
        assert!(content.read(50_000, 10).is_empty());
    }

    #[test]
    fn truncated_and_punched_pages_are_free() {
        let (_, mut content) = flat(&[("write", 0, 10_000), ("reserve", 12_288, 8192)]);
        assert_eq!(content.pages(), 5);
        assert_eq!(content.missing_pages(0, 30_000), 3);
        content.punch(0, 8192);
        assert_eq!(content.pages(), 3);
        content.truncate(1);
        assert_eq!(content.pages(), 0);
    }
}
