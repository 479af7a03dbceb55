//! Assembles one direct write from several pieces of memory.
//!
//! The kernel can only write from memory that is aligned like the file. Where a piece is, its whole
//! blocks are written in place. The remaining bytes are copied into one aligned buffer.

use std::ops::Range;

use bytes::Bytes;
use types::{BLOCK_SIZE, ByteCount};

use super::buffer::AlignedBuffer;

/// Copying fewer bytes than this is cheaper than pinning their pages.
const IN_PLACE_SIZE_MIN: usize = 16 * 1024;

/// The kernel's limit on the vectors of one write, `UIO_MAXIOV`.
const SPANS_MAX: usize = 1024;

/// Whole blocks of a write.
#[derive(Debug)]
enum Span {
    InPlace(Bytes),
    /// A range of the buffer of copied bytes.
    Copied(Range<usize>),
}

/// The spans of a write in order, and the bytes to copy.
#[derive(Debug, Default)]
struct Plan<'a> {
    spans: Vec<Span>,
    copies: Vec<&'a [u8]>,
    copied_size: usize,
    /// The number of copied bytes that belong to a span already.
    assigned_size: usize,
}

impl<'a> Plan<'a> {
    fn new(pieces: &'a [Bytes]) -> Self {
        let block = ByteCount(BLOCK_SIZE).as_usize();
        let mut plan = Self::default();
        for piece in pieces {
            let missing = plan.copied_size.next_multiple_of(block) - plan.copied_size;
            let (head, rest) = piece.split_at(missing.min(piece.len()));
            let (blocks, tail) = rest.split_at(rest.len() / block * block);
            if blocks.len() < IN_PLACE_SIZE_MIN || !blocks.as_ptr().addr().is_multiple_of(block) {
                plan.copy(piece);
                continue;
            }
            plan.copy(head);
            plan.end_copied_span(block);
            plan.spans.push(Span::InPlace(piece.slice_ref(blocks)));
            plan.copy(tail);
        }
        plan.end_copied_span(block);
        plan
    }

    fn copy(&mut self, bytes: &'a [u8]) {
        self.copies.push(bytes);
        self.copied_size += bytes.len();
    }

    /// Only the last span of a write can need padding.
    fn end_copied_span(&mut self, block: usize) {
        let end = self.copied_size.next_multiple_of(block);
        if end > self.assigned_size {
            self.spans.push(Span::Copied(self.assigned_size..end));
            self.assigned_size = end;
        }
    }

    fn fill(&self, mut buffer: &mut [u8]) {
        for bytes in &self.copies {
            let (target, rest) = buffer.split_at_mut(bytes.len());
            target.copy_from_slice(bytes);
            buffer = rest;
        }
        buffer.fill(0);
    }
}

/// The memory of one vectored write. Moving it does not move the memory that the vectors point to.
pub(super) struct Gathered {
    vectors: Vec<libc::iovec>,
    _spans: Vec<Span>,
    _copied: Option<AlignedBuffer>,
}

impl Gathered {
    /// Returns `None` if nothing can be written in place. `allocate` provides the buffer for copies.
    pub(super) fn new(pieces: &[Bytes], allocate: fn(usize) -> AlignedBuffer) -> Option<Self> {
        if pieces.iter().all(|piece| piece.len() < IN_PLACE_SIZE_MIN) {
            return None;
        }
        let plan = Plan::new(pieces);
        let is_in_place = |span: &Span| matches!(span, Span::InPlace(_));
        if plan.spans.len() > SPANS_MAX || !plan.spans.iter().any(is_in_place) {
            return None;
        }
        let copied = (plan.assigned_size > 0).then(|| {
            let mut buffer = allocate(plan.assigned_size);
            plan.fill(buffer.as_mut_slice());
            buffer
        });
        let all_copied = copied.as_ref().map_or(&[][..], AlignedBuffer::as_slice);
        let vectors = plan.spans.iter().map(|span| {
            let bytes = span.bytes(all_copied);
            libc::iovec {
                iov_base: bytes.as_ptr().cast_mut().cast(),
                iov_len: bytes.len(),
            }
        });
        Some(Self {
            vectors: vectors.collect(),
            _spans: plan.spans,
            _copied: copied,
        })
    }

    pub(super) fn vectors(&self) -> &[libc::iovec] {
        &self.vectors
    }

    /// Returns the size of the write, in bytes.
    pub(super) fn size(&self) -> usize {
        self.vectors.iter().map(|vector| vector.iov_len).sum()
    }
}

impl Span {
    fn bytes<'a>(&'a self, copied: &'a [u8]) -> &'a [u8] {
        match self {
            Self::InPlace(bytes) => bytes,
            Self::Copied(range) => copied
                .get(range.clone())
                .expect("the buffer fits its spans"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::copy_for_position;

    #[test]
    fn only_the_ends_of_an_aligned_piece_are_copied() {
        let large = vec![7; 65_000];
        let pieces = [
            Bytes::from_static(&[1; 100]),
            copy_for_position(&large, &[], 100),
        ];
        let plan = Plan::new(&pieces);
        assert_eq!((plan.spans.len(), plan.assigned_size), (3, 2 * 4096));
        let shifted = [pieces[0].slice(1..), pieces[1].clone()];
        assert_eq!(Plan::new(&shifted).copied_size, 65_099);
    }

    proptest! {
        #[test]
        fn spans_are_aligned_and_hold_the_pieces_in_order(
            shapes in prop::collection::vec((
                prop_oneof![0_usize..5_000, 30_000_usize..70_000, Just(32_768)],
                prop_oneof![3 => Just(0_u64), 1 => 0_u64..4_096],
            ), 1..8),
        ) {
            let (mut expected, mut pieces) = (Vec::new(), Vec::new());
            for (size, shift) in shapes {
                let start = expected.len();
                expected.extend((start..start + size).map(|at| u8::try_from(at % 251 + 1).unwrap()));
                let position = ByteCount::from(start).0 + shift;
                pieces.push(copy_for_position(&expected[start..], &[], position));
            }
            expected.resize(expected.len().next_multiple_of(4096), 0);
            let plan = Plan::new(&pieces);
            let mut copied = vec![0xA5; plan.assigned_size];
            plan.fill(&mut copied);
            let mut written = Vec::new();
            for span in &plan.spans {
                let start = match span {
                    Span::InPlace(bytes) => bytes.as_ptr().addr(),
                    Span::Copied(range) => range.start,
                };
                let bytes = span.bytes(&copied);
                prop_assert_eq!((start % 4096, bytes.len() % 4096), (0, 0));
                written.extend_from_slice(bytes);
            }
            prop_assert!(written == expected);
        }
    }
}
