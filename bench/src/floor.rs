//! `floor` measures what this machine can do without a broker. Other results are reported as
//! multiples of these lower bounds.
//!
//! Each measurement does only the work that no broker can avoid. The last result is cached for
//! later runs.

use std::env;
use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use crate::args;
use crate::clock;
use crate::error::Error;
use crate::latency::{Latencies, Micros, Percentiles};
use crate::procfs;
use crate::threads;
use crate::units::{self, gib};
use crate::usage;

/// Older results are ignored, because hosts, disks and neighboring loads change.
const AGE_MAX: Duration = Duration::from_hours(24);

/// The measured limits of this machine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Floor {
    /// The time of the measurement, in milliseconds since the Unix epoch.
    at_ms: i64,
    machine: Machine,
    /// The latency of a one-byte round trip over loopback.
    round_trip: Percentiles,
    /// The CPU time to send over loopback.
    tcp_send_s_per_gib: f64,
    tcp_receive_s_per_gib: f64,
    sendfile_s_per_gib: f64,
    crc32c_s_per_gib: f64,
    direct_write_s_per_gib: f64,
    direct_write_mib_per_second: f64,
    /// The latency of a 4 KiB direct write over existing blocks, followed by a sync.
    synced_write: Percentiles,
}

/// The identity of the machine that a measurement applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Machine {
    kernel: String,
    processor: String,
    cores: usize,
    /// Changes on every boot.
    boot_id: String,
}

/// A result expressed as multiples of the floor.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Distance {
    /// The time of the floor measurement, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// The minimum acknowledgement latency, which is one round trip.
    pub(crate) latency_us: f64,
    /// One round trip plus a synced write.
    pub(crate) synced_latency_us: f64,
    /// The median latency divided by the minimum latency.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) latency_times: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) synced_latency_times: Option<f64>,
    /// The minimum CPU time to receive, checksum and write one GiB.
    pub(crate) cpu_s_per_gib: f64,
    /// The broker's CPU time divided by that minimum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cpu_times: Option<f64>,
}

pub(crate) fn run(options: &args::Floor) -> Result<(), Error> {
    let (tcp_send_s_per_gib, tcp_receive_s_per_gib) = measure_stream()?;
    let disk = measure_disk(&options.data)?;
    let floor = Floor {
        at_ms: clock::wall().0,
        machine: Machine::here(),
        round_trip: measure_round_trip()?,
        tcp_send_s_per_gib,
        tcp_receive_s_per_gib,
        sendfile_s_per_gib: measure_send_file(&options.data)?,
        crc32c_s_per_gib: measure_checksum(),
        direct_write_s_per_gib: disk.write_cpu_s_per_gib,
        direct_write_mib_per_second: disk.write_mib_per_second,
        synced_write: disk.synced_write,
    };
    let line = serde_json::to_string(&floor)?;
    if options.json.as_deref() == Some(Path::new("-")) {
        println!("{line}");
    } else {
        println!("{floor}");
    }
    let cached = cache_path();
    let given = options.json.clone().filter(|path| path != Path::new("-"));
    for path in cached.into_iter().chain(given) {
        write(&path, &line).map_err(Error::file("write", &path))?;
    }
    Ok(())
}

fn write(path: &Path, line: &str) -> io::Result<()> {
    if let Some(directory) = path.parent()
        && !directory.as_os_str().is_empty()
    {
        fs::create_dir_all(directory)?;
    }
    fs::write(path, format!("{line}\n"))
}

/// Returns the path of the cached result, or `None` if there is no cache directory.
fn cache_path() -> Option<PathBuf> {
    let directory = |name| {
        env::var_os(name)
            .filter(|it| !it.is_empty())
            .map(PathBuf::from)
    };
    let cache = directory("XDG_CACHE_HOME").or_else(|| Some(directory("HOME")?.join(".cache")))?;
    Some(cache.join("riverrun-bench/floor.json"))
}

impl Machine {
    fn here() -> Self {
        let text = |path| fs::read_to_string(path).unwrap_or_default();
        let cpuinfo = text("/proc/cpuinfo");
        Self {
            kernel: text("/proc/sys/kernel/osrelease").trim().to_owned(),
            processor: procfs::processor(&cpuinfo).unwrap_or_default().to_owned(),
            cores: threads::cores(),
            boot_id: text("/proc/sys/kernel/random/boot_id").trim().to_owned(),
        }
    }
}

impl Floor {
    /// Loads the given file, or else the cached result if that is still valid.
    ///
    /// Fails if the given file is from another machine or boot, or is more than a day old.
    pub(crate) fn find(given: Option<&Path>) -> Result<Option<Self>, Error> {
        let Some(path) = given else {
            let cached = cache_path().and_then(|path| fs::read_to_string(path).ok());
            let cached = cached.and_then(|text| serde_json::from_str::<Self>(&text).ok());
            return Ok(cached.filter(|it| it.is_valid(&Machine::here(), clock::wall().0)));
        };
        let text = fs::read_to_string(path).map_err(Error::file("read", path))?;
        let floor: Self = serde_json::from_str(&text)?;
        if floor.is_valid(&Machine::here(), clock::wall().0) {
            Ok(Some(floor))
        } else {
            Err(Error::StaleFloor {
                file: path.display().to_string(),
            })
        }
    }

    fn is_valid(&self, here: &Machine, now_ms: i64) -> bool {
        let age = u64::try_from(now_ms - self.at_ms).map(Duration::from_millis);
        self.machine == *here && age.is_ok_and(|age| age <= AGE_MAX)
    }

