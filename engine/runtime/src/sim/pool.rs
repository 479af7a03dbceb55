//! A simulated pool of huge pages. Each lease has memory of its own, and the pool records which
//! lease wrote each block last, so that the disk can tell whether a real block would have changed.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use super::buffer::{ALIGNMENT, AlignedBuffer, take_buffer};
use super::context::Context;
use crate::pages::{Claim, Discard, Pages};
use crate::pool::{Blocks, LeaseBackend};

/// Huge pages are small here, so that the small limits of tests leave room for several.
const PAGE_SIZE: usize = 32 * 1024;

pub(crate) struct Pool {
    pages: Pages,
    has_huge_pages: bool,
    leases: u64,
    /// The number of the last lease of each block.
    writers: Arc<Mutex<Vec<u64>>>,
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
            writers: Arc::default(),
        })
    }

    pub(crate) fn lease(&mut self, len: usize, resident_max: usize) -> Option<Lease> {
        let populate = |_| self.has_huge_pages;
        let claim = self.pages.claim(len, resident_max, populate)?;
        Some(self.lease_of(claim))
    }

    pub(crate) fn lease_absent(&mut self, resident_max: usize) -> Option<Lease> {
        let claim = self.pages.claim_absent(resident_max)?;
        Some(self.lease_of(claim))
    }

    fn lease_of(&mut self, claim: Claim) -> Lease {
        let blocks = claim.range().start / ALIGNMENT..claim.range().end / ALIGNMENT;
        self.leases += 1;
        self.set_writer(blocks.clone(), self.leases);
        Lease {
            memory: take_buffer(claim.range().len()),
            claim: Mutex::new(Some(claim)),
            number: self.leases,
            blocks,
            writers: Arc::clone(&self.writers),
        }
    }

    pub(crate) fn discard(&mut self, which: Discard) -> bool {
        let Some(page) = self.pages.discard(which) else {
            return false;
        };
        self.set_writer(page.start / ALIGNMENT..page.end / ALIGNMENT, 0);
        true
    }

    fn set_writer(&self, blocks: Range<usize>, number: u64) {
        let mut writers = lock(&self.writers);
        let len = writers.len().max(blocks.end);
        writers.resize(len, 0);
        writers[blocks].fill(number);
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
    writers: Arc<Mutex<Vec<u64>>>,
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
        (lock(&self.writers)[self.blocks.clone()].iter()).any(|&writer| writer != self.number)
    }

    pub(crate) fn free_too_early(&self) {
        *lock(&self.claim) = None;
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

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics with the lock")
}
