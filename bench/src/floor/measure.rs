//! The measurements: each does what a broker cannot avoid, and nothing else.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use rustix::fs::OFlags;

use crate::clock;
use crate::error::Error;
use crate::latency::{Latencies, Percentiles};
use crate::threads;
use crate::units::{gib, real};

/// The number of round trips to measure.
const ROUND_TRIPS: u32 = 20_000;

/// The number of bytes to send over loopback, and to checksum.
const STREAM_SIZE: u64 = 2 << 30;

/// Bytes per system call.
const CHUNK_SIZE: usize = 1 << 20;

/// The size of the scratch file.
const FILE_SIZE: u64 = 256 << 20;

/// The number of synced writes to measure.
const SYNCS: u64 = 1000;
const SYNC_SIZE: usize = 4096;

/// Direct I/O needs buffers, offsets and lengths with this alignment.
const ALIGNMENT: usize = 4096;

/// Measures one-byte round trips over loopback.
pub(super) fn round_trip() -> Result<Percentiles, Error> {
    let (mut ours, mut theirs) = pair()?;
    let mut latencies = Latencies::new();
    let echo = |theirs: &mut TcpStream| -> Result<(), Error> {
        let mut byte = [0];
        for _ in 0..ROUND_TRIPS {
            theirs.read_exact(&mut byte)?;
            theirs.write_all(&byte)?;
        }
        Ok(())
    };
    threads::run([&mut theirs], echo, || {
        let mut byte = [0];
        for _ in 0..ROUND_TRIPS {
            let sent = clock::now();
            ours.write_all(&byte)?;
            ours.read_exact(&mut byte)?;
            latencies.record(clock::now().since(sent));
        }
        Ok(())
    })?;
    Ok(latencies.percentiles())
}

/// Returns the CPU time to send and to receive over loopback, in seconds per GiB.
pub(super) fn stream() -> Result<(f64, f64), Error> {
    let (mut ours, theirs) = pair()?;
    let (received, sent) = threads::run([theirs], receive, || {
        let chunk = vec![7; CHUNK_SIZE];
        let before = processor_time()?;
        for _ in 0..STREAM_SIZE / real_size(CHUNK_SIZE) {
            ours.write_all(&chunk)?;
        }
        let used = processor_time()?.saturating_sub(before);
        drop(ours);
        Ok(used.as_secs_f64() / gib(STREAM_SIZE))
    })?;
    Ok((sent, received.first().copied().unwrap_or_default()))
}

fn receive(mut theirs: TcpStream) -> Result<f64, Error> {
    let mut chunk = vec![0; CHUNK_SIZE];
    let before = processor_time()?;
    let mut size = 0;
    loop {
        let count = theirs.read(&mut chunk)?;
        if count == 0 {
            break;
        }
        size += real_size(count);
    }
    let used = processor_time()?.saturating_sub(before);
    Ok(used.as_secs_f64() / gib(size))
}

/// Returns the CPU time to send a cached file over loopback, in seconds per GiB.
pub(super) fn send_file(directory: &Path) -> Result<f64, Error> {
    let scratch = Scratch::create(directory, 0)?;
    let chunk = vec![7; CHUNK_SIZE];
    for _ in 0..FILE_SIZE / real_size(CHUNK_SIZE) {
        (&scratch.file)
            .write_all(&chunk)
            .map_err(|it| scratch.failed(it))?;
    }
    let (ours, theirs) = pair()?;
    let (_, used) = threads::run([theirs], receive, || {
        let before = processor_time()?;
        for _ in 0..STREAM_SIZE / FILE_SIZE {
            let mut offset = 0;
            while offset < FILE_SIZE {
                let sent =
                    rustix::fs::sendfile(&ours, &scratch.file, Some(&mut offset), CHUNK_SIZE);
                sent.map_err(io::Error::from)?;
            }
        }
        let used = processor_time()?.saturating_sub(before);
        drop(ours);
        Ok(used)
    })?;
    Ok(used.as_secs_f64() / gib(STREAM_SIZE))
}

