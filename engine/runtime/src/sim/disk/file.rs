//! Simulated file operations. Each takes effect atomically after a random delay.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use types::ByteCount;

use super::Disk;
use super::content::SECTOR;
use super::inode::Handle;
use super::volume::Failure;
use crate::checked::Trusted;
use crate::contract::{OpenMode, Synced};
use crate::descriptors;
use crate::gather::WriteBuffer;
use crate::oneshot::oneshot;
use crate::pool::Blocks;
use crate::short_reads::ReadProgress;
use crate::sim::buffer::ReadBuffer;
use crate::sim::context::{Context, on_hardware};
use crate::sim::executor::Event;
use crate::sim::faults::Operation;
use crate::sim::hardware::DiskIo;
use crate::sim::pool::Lease;
use crate::sim::world::World;

/// An operation that has been submitted to a disk.
pub(super) struct Submitted {
    pub(super) world: Rc<World>,
    pub(super) disk: Rc<Disk>,
    operation: Operation,
    path: PathBuf,
    generation: u64,
    delay: Duration,
    failure: Option<Failure>,
}

impl Submitted {
    /// Submits an operation to the current host's disk.
    pub(super) fn new(operation: Operation, path: &Path) -> Self {
        let Context { world, host, .. } = Context::current();
        let disk = Rc::clone(&host.disk);
        let executor = &world.executor;
        let (delay, failure) = executor.draw(|rng| disk.begin(operation, path, rng));
        let nanoseconds = u64::try_from(delay.as_nanos()).expect("delays are short");
        executor.record(nanoseconds);
        let mut submitted = Self {
            operation,
            path: path.to_owned(),
            generation: disk.generation(),
            world,
            disk,
            delay,
            failure,
        };
        match operation {
            Operation::Open | Operation::Resize | Operation::Name => {
                submitted.model(DiskIo::Metadata);
            }
            Operation::SyncDir => submitted.model(DiskIo::Sync),
            // Only the caller knows their size, and whether a sync is part of a write.
            Operation::Read | Operation::Write | Operation::Sync => {}
        }
        submitted
    }

    /// Replaces the delay with that of the modelled hardware, if there is any.
    fn model(&mut self, io: DiskIo) {
        self.delay = on_hardware(|it, caller| it.disk_time(caller, io)).unwrap_or(self.delay);
    }

    /// Adds the time that a write of `size` bytes waits for a disk with limits.
    fn throttle(&mut self, size: u64) {
        self.delay += self.disk.throttle(crate::now(), size);
    }

    /// Waits for the operation's delay and for the end of any hang, then runs `work` with the
    /// injected failure, if any. The work runs even if the caller stops waiting, but not if the
    /// process has crashed.
    pub(super) async fn complete<T: 'static>(
        self,
        work: impl FnOnce(&World, &Disk, Option<Failure>) -> io::Result<T> + 'static,
    ) -> io::Result<T> {
        let (sender, receiver) = oneshot();
        let (world, disk) = (Rc::clone(&self.world), Rc::clone(&self.disk));
        let complete = Box::new(move || {
            let result = if self.disk.generation() == self.generation {
                work(&self.world, &self.disk, self.failure)
            } else {
                Err(Failure::Io.into())
            };
            let _abandoned = sender.send(result).err();
        });
        let due = move || disk.complete_unless_hung(self.operation, self.path, complete);
        world
            .executor
            .schedule(self.delay, Event::Run(Box::new(due)));
        drop(world);
        receiver.await.unwrap_or_else(|_| Err(Failure::Io.into()))
    }
}

/// Executes an operation that has no effect if it fails.
pub(super) async fn execute<T: 'static>(
    operation: Operation,
    path: &Path,
    work: impl FnOnce(&Disk) -> io::Result<T> + 'static,
) -> io::Result<T> {
    let submitted = Submitted::new(operation, path);
    let run = move |_: &World, disk: &Disk, failure| match failure {
        Some(failure) => Err(io::Error::from(failure)),
        None => work(disk),
    };
    submitted.complete(run).await
}

pub(crate) struct File {
    handle: Arc<Handle>,
    mode: OpenMode,
    /// The disk's generation when the file was opened.
    generation: u64,
}

impl File {
    pub(crate) async fn open(path: &Path, mode: OpenMode) -> io::Result<Self> {
        descriptors::retry_on_shortage(async || Self::try_open(path, mode).await).await
    }

