//! The modelled disks. docs/capacity-model.md gives the source of each figure.

use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use runtime::Synced;
use runtime::sim::{Caller, DiskIo, PausingHost, Throttle};
use types::Monotonic;

use crate::rng::Rng;

pub(super) const MIB: u64 = 1 << 20;

/// Latencies are spread evenly by this much around their mean. Constant ones would keep the shards
/// in step.
const JITTER_PERCENT: u64 = 20;

/// The time of an operation that does not reach the device.
const MEMORY_TIME: Duration = Duration::from_micros(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Args)]
pub(super) struct DiskOptions {
    /// The kind of disk, whose figures the following options replace
    #[arg(long = "disk", value_enum, default_value = "nvme")]
    kind: Kind,
    /// The operations per second
    #[arg(long = "disk-iops", value_name = "N", value_parser = value_parser!(u32).range(1..))]
    iops: Option<u32>,
    /// The bandwidth in MiB/s
    #[arg(long = "disk-mib", value_name = "N", value_parser = value_parser!(u32).range(1..))]
    mib: Option<u32>,
    /// The mean latency of an operation below the limits, in microseconds
    #[arg(long = "disk-us", value_name = "N", value_parser = value_parser!(u32).range(1..))]
    latency_us: Option<u32>,
    /// The time for which unused operations and bandwidth are kept [default: one latency]
    #[arg(long = "disk-burst-ms", value_name = "N")]
    burst_ms: Option<u32>,
    /// The syncs per second above which the host pauses the machine
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    host_syncs: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// A local SSD with power-loss protection: 285,000 IOPS, 3.5 GB/s, 21 µs
    Nvme,
    /// A cloud volume: 3,000 IOPS, 125 MiB/s, 1 ms
    Gp3,
    /// A cloud volume on hard disks: 500 IOPS, 60 MB/s, 8 ms
    Slow,
    /// A disk with 150 µs, whose host pauses the machine above 1,600 syncs per second
    Pausing,
    /// A disk with 150 µs and a write cache, which Linux caps at 3,000 IOPS and 125 MiB/s
    Cgroup,
}

#[derive(Clone, Copy)]
struct Specification {
    iops: u64,
    bytes_per_second: u64,
    /// A larger request counts as several operations.
    operation_size: u64,
    write_us: u64,
    read_us: u64,
    /// Whether a synced write needs a cache flush, which is another operation.
    has_write_cache: bool,
    host_syncs: Option<u32>,
}

const NVME: Specification = Specification {
    iops: 285_000,
    bytes_per_second: 3_500_000_000,
    operation_size: 128 << 10,
    write_us: 21,
    read_us: 120,
    has_write_cache: false,
    host_syncs: None,
};

const GP3: Specification = Specification {
    iops: 3_000,
    bytes_per_second: 125 * MIB,
    operation_size: 256 << 10,
    write_us: 1_000,
    read_us: 1_000,
    ..NVME
};

impl DiskOptions {
    fn specification(&self) -> Specification {
        let usual = match self.kind {
            Kind::Nvme => NVME,
            Kind::Gp3 => GP3,
            Kind::Slow => Specification {
                iops: 500,
                bytes_per_second: 60_000_000,
                write_us: 8_000,
                read_us: 16_000,
                ..GP3
            },
            Kind::Pausing => Specification {
                write_us: 150,
                host_syncs: Some(1_600),
                ..NVME
            },
            Kind::Cgroup => Specification {
                operation_size: MIB,
                write_us: 150,
                read_us: 150,
                has_write_cache: true,
                ..GP3
            },
        };
        Specification {
            iops: self.iops.map_or(usual.iops, u64::from),
            bytes_per_second: (self.mib).map_or(usual.bytes_per_second, |it| u64::from(it) * MIB),
            write_us: self.latency_us.map_or(usual.write_us, u64::from),
            read_us: self.latency_us.map_or(usual.read_us, u64::from),
            host_syncs: self.host_syncs.or(usual.host_syncs),
            ..usual
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskCounts {
    pub(super) operations: u64,
    pub(super) syncs: u64,
    pub(super) written: u64,
    pub(super) read: u64,
    /// The most bytes that were in flight on the whole disk when a write began.
    pub(super) burst: u64,
}

/// The disk of one node. Reads and writes share its limits.
pub(super) struct Disk {
    specification: Specification,
    operations: Throttle,
    bytes: Throttle,
    host: PausingHost,
    /// The ends and sizes of the writes in flight.
    writes: Vec<(Monotonic, u64)>,
    rng: Rng,
}

impl Disk {
    pub(super) fn new(options: &DiskOptions, rng: Rng) -> Self {
        let specification = options.specification();
        let burst_us = (options.burst_ms).map_or(specification.write_us, |it| u64::from(it) * 1000);
        let throttle = |rate: u64| match (options.burst_ms, options.kind) {
            (None, Kind::Cgroup) => Throttle::slices(rate),
            // A bucket that holds less than one operation would delay even an idle disk.
            _ => Throttle::bucket(rate, Duration::from_micros(burst_us.max(1_000_000 / rate))),
        };
        Self {
            specification,
            operations: throttle(specification.iops),
            bytes: throttle(specification.bytes_per_second),
            host: PausingHost::default(),
            writes: Vec::new(),
            rng,
        }
    }

    /// Adds an operation to `counts`, and returns the time until it completes.
    pub(super) fn submit(
        &mut self,
        caller: Caller,
        io: DiskIo,
        counts: &mut DiskCounts,
    ) -> Duration {
        let size = match io {
            // Only spools are written to the page cache, and they are not synced.
            DiskIo::Metadata | DiskIo::Write(_, Synced::Cached) => return MEMORY_TIME,
            DiskIo::Read(size) | DiskIo::Write(size, _) => size,
            DiskIo::Sync => 0,
        };
        let is_sync = matches!(io, DiskIo::Sync | DiskIo::Write(_, Synced::Yes));
        let flushes = u64::from(is_sync && self.specification.has_write_cache);
        // Even a sync without data or a flush commits the file system's journal.
        let operations = (size.div_ceil(self.specification.operation_size) + flushes).max(1);
        counts.operations += operations;
        counts.syncs += u64::from(is_sync);
        let mean_us = if matches!(io, DiskIo::Read(_)) {
            counts.read += size;
            self.specification.read_us
        } else {
            counts.written += size;
            self.specification.write_us
        };
        if is_sync && let Some(rate) = self.specification.host_syncs {
            self.host.sync(caller.now, rate, || self.rng.next_u64());
        }
        let wait = self.operations.admit(caller.now, operations);
        let wait = wait.max(self.bytes.admit(caller.now, size));
        let percent = self.rng.between(100 - JITTER_PERCENT, 100 + JITTER_PERCENT);
        let time = wait + Duration::from_micros(mean_us * percent) / 100;
        if matches!(io, DiskIo::Write(..)) {
            self.writes.retain(|it| it.0 > caller.now);
            self.writes.push((caller.now.after(time), size));
            counts.burst = (counts.burst).max(self.writes.iter().map(|it| it.1).sum());
        }
        time
    }

    pub(super) fn pause_time(&self, now: Monotonic) -> Duration {
        self.host.pause_time(now)
    }
}
