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
use crate::pages::FreeRanges;

/// The size of the arena. The second huge page is only needed when two large writes are in flight,
/// and costs nothing until it is touched.
const SIZE: usize = 2 * sys::HUGE_PAGE_SIZE;

/// A first-fit allocator over one mapping.
///
/// 1. Every byte belongs to exactly one free range or one block.
pub(super) struct Arena {
    memory: sys::Mapping,
    free: RefCell<FreeRanges>,
}

impl Arena {
    pub(super) fn new() -> io::Result<Self> {
        let mut free = FreeRanges::default();
        free.add(0..SIZE);
        Ok(Self {
            memory: sys::Mapping::with_huge_pages(SIZE)?,
            free: RefCell::new(free),
        })
    }

    /// Allocates `len` bytes from the first free range that fits. The content is stale.
    pub(super) fn take(self: &Rc<Self>, len: usize) -> Option<Block> {
        Some(Block {
            range: self.free.borrow_mut().take(len)?,
            arena: Rc::clone(self),
        })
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
        self.arena.free.borrow_mut().add(self.range.clone());
    }
}

#[cfg(test)]
mod tests {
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
        assert!(arena.take(SIZE).is_some());
    }
}