    /// Compares a median latency and the brokers' CPU time per GiB with the floor.
    pub(crate) fn distance(&self, p50_us: Option<f64>, cpu_s_per_gib: Option<f64>) -> Distance {
        let latency_us = self.round_trip.p50_us;
        let synced_latency_us = latency_us + self.synced_write.p50_us;
        let cpu_floor =
            self.tcp_receive_s_per_gib + self.crc32c_s_per_gib + self.direct_write_s_per_gib;
        Distance {
            at_ms: self.at_ms,
            latency_us,
            synced_latency_us,
            latency_times: p50_us.map(|it| it / latency_us),
            synced_latency_times: p50_us.map(|it| it / synced_latency_us),
            cpu_s_per_gib: cpu_floor,
            cpu_times: cpu_s_per_gib.map(|it| it / cpu_floor),
        }
    }
}

/// Returns whether all of the comma-separated addresses resolve to loopback.
pub(crate) fn is_local(addresses: &str) -> bool {
    let mut addresses = addresses.split(',').map(str::trim);
    addresses.all(|address| {
        let found = address.to_socket_addrs();
        found.is_ok_and(|mut found| found.all(|it| it.ip().is_loopback()))
    })
}

impl fmt::Display for Distance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        if let Some((times, synced)) = self.latency_times.zip(self.synced_latency_times) {
            parts.push(format!(
                "latency p50 {times:.1} x a round trip ({}), {synced:.1} x one with a synced write ({})",
                Micros(self.latency_us),
                Micros(self.synced_latency_us)
            ));
        }
        if let Some(times) = self.cpu_times {
            parts.push(format!(
                "broker CPU {times:.1} x receiving, checking and writing ({:.2} s/GiB)",
                self.cpu_s_per_gib
            ));
        }
        f.write_str(&parts.join("; "))
    }
}

impl fmt::Display for Floor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "loopback round trip   {}", self.round_trip)?;
        for (name, seconds) in [
            ("TCP send", self.tcp_send_s_per_gib),
            ("TCP receive", self.tcp_receive_s_per_gib),
            ("sendfile", self.sendfile_s_per_gib),
            ("CRC-32C", self.crc32c_s_per_gib),
        ] {
            let speed = per_second(seconds);
            writeln!(
                f,
                "{name:21} {seconds:.3} CPU-s/GiB ({speed:.1} GiB per CPU-second)"
            )?;
        }
        writeln!(
            f,
            "direct writes, 1 MiB  {:.3} CPU-s/GiB, {:.0} MiB/s",
            self.direct_write_s_per_gib, self.direct_write_mib_per_second
        )?;
        write!(f, "write 4 KiB and sync  {}", self.synced_write)
    }
}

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
fn measure_round_trip() -> Result<Percentiles, Error> {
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
fn measure_stream() -> Result<(f64, f64), Error> {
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
fn measure_send_file(directory: &Path) -> Result<f64, Error> {
    let scratch = Scratch::create(directory, 0)?;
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
fn measure_checksum() -> f64 {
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
struct Disk {
    write_mib_per_second: f64,
    write_cpu_s_per_gib: f64,
    /// The latency of overwriting 4 KiB and syncing.
    synced_write: Percentiles,
}

/// Measures writes that bypass the page cache.
fn measure_disk(directory: &Path) -> Result<Disk, Error> {
    let direct = i32::try_from(OFlags::DIRECT.bits()).unwrap_or_default();
    let scratch = Scratch::create(directory, direct)?;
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

/// A temporary file that is deleted on drop.
struct Scratch {
    path: PathBuf,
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

/// Converts seconds per GiB to GiB per second.
fn per_second(seconds_per_gib: f64) -> f64 {
    1.0 / seconds_per_gib
}

#[cfg(test)]
mod tests {
    use super::*;

    fn floor() -> Floor {
        let percentiles = |p50_us| Percentiles {
            count: 1,
            p50_us,
            p99_us: p50_us,
            p999_us: p50_us,
            max_us: p50_us,
        };
        Floor {
            at_ms: 1_000_000,
            machine: Machine::here(),
            round_trip: percentiles(10.0),
            tcp_send_s_per_gib: 0.1,
            tcp_receive_s_per_gib: 0.1,
            sendfile_s_per_gib: 0.1,
            crc32c_s_per_gib: 0.05,
            direct_write_s_per_gib: 0.05,
            direct_write_mib_per_second: 1000.0,
            synced_write: percentiles(90.0),
        }
    }

    #[test]
    fn a_stale_or_foreign_floor_is_invalid() {
        let (floor, day_ms) = (floor(), 24 * 3600 * 1000);
        let here = Machine::here();
        assert!(floor.is_valid(&here, floor.at_ms + day_ms));
        assert!(!floor.is_valid(&here, floor.at_ms + day_ms + 1));
        assert!(!floor.is_valid(&here, floor.at_ms - 1), "from the future");
        let restarted = Machine {
            boot_id: "another".to_owned(),
            ..here
        };
        assert!(!floor.is_valid(&restarted, floor.at_ms));
        let text = serde_json::to_string(&floor).unwrap();
        assert_eq!(serde_json::from_str::<Floor>(&text).unwrap(), floor);
    }

    #[test]
    fn a_result_is_reported_in_multiples_of_the_floor() {
        let distance = floor().distance(Some(500.0), Some(1.0));
        let near = |got: Option<f64>, want: f64| (got.unwrap() - want).abs() < 1e-9;
        assert!(near(distance.latency_times, 50.0) && near(distance.synced_latency_times, 5.0));
        assert!(near(distance.cpu_times, 5.0));
    }

    #[test]
    fn only_loopback_addresses_are_local() {
        assert!(is_local("127.0.0.1:9092, [::1]:9092"));
        assert!(!is_local("127.0.0.1:9092,192.0.2.1:9092"));
    }
}
