//! A per-shard allocator for disk write buffers, backed by huge pages.
//!
//! For a direct write, the kernel looks up and pins every page of the buffer and passes the device
//! one segment per page. A buffer within a huge page needs only one segment.
//!
//! A shard that has only started must not keep a huge page for that. Its first buffers therefore
//! come from the heap if they are small, and otherwise return their pages to the kernel.

#![expect(unsafe_code, reason = "hands out disjoint slices of one mapping")]

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::ptr::NonNull;
use std::rc::Rc;

use super::sys;
use crate::pages::FreeRanges;

/// The size of the arena. The second huge page is only needed when two large writes are in flight,
/// and costs nothing until it is touched.
const SIZE: usize = 2 * sys::HUGE_PAGE_SIZE;

/// The number of buffers after which the arena keeps its pages. A start needs far fewer, and a busy
/// shard takes them within a second.
const WARM_UP_BUFFERS: u32 = 512;

/// Until then, a smaller buffer is not worth the 0.1 ms in which the kernel zeroes a huge page.
const WARM_UP_SIZE_MIN: usize = 64 * 1024;

/// A first-fit allocator over one mapping.
///
/// 1. Every byte belongs to exactly one free range or one block.
pub(super) struct Arena {
    memory: sys::Mapping,
    free: RefCell<FreeRanges>,
    blocks: Cell<usize>,
    warm_up_left: Cell<u32>,
}

impl Arena {
    pub(super) fn new() -> io::Result<Self> {
        let mut free = FreeRanges::default();
        free.add(0..SIZE);
        Ok(Self {
            memory: sys::Mapping::with_huge_pages(SIZE)?,
            free: RefCell::new(free),
            blocks: Cell::new(0),
            warm_up_left: Cell::new(WARM_UP_BUFFERS),
        })
    }

    /// Allocates `len` bytes from the first free range that fits. The content is stale.
    pub(super) fn take(self: &Rc<Self>, len: usize) -> Option<Block> {
        if self.warm_up_left.get() > 0 {
            self.warm_up_left.update(|left| left - 1);
            if len < WARM_UP_SIZE_MIN {
                return None;
            }
        }
        let range = self.free.borrow_mut().take(len)?;
        self.blocks.update(|count| count + 1);
        let arena = Rc::clone(self);
        Some(Block { range, arena })
    }

    fn release(&self, range: Range<usize>) {
        self.free.borrow_mut().add(range);
        self.blocks.update(|count| count - 1);
        if self.warm_up_left.get() > 0 && self.blocks.get() == 0 {
            let start = self.memory.start().as_ptr().cast();
            // SAFETY: this is the arena's mapping, and no block refers to it. After a failure, the
            // pages only stay resident.
            unsafe { libc::madvise(start, SIZE, libc::MADV_DONTNEED) };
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
    use super::*;

    const KIB: usize = 1024;

    /// A page that was returned to the kernel reads as zeros.
    #[test]
    fn pages_are_kept_only_while_in_use_until_many_buffers_have_been_taken() {
        let arena = Rc::new(Arena::new().unwrap());
        let is_kept = || {
            arena.take(64 * KIB).unwrap().as_mut_slice().fill(1);
            arena.take(64 * KIB).unwrap().as_slice()[0] == 1
        };
        assert!(!is_kept());
        let mut used = arena.take(64 * KIB).unwrap();
        used.as_mut_slice().fill(2);
        drop(arena.take(64 * KIB));
        assert!(used.as_slice().iter().all(|&byte| byte == 2));
        drop(used);
        assert!(arena.take(4 * KIB).is_none());
        (0..WARM_UP_BUFFERS).for_each(|_| drop(arena.take(4 * KIB)));
        assert!(is_kept());
    }

    #[test]
    fn blocks_are_disjoint_and_coalesce_when_freed() {
        let arena = Rc::new(Arena::new().unwrap());
        arena.warm_up_left.set(0);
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