    async fn try_open(path: &Path, mode: OpenMode) -> io::Result<Self> {
        let owned = path.to_owned();
        let work = move |disk: &Disk| {
            disk.check_descriptors()?;
            let node = disk.names.borrow().find(&owned);
            let node = match (mode, node) {
                (OpenMode::CreateNew, Ok(_)) => return Err(io::ErrorKind::AlreadyExists.into()),
                (OpenMode::Create | OpenMode::CreateNew, Err(error))
                    if error.kind() == io::ErrorKind::NotFound =>
                {
                    let mut names = disk.names.borrow_mut();
                    let dentry = names.dentry(&owned)?;
                    names.add_file(dentry, disk.new_file())?
                }
                (_, node) => node?,
            };
            let handle = disk.names.borrow().file(node)?.open(owned);
            Ok((handle, disk.generation()))
        };
        let submitted = Submitted::new(Operation::Open, path);
        let named = path.to_owned();
        let open = move |_: &World, disk: &Disk, failure: Option<Failure>| {
            // A full disk only prevents creating a file, not opening an existing one.
            let may_create = matches!(mode, OpenMode::Create | OpenMode::CreateNew);
            let is_new = may_create && disk.names.borrow().find(&named).is_err();
            match failure {
                Some(failure) if is_new || !failure.is_full() => Err(failure.into()),
                _ => work(disk),
            }
        };
        let (handle, generation) = submitted.complete(open).await?;
        Ok(Self {
            handle,
            mode,
            generation,
        })
    }

    pub(crate) async fn write(
        &self,
        buffer: WriteBuffer,
        from: usize,
        position: u64,
        synced: Synced,
    ) -> (WriteBuffer, io::Result<usize>) {
        let bytes = buffer.slices(from).collect::<Vec<_>>().concat();
        let position = position + ByteCount::from(from).0;
        let written = self.write_some(bytes, buffer.shared_blocks(), position, synced);
        (buffer, written.await)
    }

    /// Writes bytes of any length at the start of the file, like a buffered write.
    pub(super) async fn write_bytes(&self, bytes: &[u8]) -> io::Result<()> {
        let mut done = 0;
        while done < bytes.len() {
            let position = ByteCount::from(done).0;
            let rest = bytes[done..].to_vec();
            match self
                .write_some(rest, Vec::new(), position, Synced::No)
                .await?
            {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                count => done += count,
            }
        }
        Ok(())
    }

    /// Writes as many bytes as free space and the fault plan allow, and returns the count.
    ///
    /// A real disk may read the `shared` blocks at any time until the write completes, so this
    /// panics if one of them changes.
    async fn write_some(
        &self,
        mut bytes: Vec<u8>,
        shared: Vec<Blocks>,
        position: u64,
        synced: Synced,
    ) -> io::Result<usize> {
        self.check_writable()?;
        assert!(
            position >= self.handle.read_ahead_end.load(Ordering::Relaxed),
            "a file is written while it may be read ahead"
        );
        let mut submitted = self.submit(Operation::Write)?;
        if synced == Synced::Yes {
            let sync = self.submit(Operation::Sync)?;
            submitted.delay += sync.delay;
            submitted.failure = submitted.failure.or(sync.failure);
        }
        let handle = Arc::clone(&self.handle);
        let len = u64::try_from(bytes.len()).expect("usize fits in u64");
        submitted.throttle(len);
        submitted.model(DiskIo::Write(len, synced));
        submitted
            .world
            .executor
            .record(position ^ len.rotate_left(48));
        let reserved = handle.inode.reserve(position, len);
        if reserved == 0 {
            submitted.failure = Some(submitted.disk.full());
        }
        bytes.truncate(ByteCount(reserved).as_usize());
        let all = bytes.len();
        let key = handle.inode.lock().content.begin_write(position, bytes);
        let work = move |world: &World, _: &Disk, failure: Option<Failure>| {
            let mut leases = shared.iter().filter_map(Blocks::simulated);
            assert!(
                !leases.any(Lease::is_overwritten),
                "a buffer changed before its write completed"
            );
            let mut state = handle.inode.lock();
            let content = &mut state.content;
            let count = match failure {
                None => all,
                Some(Failure::Short) => world
                    .executor
                    .draw(|rng| SECTOR * rng.index((all / SECTOR).max(1))),
                Some(failure) => {
                    if failure == Failure::Io {
                        world.executor.draw(|rng| content.fail_write(key, rng));
                    } else {
                        content.finish_write(key, 0);
                    }
                    return Err(failure.into());
                }
            };
            let stamp = content.finish_write(key, count).ok_or(Failure::Io)?;
            if synced == Synced::Yes {
                content.sync_range(stamp, position, ByteCount::from(count).0);
            }
            Ok(count)
        };
        submitted.complete(work).await
    }

