//! The memory of a [`crate::PagePool`]: one mapping, whose huge pages come and go.

#![expect(unsafe_code, reason = "hands out disjoint slices of one mapping")]

use std::io;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::Arc;

use super::sys::{self, HUGE_PAGE_SIZE, Mapping};
use crate::pages::{Claim, Discard, Pages};

pub(crate) struct Pool {
    memory: Arc<Memory>,
    /// Covers no more than the mapping.
    pages: Pages,
}

impl Pool {
    /// Reserves addresses for `size` bytes. Returns `None` if the kernel has none left.
    pub(crate) fn new(size: usize) -> Option<Self> {
        let mapping = Mapping::with_huge_pages(size).ok()?;
        Some(Self {
            memory: Arc::new(Memory(mapping)),
            pages: Pages::new(HUGE_PAGE_SIZE, size),
        })
    }

    /// Allocates `len` bytes with stale content.
    pub(crate) fn lease(&mut self, len: usize, resident_max: usize) -> Option<Lease> {
        // SAFETY: `claim` passes an absent page of the mapping, which no lease covers.
        let populate = |page| unsafe { self.memory.populate(page) };
        let claim = self.pages.claim(len, resident_max, populate)?;
        let memory = Arc::clone(&self.memory);
        Some(Lease { claim, memory })
    }

    pub(crate) fn lease_absent(&mut self, resident_max: usize) -> Option<Lease> {
        let claim = self.pages.claim_absent(resident_max)?;
        let memory = Arc::clone(&self.memory);
        Some(Lease { claim, memory })
    }

    pub(crate) fn discard(&mut self, which: Discard) -> bool {
        let Some(page) = self.pages.discard(which) else {
            return false;
        };
        // SAFETY: this is a free page of the mapping, which no lease covers.
        unsafe { self.memory.discard(page) };
        true
    }

    pub(crate) fn pages(&mut self) -> &mut Pages {
        &mut self.pages
    }
}

struct Memory(Mapping);

// SAFETY: any thread may access or unmap a mapping.
unsafe impl Send for Memory {}
// SAFETY: the bytes are only accessed through leases, which are disjoint.
unsafe impl Sync for Memory {}

impl Memory {
    /// Returns the address of byte `index`, which must be within the mapping.
    unsafe fn at(&self, index: usize) -> NonNull<u8> {
        // SAFETY: the caller guarantees that the result is in bounds.
        unsafe { self.0.start().add(index) }
    }

    /// Makes a huge page resident, and returns whether the kernel had one. It must be within the
    /// mapping and unused.
    ///
    /// The kernel falls back to small pages silently, but then touching the first byte does not make
    /// the middle resident.
    unsafe fn populate(&self, page: Range<usize>) -> bool {
        if !sys::wants_huge_pages() {
            // The arena has the same pages as the pool, so a copy would gain nothing.
            return true;
        }
        // SAFETY: the page is within the mapping.
        let first = unsafe { self.at(page.start) };
        // SAFETY: as above.
        let middle = unsafe { self.at(page.start.midpoint(page.end)) };
        // SAFETY: nothing else refers to the page.
        unsafe { first.write_volatile(0) };
        let mut residency = 0_u8;
        // SAFETY: the call writes one byte for the one page that it is asked about.
        let result = unsafe { libc::mincore(middle.as_ptr().cast(), 1, &raw mut residency) };
        let is_huge = result == 0 && residency & 1 == 1;
        if !is_huge {
            tracing::debug!("no huge page is available, so batches are copied for each write");
            // SAFETY: the page is within the mapping and unused.
            unsafe { self.discard(page) };
        }
        is_huge
    }

    /// Returns a page to the kernel. It must be within the mapping and unused.
    ///
    /// The page is remapped, because older kernels keep the page table of small pages after
    /// `MADV_DONTNEED`, and a fault under such a table never gets a huge page.
    unsafe fn discard(&self, page: Range<usize>) {
        // SAFETY: the page is within the mapping.
        let first = unsafe { self.at(page.start) }.as_ptr().cast();
        let protection = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE | libc::MAP_FIXED;
        // SAFETY: nothing refers to the page, which reads as zeros afterwards.
        let mapped = unsafe { libc::mmap(first, page.len(), protection, flags, -1, 0) };
        let advice = if mapped == libc::MAP_FAILED {
            libc::MADV_DONTNEED
        } else {
            sys::huge_page_advice()
        };
        // SAFETY: as above.
        if unsafe { libc::madvise(first, page.len(), advice) } != 0 {
            let error = io::Error::last_os_error();
            // A failed call normally leaves the old mapping, and the pool cannot work without one.
            let is_unmapped =
                mapped == libc::MAP_FAILED && error.raw_os_error() == Some(libc::ENOMEM);
            assert!(!is_unmapped, "the kernel has unmapped part of a pool");
            tracing::debug!(%error, "a page of the pool could not be reset");
        }
    }
}

/// An exclusively owned range of a pool, freed on drop.
pub(crate) struct Lease {
    claim: Claim,
    memory: Arc<Memory>,
}

impl Lease {
    pub(crate) fn as_slice(&self) -> &[u8] {
        // SAFETY: mapped memory is initialized, and the claim makes this the range's only owner.
        unsafe { self.bytes().as_ref() }
    }

    pub(crate) fn as_mut_slice(&mut self) -> &mut [u8] {
        // SAFETY: as in `as_slice`, and `&mut self` guarantees exclusive access.
        unsafe { self.bytes().as_mut() }
    }

    fn bytes(&self) -> NonNull<[u8]> {
        let range = self.claim.range();
        // SAFETY: the claim is for the pages of this mapping.
        let start = unsafe { self.memory.at(range.start) };
        NonNull::slice_from_raw_parts(start, range.len())
    }
}
