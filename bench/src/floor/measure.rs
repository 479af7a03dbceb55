//! The measurements of `floor`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::OFlags;

use crate::clock;
use crate::error::Error;
use crate::latency::{Latencies, Percentiles};
use crate::threads;
use crate::units::{self, gib};
use crate::usage;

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

/// The size of a response to a Produce request for one partition.
const RESPONSE_SIZE: usize = 64;

/// Direct I/O needs buffers, offsets and lengths with this alignment.
const ALIGNMENT: usize = 4096;

/// Measures one-byte round trips over loopback.
pub(super) fn round_trip() -> Result<Percentiles, Error> {
    let (mut client, mut server) = socket_pair()?;
    let mut latencies = Latencies::new();
    let echo = |server: &mut TcpStream| -> Result<(), Error> {
        let mut byte = [0];
        for _ in 0..ROUND_TRIPS {
            server.read_exact(&mut byte)?;
            server.write_all(&byte)?;
        }
        Ok(())
    };
    threads::run([&mut server], echo, || {
        let mut byte = [0];
        for _ in 0..ROUND_TRIPS {
            let sent = clock::now();
            client.write_all(&byte)?;
            client.read_exact(&mut byte)?;
            latencies.record(clock::now().since(sent));
        }
        Ok(())
    })?;
    Ok(latencies.percentiles())
}

/// Returns the CPU time to send and to receive over loopback, in seconds per GiB.
pub(super) fn stream() -> Result<(f64, f64), Error> {
    let (mut client, server) = socket_pair()?;
    let (received, sent) = threads::run([server], receive, || {
        let chunk = vec![7; CHUNK_SIZE];
        let before = thread_cpu_time()?;
        for _ in 0..STREAM_SIZE / units::count(CHUNK_SIZE) {
            client.write_all(&chunk)?;
        }
        let used = thread_cpu_time()?.saturating_sub(before);
        drop(client);
        Ok(used.as_secs_f64() / gib(STREAM_SIZE))
    })?;
    Ok((sent, received.first().copied().unwrap_or_default()))
}

fn receive(mut server: TcpStream) -> Result<f64, Error> {
    let mut chunk = vec![0; CHUNK_SIZE];
    let before = thread_cpu_time()?;
    let mut size = 0;
    loop {
        let count = server.read(&mut chunk)?;
        if count == 0 {
            break;
        }
        size += units::count(count);
    }
    let used = thread_cpu_time()?.saturating_sub(before);
    Ok(used.as_secs_f64() / gib(size))
}

/// Returns the CPU time to send a cached file over loopback, in seconds per GiB.
pub(super) fn send_file(directory: &Path) -> Result<f64, Error> {
    let scratch = Scratch::create(directory, OFlags::empty())?;
    let chunk = vec![7; CHUNK_SIZE];
    for _ in 0..FILE_SIZE / units::count(CHUNK_SIZE) {
        (&scratch.file)
            .write_all(&chunk)
            .map_err(Error::file("write", &scratch.path))?;
    }
    let (client, server) = socket_pair()?;
    let (_, used) = threads::run([server], receive, || {
        let before = thread_cpu_time()?;
        for _ in 0..STREAM_SIZE / FILE_SIZE {
            let mut offset = 0;
            while offset < FILE_SIZE {
                let sent =
                    rustix::fs::sendfile(&client, &scratch.file, Some(&mut offset), CHUNK_SIZE);
                sent.map_err(io::Error::from)?;
            }
        }
        let used = thread_cpu_time()?.saturating_sub(before);
        drop(client);
        Ok(used)
    })?;
    Ok(used.as_secs_f64() / gib(STREAM_SIZE))
}

/// Returns the time to compute CRC-32C, in seconds per GiB.
pub(super) fn checksum() -> f64 {
    let chunk = vec![7; 64 << 10];
    let started = clock::now();
    let mut sum = 0;
    for _ in 0..STREAM_SIZE / units::count(chunk.len()) {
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
    let scratch = Scratch::create(directory, OFlags::DIRECT)?;
    let failed = Error::file("write", &scratch.path);
    let memory = vec![7; CHUNK_SIZE + ALIGNMENT];
    let start = memory.as_ptr().align_offset(ALIGNMENT);
    let chunk = memory
        .get(start..start + CHUNK_SIZE)
        .expect("the buffer has room for alignment");
    let write_all = || -> Result<(), Error> {
        for at in (0..FILE_SIZE).step_by(CHUNK_SIZE) {
            scratch.file.write_all_at(chunk, at).map_err(failed)?;
        }
        scratch.file.sync_data().map_err(failed)
    };
    // The first pass allocates the blocks and is not measured.
    write_all()?;
    let (started, before) = (clock::now(), thread_cpu_time()?);
    write_all()?;
    let used = thread_cpu_time()?.saturating_sub(before);
    let elapsed = clock::now().since(started);
    let mut latencies = Latencies::new();
    for index in 0..SYNCS {
        let started = clock::now();
        let at = index * units::count(SYNC_SIZE);
        let written = scratch.file.write_all_at(&chunk[..SYNC_SIZE], at);
        written.map_err(failed)?;
        scratch.file.sync_data().map_err(failed)?;
        latencies.record(clock::now().since(started));
    }
    Ok(Disk {
        write_mib_per_second: gib(FILE_SIZE) * 1024.0 / elapsed.as_secs_f64(),
        write_cpu_s_per_gib: used.as_secs_f64() / gib(FILE_SIZE),
        synced_write: latencies.percentiles(),
    })
}

/// A closed loop of Produce requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct Requests {
    connections: usize,
    in_flight: usize,
    /// The size of a request in bytes.
    pub(super) size: usize,
    /// The number of times that the client sends all of its requests in flight.
    rounds: usize,
}