    pub(crate) async fn read_at(&self, position: u64, len: usize) -> io::Result<ReadBuffer> {
        let mut progress = ReadProgress::new(position, len);
        let mut bytes = Bytes::new();
        loop {
            let done = progress.done();
            let next = position + ByteCount::from(done).0;
            let more = self.read_some(next, len - done).await?;
            let size = || Ok(self.handle.inode.lock().content.size());
            let is_complete = progress.advance(more.len(), size)?.is_some();
            bytes = if done == 0 {
                more
            } else {
                [&bytes[..done], &more[..]].concat().into()
            };
            if is_complete {
                return Ok(ReadBuffer(bytes));
            }
        }
    }

    async fn read_some(&self, position: u64, mut len: usize) -> io::Result<Bytes> {
        let submitted = self.submit(Operation::Read)?;
        let permille = submitted.disk.file_system.get().short_reads_permille;
        let executor = &submitted.world.executor;
        if permille > 0 && len > SECTOR && executor.draw(|rng| rng.chance(permille)) {
            len = SECTOR * (1 + executor.draw(|rng| rng.index(len / SECTOR)));
        }
        read(submitted, &self.handle, position, len).await
    }

    pub(crate) async fn read_cold(&self, position: u64, len: usize) -> io::Result<Bytes> {
        Ok(self.read_at(position, len).await?.0)
    }

    pub(crate) fn trusted(&self) -> &Trusted {
        &self.handle.trusted
    }

    pub(crate) async fn sync_data(&self) -> io::Result<()> {
        let mut submitted = self.submit(Operation::Sync)?;
        submitted.throttle(0);
        submitted.model(DiskIo::Sync);
        let handle = Arc::clone(&self.handle);
        // Writes that complete after this point are not covered by the sync.
        let stamp = handle.inode.lock().content.stamp();
        let work = move |_: &World, _: &Disk, failure: Option<Failure>| {
            let mut state = handle.inode.lock();
            if failure.is_some() {
                state.content.fail_sync(stamp);
                return Err(Failure::Io.into());
            }
            state.content.sync_to(stamp);
            Ok(())
        };
        submitted.complete(work).await
    }

