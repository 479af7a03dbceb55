//! A simulated pool of huge pages. Each lease has memory of its own, and the pool records which
//! lease wrote each block last, so that the disk can tell whether a real block would have changed.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::buffer::{ALIGNMENT, AlignedBuffer, take_buffer};
use super::context::Context;
use crate::pages::{Claim, Pages};
use crate::pool::{Blocks, LeaseBackend};

/// Huge pages are small here, so that the small limits of tests leave room for several.
const PAGE_SIZE: usize = 32 * 1024;

pub(crate) struct Pool {
    pages: Pages,
    has_huge_pages: bool,
    leases: u64,
    /// The number of the last lease of each block.
    writers: Arc<[AtomicU64]>,
}

impl Pool {
    #[expect(
        clippy::unnecessary_wraps,
        reason = "matches the signature of the uring backend"
    )]
    pub(crate) fn new(size: usize) -> Option<Self> {
        Some(Self {
            pages: Pages::new(PAGE_SIZE, size),
            has_huge_pages: Context::current().world.has_huge_pages,
            leases: 0,
            writers: (0..size / ALIGNMENT).map(|_| AtomicU64::new(0)).collect(),
        })
    }

    pub(crate) fn lease(&mut self, len: usize, resident_max: usize) -> Option<Lease> {
        let populate = |_| self.has_huge_pages;
        let claim = self.pages.claim(len, resident_max, populate)?;
        let blocks = claim.range().start / ALIGNMENT..claim.range().end / ALIGNMENT;
        self.leases += 1;
        for writer in &self.writers[blocks.clone()] {
            writer.store(self.leases, Ordering::Relaxed);
        }
        Some(Lease {
            memory: take_buffer(len),
            claim: Mutex::new(Some(claim)),
            number: self.leases,
            blocks,
            writers: Arc::clone(&self.writers),
        })
    }

    pub(crate) fn trim(&mut self) {
        self.pages.trim(|page| {
            for writer in &self.writers[page.start / ALIGNMENT..page.end / ALIGNMENT] {
                writer.store(0, Ordering::Relaxed);
            }
        });
    }

    pub(crate) fn pages(&mut self) -> &mut Pages {
        &mut self.pages
    }
}

pub(crate) struct Lease {
    memory: AlignedBuffer,
    claim: Mutex<Option<Claim>>,
    number: u64,
    blocks: Range<usize>,
    writers: Arc<[AtomicU64]>,
}

impl Lease {
    pub(crate) fn as_slice(&self) -> &[u8] {
        self.memory.as_slice()
    }

    pub(crate) fn as_mut_slice(&mut self) -> &mut [u8] {
        self.memory.as_mut_slice()
    }

    /// Returns whether the pool has reused or discarded any of the blocks.
    pub(crate) fn is_overwritten(&self) -> bool {
        let mut writers = self.writers[self.blocks.clone()].iter();
        writers.any(|writer| writer.load(Ordering::Relaxed) != self.number)
    }

    pub(crate) fn free_too_early(&self) {
        *self.claim.lock().expect("no thread panics with the lock") = None;
    }
}

impl Blocks {
    /// Returns the simulator's view of the blocks.
    pub(crate) fn simulated(&self) -> Option<&Lease> {
        match &*self.0 {
            LeaseBackend::Uring(_) => None,
            LeaseBackend::Sim(lease) => Some(lease),
        }
    }
}
