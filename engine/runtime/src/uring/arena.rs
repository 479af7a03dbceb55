//! A per-shard allocator for disk write buffers, backed by huge pages.
//!
//! For a direct write, the kernel looks up and pins every page of the buffer and passes the device
//! one segment per page. A buffer within a huge page needs only one segment.

#![expect(unsafe_code, reason = "hands out disjoint slices of one mapping")]

use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::ptr::NonNull;
use std::rc::Rc;

use super::sys;

/// The size of the arena. The second huge page is only needed when two large writes are in flight,
/// and costs nothing until it is touched.
const SIZE: usize = 2 * sys::HUGE_PAGE_SIZE;

/// A first-fit allocator over one mapping.
///
/// 1. Every byte belongs to exactly one free range or one block.
/// 2. Free ranges are sorted and never adjacent.
pub(super) struct Arena {
    memory: sys::Mapping,
    free: RefCell<Vec<Range<usize>>>,
}

impl Arena {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            memory: sys::Mapping::with_huge_pages(SIZE)?,
            free: RefCell::new(std::iter::once(0..SIZE).collect()),
        })
    }

    /// Allocates `len` bytes from the first free range that fits. The content is stale.
    pub(super) fn take(self: &Rc<Self>, len: usize) -> Option<Block> {
        let mut free = self.free.borrow_mut();
        let index = free.iter().position(|range| range.len() >= len)?;
        let range = free.get_mut(index)?;
        let taken = range.start..range.start + len;
        range.start = taken.end;
        if range.start == range.end {
            free.remove(index);
        }
        Some(Block {
            range: taken,
            arena: Rc::clone(self),
        })
    }

    fn release(&self, mut range: Range<usize>) {
        let mut free = self.free.borrow_mut();
        let index = free.partition_point(|other| other.start < range.start);
        if let Some(next) = free.get(index)
            && next.start == range.end
        {
            range.end = free.remove(index).end;
        }
        match index.checked_sub(1).and_then(|before| free.get_mut(before)) {
            Some(before) if before.end == range.start => before.end = range.end,
            _ => free.insert(index, range),
        }
    }
}

/// An exclusively owned range of an arena, freed on drop.
pub(crate) struct Block {
    range: Range<usize>,
    arena: Rc<Arena>,
}

impl Block {
    pub(super) fn as_slice(&self) -> &[u8] {
        // SAFETY: mapped memory is initialized. The range is in bounds and owned only by this block
        // (invariant 1).
        unsafe { std::slice::from_raw_parts(self.start().as_ptr(), self.range.len()) }
    }

    pub(super) fn as_mut_slice(&mut self) -> &mut [u8] {
        // SAFETY: as in `as_slice`, and `&mut self` guarantees exclusive access.
        unsafe { std::slice::from_raw_parts_mut(self.start().as_ptr(), self.range.len()) }
    }

    fn start(&self) -> NonNull<u8> {
        // SAFETY: every range lies within the mapping (invariant 1).
        unsafe { self.arena.memory.start().add(self.range.start) }
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        self.arena.release(self.range.clone());
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const KIB: usize = 1024;

    #[test]
    fn blocks_are_disjoint_and_coalesce_when_freed() {
        let arena = Rc::new(Arena::new().unwrap());
        let (mut a, mut b) = (arena.take(64 * KIB).unwrap(), arena.take(4 * KIB).unwrap());
        a.as_mut_slice().fill(1);
        b.as_mut_slice().fill(2);
        assert!(a.as_slice().iter().all(|&byte| byte == 1));
        assert_eq!(a.as_slice().as_ptr().align_offset(sys::HUGE_PAGE_SIZE), 0);
        assert!(arena.take(SIZE - 68 * KIB + 1).is_none());
        let rest = arena.take(SIZE - 68 * KIB).unwrap();
        assert!(arena.take(4 * KIB).is_none());
        drop((a, rest, b));
        assert_eq!(
            arena.free.borrow().as_slice(),
            std::slice::from_ref(&(0..SIZE))
        );
    }

    proptest! {
        /// For any sequence of allocations and frees, blocks never overlap and free ranges
        /// coalesce.
        #[test]
        fn every_byte_has_one_owner(steps in prop::collection::vec((0_usize..8, 1_usize..300), 1..80)) {
            let arena = Rc::new(Arena::new().unwrap());
            let mut blocks: Vec<Option<Block>> = (0..8).map(|_| None).collect();
            for (slot, blocks_of_4k) in steps {
                blocks[slot] = match blocks[slot].take() {
                    Some(_) => None,
                    None => arena.take(blocks_of_4k * 4 * KIB),
                };
                let mut owned: Vec<_> = blocks.iter().flatten().map(|block| block.range.clone()).collect();
                owned.extend(arena.free.borrow().iter().cloned());
                owned.sort_by_key(|range| range.start);
                let ends: Vec<_> = owned.iter().map(|range| range.end).collect();
                let starts: Vec<_> = owned.iter().map(|range| range.start).collect();
                prop_assert_eq!(&starts[1..], &ends[..ends.len() - 1]);
                prop_assert_eq!((starts[0], ends[ends.len() - 1]), (0, SIZE));
            }
            drop(blocks);
            prop_assert_eq!(arena.free.borrow().len(), 1);
        }
    }
}
