//! Stores a sparse file as copy-on-write pages, which makes it cheap to clone a whole image.

use std::{
    collections::BTreeMap,
    iter,
    ops::Range,
    sync::{Arc, LazyLock},
};

use crate::convert::{to_u64, to_usize};

/// The unit in which space is allocated and counted.
pub(crate) const PAGE_SIZE: u64 = 4096;

/// The largest supported file, which keeps arithmetic on offsets far from overflowing.
pub(crate) const FILE_BYTES_MAX: u64 = 1 << 44;

type Page = [u8; 4096];

/// Shared by all pages that are allocated but haven't been written.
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

    /// Sets the length and frees the pages beyond it.
    pub(crate) fn truncate(&mut self, size: u64) {
        let kept_pages = size.div_ceil(PAGE_SIZE);
        self.pages.split_off(&kept_pages);

        // Clear the rest of the last page, or its old bytes would reappear when the file grows.
        if size < self.size {
            self.zero(size, kept_pages * PAGE_SIZE);
        }
        self.size = size;
    }

    /// Allocates the pages in a range without changing the file's length.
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

        // Pages at either end that the hole covers only in part stay allocated.
        self.zero(offset, end.min(offset.next_multiple_of(PAGE_SIZE)));
        self.zero(offset.max(end / PAGE_SIZE * PAGE_SIZE), end);

        let whole_pages = offset.div_ceil(PAGE_SIZE)..end / PAGE_SIZE;
        if whole_pages.start < whole_pages.end {
            let mut tail = self.pages.split_off(&whole_pages.start);
            self.pages.append(&mut tail.split_off(&whole_pages.end));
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

    /// Zeroes a range without allocating any pages.
    fn zero(&mut self, from: u64, to: u64) {
        for span in page_spans(from, to) {
            if self.pages.contains_key(&span.page) {
                self.page_mut(span.page, span.within).fill(0);
            }
        }
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "a span lies within its page by construction"
    )]
    fn page_mut(&mut self, number: u64, within: Range<usize>) -> &mut [u8] {
        let page = self
            .pages
            .entry(number)
            .or_insert_with(|| Arc::clone(&ZEROS));
        &mut Arc::make_mut(page)[within]
    }
}

/// The part of a byte range that falls within one page.
struct PageSpan {
    page: u64,
    /// Relative to the start of the page.
    within: Range<usize>,
    /// Relative to the start of the range.
    source: Range<usize>,
}

/// Splits the range from `offset` to `end` at page boundaries.
fn page_spans(offset: u64, end: u64) -> impl Iterator<Item = PageSpan> {
    let mut position = offset;
    iter::from_fn(move || {
        if position >= end {
            return None;
        }

        let page = position / PAGE_SIZE;
        let stop = end.min((page + 1) * PAGE_SIZE);
        let span = PageSpan {
            page,
            within: to_usize(position % PAGE_SIZE)..to_usize(stop - page * PAGE_SIZE),
            source: to_usize(position - offset)..to_usize(stop - offset),
        };
        position = stop;
        Some(span)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies each step (an operation, offset and length) to a plain array and to a [`Content`].
    fn apply_to_both(steps: &[(&str, u64, u64)]) -> (Vec<u8>, Content) {
        let mut array = Vec::new();
        let mut content = Content::default();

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
        let (array, content) = apply_to_both(&[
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
        let (_, mut content) = apply_to_both(&[("write", 0, 10_000), ("reserve", 12_288, 8192)]);
        assert_eq!(content.pages(), 5);
        assert_eq!(content.missing_pages(0, 30_000), 3);

        content.punch(0, 8192);
        assert_eq!(content.pages(), 3);

        content.truncate(1);
        assert_eq!(content.pages(), 0);
    }
}
