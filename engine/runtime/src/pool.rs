//! A pool of huge pages for bytes that are later written to disk from where they are.

use std::cell::RefCell;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use types::ByteCount;
use types::size::BLOCK_SIZE;

use crate::pages::{Discard, Pages};

backend_enum! { PoolBackend of Pool }
backend_enum! { pub(crate) LeaseBackend of Lease }

/// Memory in huge pages, which a disk reads much faster than scattered small pages.
///
/// A copy takes pages as it needs them, and none if the kernel has no huge pages. [`PagePool::grow`]
/// takes small ones too. A [`Piece`] keeps only its own blocks from being reused.
#[derive(Default)]
pub struct PagePool {
    size_max: ByteCount,
    /// Created by the first copy.
    pool: RefCell<Option<PoolBackend>>,
}

impl PagePool {
    pub fn new(size_max: ByteCount) -> Self {
        let pool = RefCell::new(None);
        Self { size_max, pool }
    }

    /// Copies `parts` into one piece, aligned for a write to `position` in a file. Returns `None` if
    /// they do not fit without growing beyond `resident_max`.
    ///
    /// If `before` ends with the bytes that precede the piece in its first block, that block can be
    /// written without a copy too. Other content only costs that copy.
    pub fn copy(
        &self,
        parts: &[&[u8]],
        position: u64,
        before: &[u8],
        resident_max: ByteCount,
    ) -> Option<Piece> {
        let start = ByteCount(position % BLOCK_SIZE).as_usize();
        let end = start + parts.iter().map(|part| part.len()).sum::<usize>();
        let len = end.next_multiple_of(ByteCount(BLOCK_SIZE).as_usize());
        let mut lease = self.with_backend(|pool| {
            Some(on_backend!(
                pool, PoolBackend as LeaseBackend, pool => pool.lease(len, resident_max.as_usize())?
            ))
        })?;
        let memory = on_backend!(&mut lease, LeaseBackend, lease => lease.as_mut_slice());
        let (prefix, mut rest) = memory.split_at_mut(start);
        if let Some(unused) = before.len().checked_sub(start) {
            prefix.copy_from_slice(before.split_at(unused).1);
        }
        for part in parts {
            let (target, after) = rest.split_at_mut(part.len());
            target.copy_from_slice(part);
            rest = after;
        }
        let blocks = Blocks(Arc::new(lease));
        Some(Piece {
            bytes: Bytes::from_owner(blocks.clone()).slice(start..end),
            blocks: Some(blocks),
        })
    }

    /// Adds a page if that stays within `resident_max`, and returns whether it did.
    ///
    /// The first touch of a page can take a virtual machine milliseconds, so a low-priority thread
    /// does it.
    pub async fn grow(&self, resident_max: ByteCount) -> bool {
        let lease = self.with_backend(|pool| {
            Some(on_backend!(
                pool, PoolBackend as LeaseBackend, pool => pool.lease_absent(resident_max.as_usize())?
            ))
        });
        let Some(mut lease) = lease else {
            return false;
        };
        let touch = move || {
            let memory = on_backend!(&mut lease, LeaseBackend, lease => lease.as_mut_slice());
            for byte in memory.iter_mut().step_by(ByteCount(BLOCK_SIZE).as_usize()) {
                *byte = 0;
            }
            std::hint::black_box(memory);
        };
        crate::task::in_background(touch).await;
        true
    }

    /// Returns whether [`Self::grow`] would add a page.
    pub fn can_grow(&self, resident_max: ByteCount) -> bool {
        let page = self.with_backend(|pool| {
            on_backend!(pool, PoolBackend, it => it.pages().first_absent(resident_max.as_usize()))
        });
        page.is_some()
    }

    fn with_backend<T>(&self, work: impl FnOnce(&mut PoolBackend) -> Option<T>) -> Option<T> {
        let pool = &mut *self.pool.borrow_mut();
        if pool.is_none() {
            let size = self.size_max.as_usize();
            *pool = Some(dispatch!(PoolBackend => Pool::new(size)?));
        }
        work(pool.as_mut()?)
    }

    /// Gives one empty page back to the kernel. Returns `false` if there is none.
    pub fn discard(&self, which: Discard) -> bool {
        let pool = &mut *self.pool.borrow_mut();
        (pool.as_mut()).is_some_and(|pool| on_backend!(pool, PoolBackend, it => it.discard(which)))
    }

    /// Counts all pages as quiet until their next use.
    pub fn mark_quiet(&self) {
        if let Some(pool) = &mut *self.pool.borrow_mut() {
            on_backend!(pool, PoolBackend, pool => pool.pages().mark_quiet());
        }
    }

    /// Returns the memory that the pool occupies.
    pub fn resident(&self) -> ByteCount {
        self.measure(|pages| pages.resident())
    }

    /// Returns the part of that memory that holds no piece.
    pub fn unused(&self) -> ByteCount {
        self.measure(Pages::unclaimed)
    }

    fn measure(&self, measure: impl FnOnce(&mut Pages) -> usize) -> ByteCount {
        let pool = &mut *self.pool.borrow_mut();
        let pages = pool
            .as_mut()
            .map(|pool| on_backend!(pool, PoolBackend, pool => pool.pages()));
        pages.map_or(0, measure).into()
    }
}

/// The whole blocks of a pool that contain a piece. They never change while a clone exists.
#[derive(Clone)]
pub(crate) struct Blocks(pub(crate) Arc<LeaseBackend>);

impl AsRef<[u8]> for Blocks {
    fn as_ref(&self) -> &[u8] {
        on_backend!(&*self.0, LeaseBackend, lease => lease.as_slice())
    }
}

/// Immutable, shared bytes, either in a [`PagePool`] or anywhere else.
#[derive(Clone)]
pub struct Piece {
    bytes: Bytes,
    blocks: Option<Blocks>,
}

impl Piece {
    /// Shares the bytes. The result can be sent to other shards and can outlive the pool.
    pub fn to_bytes(&self) -> Bytes {
        self.bytes.clone()
    }

    pub fn is_pooled(&self) -> bool {
        self.blocks.is_some()
    }

    /// Removes the first `len` bytes and returns them. Panics if there are fewer.
    #[must_use]
    pub fn split_to(&mut self, len: usize) -> Self {
        Self {
            bytes: self.bytes.split_to(len),
            blocks: self.blocks.clone(),
        }
    }

    /// Returns the blocks of a pooled piece that is not empty, and its index in them.
    pub(crate) fn blocks(&self) -> Option<(&Blocks, usize)> {
        let blocks = self.blocks.as_ref().filter(|_| !self.is_empty())?;
        let start = self.bytes.as_ptr().addr() - blocks.as_ref().as_ptr().addr();
        Some((blocks, start))
    }

    /// Lets a simulated pool reuse the memory although it is still referenced. This is a deliberate
    /// bug for mutants, and has no effect on a real pool.
    pub fn free_too_early(&self) {
        #[cfg(feature = "sim")]
        if let Some(lease) = self.blocks.as_ref().and_then(Blocks::simulated) {
            lease.free_too_early();
        }
    }
}

impl From<Bytes> for Piece {
    fn from(bytes: Bytes) -> Self {
        let blocks = None;
        Self { bytes, blocks }
    }
}

impl Deref for Piece {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl fmt::Debug for Piece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Piece({} bytes)", self.len())
    }
}