impl Requests {
    /// The default load of `produce`.
    pub(super) const BATCHES: Self = Self {
        connections: 1,
        in_flight: 5,
        size: 64 << 10,
        rounds: 1600,
    };

    /// The default load of `unbatched`, in which a request has one record of 100 bytes.
    pub(super) const SINGLES: Self = Self {
        connections: 64,
        in_flight: 1,
        size: 230,
        rounds: 600,
    };
}

/// Returns the CPU time to receive a request, compute its checksum, sync it to disk and respond.
///
/// This is a broker's best case. All requests in flight share one wake-up and one synced write
/// over existing blocks, and are written from the buffer that received them. Nothing is parsed.
pub(super) fn request(directory: &Path, load: Requests) -> Result<Duration, Error> {
    let scratch = Scratch::create(directory, OFlags::DIRECT | OFlags::DSYNC)?;
    let pairs = (0..load.connections).map(|_| socket_pair());
    let (clients, servers): (Vec<_>, Vec<_>) = pairs.collect::<Result<_, _>>()?;
    let (used, ()) = threads::run(
        [servers],
        |servers| serve(&servers, &scratch, load),
        // The sockets move into the closure, so that a failure closes them and ends the server.
        move || {
            let mut responses = vec![0; load.in_flight * RESPONSE_SIZE];
            let request = vec![7; load.size];
            for _ in 0..load.rounds {
                for mut client in &clients {
                    (0..load.in_flight).try_for_each(|_| client.write_all(&request))?;
                }
                for mut client in clients.iter().rev() {
                    client.read_exact(&mut responses)?;
                }
            }
            Ok(())
        },
    )?;
    let count = load.rounds * load.connections * load.in_flight;
    Ok(used.iter().sum::<Duration>() / u32::try_from(count).expect("the load is small"))
}

/// Serves the whole load, and returns the CPU time that it took.
fn serve(servers: &[TcpStream], scratch: &Scratch, load: Requests) -> Result<Duration, Error> {
    let window = load.in_flight * load.size;
    let size = (load.connections * window).next_multiple_of(ALIGNMENT);
    let mut memory = vec![0; size + ALIGNMENT];
    let start = memory.as_ptr().align_offset(ALIGNMENT);
    let round = &mut memory[start..start + size];
    let responses = vec![0; load.in_flight * RESPONSE_SIZE];
    let write = |round: &[u8]| {
        let written = scratch.file.write_all_at(round, 0);
        written.map_err(Error::file("write", &scratch.path))
    };
    // The first write allocates the blocks and is not measured.
    write(round)?;
    let before = thread_cpu_time()?;
    for _ in 0..load.rounds {
        // Each side first waits for the connection that the other side writes to last.
        for (mut server, requests) in servers.iter().rev().zip(round.chunks_mut(window)) {
            server.read_exact(&mut requests[..window])?;
            std::hint::black_box(crc32c::crc32c(&requests[..window]));
        }
        write(round)?;
        for mut server in servers {
            server.write_all(&responses)?;
        }
    }
    Ok(thread_cpu_time()?.saturating_sub(before))
}

/// A temporary file that is deleted on drop.
struct Scratch {
    path: PathBuf,
    file: File,
}

impl Scratch {
    fn create(directory: &Path, flags: OFlags) -> Result<Self, Error> {
        let path = directory.join(format!("riverrun-bench-floor-{}", std::process::id()));
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .custom_flags(flags.bits().cast_signed())
            .open(&path);
        let file = file.map_err(Error::file("write", &path))?;
        Ok(Self { path, file })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // A leftover file is harmless, and its name shows where it came from.
        drop(fs::remove_file(&self.path));
    }
}

fn socket_pair() -> Result<(TcpStream, TcpStream), Error> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    Ok((client, server))
}

/// Returns this thread's CPU time. It is the first field of `schedstat`, in nanoseconds (see the
/// kernel's Documentation/scheduler/sched-stats).
fn thread_cpu_time() -> Result<Duration, Error> {
    let nanos = |text: &str| text.split_whitespace().next()?.parse().ok();
    usage::parsed("/proc/thread-self/schedstat", nanos).map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_loads_are_served_to_the_end() {
        // Direct I/O needs a disk, and the temporary directory may be in memory.
        let program = std::env::current_exe().unwrap();
        for load in [Requests::BATCHES, Requests::SINGLES] {
            request(program.parent().unwrap(), Requests { rounds: 3, ..load }).unwrap();
        }
    }
}