/// Returns the time to compute CRC-32C, in seconds per GiB.
pub(super) fn checksum() -> f64 {
    let chunk = vec![7; 64 << 10];
    let started = clock::now();
    let mut sum = 0;
    for _ in 0..STREAM_SIZE / real_size(chunk.len()) {
        sum = crc32c::crc32c_append(sum, &chunk);
    }
    std::hint::black_box(sum);
    clock::now().since(started).as_secs_f64() / gib(STREAM_SIZE)
}

/// The results of the disk measurements.
pub(super) struct Disk {
    pub(super) write_mib_per_second: f64,
    pub(super) write_cpu_s_per_gib: f64,
    /// The latency of overwriting 4 KiB and syncing.
    pub(super) synced_write: Percentiles,
}

/// Measures writes that bypass the page cache.
pub(super) fn disk(directory: &Path) -> Result<Disk, Error> {
    let direct = i32::try_from(OFlags::DIRECT.bits()).unwrap_or_default();
    let scratch = Scratch::create(directory, direct)?;
    let failed = |error| scratch.failed(error);
    let memory = vec![7; CHUNK_SIZE + ALIGNMENT];
    let start = memory.as_ptr().align_offset(ALIGNMENT);
    let chunk = memory
        .get(start..start + CHUNK_SIZE)
        .expect("room to align in");
    let write_all = || -> Result<(), Error> {
        for at in (0..FILE_SIZE).step_by(CHUNK_SIZE) {
            scratch.file.write_all_at(chunk, at).map_err(failed)?;
        }
        scratch.file.sync_data().map_err(failed)
    };
    // The first pass allocates the blocks and is not measured.
    write_all()?;
    let (started, before) = (clock::now(), processor_time()?);
    write_all()?;
    let used = processor_time()?.saturating_sub(before);
    let took = clock::now().since(started);
    let mut latencies = Latencies::new();
    for index in 0..SYNCS {
        let started = clock::now();
        let at = index * real_size(SYNC_SIZE);
        let written = scratch.file.write_all_at(&chunk[..SYNC_SIZE], at);
        written.map_err(failed)?;
        scratch.file.sync_data().map_err(failed)?;
        latencies.record(clock::now().since(started));
    }
    Ok(Disk {
        write_mib_per_second: gib(FILE_SIZE) * 1024.0 / took.as_secs_f64(),
        write_cpu_s_per_gib: used.as_secs_f64() / gib(FILE_SIZE),
        synced_write: latencies.percentiles(),
    })
}

/// A temporary file that is deleted on drop.
struct Scratch {
    path: std::path::PathBuf,
    file: File,
}

impl Scratch {
    fn create(directory: &Path, flags: i32) -> Result<Self, Error> {
        let path = directory.join(format!("riverrun-bench-floor-{}", std::process::id()));
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .custom_flags(flags)
            .open(&path);
        let file = file.map_err(|source| Error::System {
            doing: format!("cannot write {}", path.display()),
            source,
        })?;
        Ok(Self { path, file })
    }

    fn failed(&self, source: io::Error) -> Error {
        Error::System {
            doing: format!("cannot write {}", self.path.display()),
            source,
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // A leftover file is harmless, and its name shows where it came from.
        drop(fs::remove_file(&self.path));
    }
}

fn pair() -> Result<(TcpStream, TcpStream), Error> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let ours = TcpStream::connect(listener.local_addr()?)?;
    let (theirs, _) = listener.accept()?;
    ours.set_nodelay(true)?;
    theirs.set_nodelay(true)?;
    Ok((ours, theirs))
}

fn real_size(size: usize) -> u64 {
    crate::units::count(size)
}

/// Returns this thread's CPU time. It is the first field of `schedstat`, in nanoseconds (see the
/// kernel's Documentation/scheduler/sched-stats).
fn processor_time() -> Result<Duration, Error> {
    let path = "/proc/thread-self/schedstat";
    let error = |source| Error::Process {
        path: path.to_owned(),
        source,
    };
    let text = fs::read_to_string(path).map_err(|source| error(Some(source)))?;
    let nanos = text
        .split_whitespace()
        .next()
        .and_then(|it| it.parse().ok());
    nanos.map(Duration::from_nanos).ok_or_else(|| error(None))
}

/// Converts seconds per GiB to GiB per second.
pub(super) fn per_second(seconds_per_gib: f64) -> f64 {
    real(1) / seconds_per_gib
}