    pub(crate) async fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        self.check_writable()?;
        let handle = Arc::clone(&self.handle);
        self.resize(move |disk| {
            if disk.file_system.get().lacks_fallocate {
                return Err(io::Error::from_raw_os_error(libc::EOPNOTSUPP));
            }
            let reserved = handle.inode.reserve(position, len);
            if reserved > 0 {
                handle.inode.lock().content.extend(position + reserved);
            }
            if reserved < len {
                return Err(disk.full().into());
            }
            Ok(())
        })
        .await
    }

    #[expect(
        clippy::unnecessary_wraps,
        reason = "matches the signature of the uring backend"
    )]
    pub(crate) fn is_sparse(&self) -> io::Result<bool> {
        Ok(self.handle.inode.is_sparse())
    }

    pub(crate) fn duplicate(&self) -> Self {
        Self {
            handle: Arc::clone(&self.handle),
            ..*self
        }
    }

    pub(crate) async fn set_len(&self, len: u64) -> io::Result<()> {
        self.check_writable()?;
        self.handle.read_ahead_end.store(0, Ordering::Relaxed);
        let handle = Arc::clone(&self.handle);
        self.resize(move |_| {
            if !handle.inode.lock().content.can_set_len(len) {
                return Err(Failure::Io.into());
            }
            handle.inode.lock().content.set_len(len);
            handle.inode.release_beyond(len);
            Ok(())
        })
        .await
    }

    async fn resize(&self, work: impl FnOnce(&Disk) -> io::Result<()> + 'static) -> io::Result<()> {
        let submitted = self.submit(Operation::Resize)?;
        let run = move |_: &World, disk: &Disk, failure: Option<Failure>| match failure {
            Some(failure) => Err(failure.into()),
            None => work(disk),
        };
        submitted.complete(run).await
    }

    #[expect(
        clippy::unused_async,
        reason = "matches the signature of the uring backend"
    )]
    pub(crate) async fn size(&self) -> io::Result<u64> {
        Ok(self.handle.inode.lock().content.size())
    }

    #[expect(
        clippy::unnecessary_wraps,
        reason = "matches the signature of the uring backend"
    )]
    pub(crate) fn linked_size(&self) -> io::Result<Option<u64>> {
        let state = self.handle.inode.lock();
        Ok(state.linked.then(|| state.content.size()))
    }

    #[expect(
        clippy::unused_async,
        reason = "matches the signature of the uring backend"
    )]
    pub(crate) async fn cache(&self, _range: Range<u64>) -> io::Result<bool> {
        Ok(self.reader().cache())
    }

    pub(crate) fn read_ahead(&self, range: Range<u64>) {
        if range.start < self.handle.read_ahead_end.load(Ordering::Relaxed) {
            self.reader().cache();
        }
    }

    pub(crate) fn has_readers(&self) -> bool {
        Arc::strong_count(&self.handle) > 1
    }

    pub(crate) fn reader(&self) -> FileReader {
        FileReader {
            handle: Arc::clone(&self.handle),
        }
    }

    #[expect(
        clippy::unused_async,
        reason = "matches the signature of the uring backend"
    )]
    pub(crate) async fn close(self) -> io::Result<()> {
        Ok(())
    }

    fn submit(&self, operation: Operation) -> io::Result<Submitted> {
        let submitted = Submitted::new(operation, &self.handle.path);
        if submitted.generation == self.generation {
            Ok(submitted)
        } else {
            Err(Failure::Io.into())
        }
    }

    fn check_writable(&self) -> io::Result<()> {
        match self.mode {
            OpenMode::ReadOnly => Err(io::ErrorKind::PermissionDenied.into()),
            OpenMode::Existing | OpenMode::Create | OpenMode::CreateNew => Ok(()),
        }
    }
}

/// A read handle that can be sent to other shards.
#[derive(Clone, Debug)]
pub(crate) struct FileReader {
    handle: Arc<Handle>,
}

impl FileReader {
    /// The page cache has a whole file or none of it. It loses the file when that matters most: as
    /// soon as the disk would return anything else.
    pub(crate) fn is_cached(&self, _position: u64, _length: u64) -> bool {
        let state = self.handle.inode.lock();
        state.content.stamp() == self.handle.cached_at.load(Ordering::Relaxed)
            && state.content.defects.first().is_none()
    }

    /// Every third fill fails, as if its pages were evicted at once.
    fn cache(&self) -> bool {
        let handle = &self.handle;
        if !self.is_cached(0, 0) && handle.misses.fetch_add(1, Ordering::Relaxed) % 3 != 2 {
            handle.trusted.withdraw(0..u64::MAX);
            let stamp = handle.inode.lock().content.stamp();
            handle.cached_at.store(stamp, Ordering::Relaxed);
        }
        self.is_cached(0, 0)
    }

    pub(crate) fn trusted(&self) -> &Trusted {
        &self.handle.trusted
    }

    pub(crate) fn allow_read_ahead(&self, end: u64) {
        self.handle.read_ahead_end.fetch_max(end, Ordering::Relaxed);
    }

    pub(crate) async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let submitted = Submitted::new(Operation::Read, &self.handle.path);
        read(submitted, &self.handle, position, len).await
    }
}

async fn read(
    mut submitted: Submitted,
    handle: &Arc<Handle>,
    position: u64,
    len: usize,
) -> io::Result<Bytes> {
    let handle = Arc::clone(handle);
    let available = handle.inode.lock().content.size().saturating_sub(position);
    submitted.model(DiskIo::Read(ByteCount::from(len).0.min(available)));
    let reads = &submitted.disk.reads;
    let pending = reads.begin((handle.path.clone(), crate::now()));
    let work = move |_: &World, _: &Disk, failure: Option<Failure>| {
        drop(pending);
        let state = handle.inode.lock();
        let bytes = state.content.read(position, len);
        let range = position..position + ByteCount::of(&bytes).0;
        if failure.is_some() || !state.content.defects.is_readable(range) {
            return Err(Failure::Io.into());
        }
        Ok(Bytes::from(bytes))
    };
    submitted.complete(work).await
}
