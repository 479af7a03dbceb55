//! The result of `floor`, its cache, and a run's distance from it.

use std::env;
use std::fmt;
use std::fs;
use std::io;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::measure::{self, Requests};
use crate::args;
use crate::clock;
use crate::error::Error;
use crate::latency::{Micros, Percentiles};
use crate::procfs;
use crate::threads;
use crate::units::{self, gib};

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
    /// The CPU time to serve the default loads of `produce` and `unbatched`. The files of older
    /// versions lack them.
    #[serde(default)]
    produce_s_per_gib: f64,
    #[serde(default)]
    unbatched_us_per_request: f64,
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
    let (tcp_send_s_per_gib, tcp_receive_s_per_gib) = measure::stream()?;
    let disk = measure::disk(&options.data)?;
    let batch = measure::request(&options.data, Requests::BATCHES)?;
    let single = measure::request(&options.data, Requests::SINGLES)?;
    let floor = Floor {
        at_ms: clock::wall().0,
        machine: Machine::here(),
        round_trip: measure::round_trip()?,
        tcp_send_s_per_gib,
        tcp_receive_s_per_gib,
        sendfile_s_per_gib: measure::send_file(&options.data)?,
        crc32c_s_per_gib: measure::checksum(),
        direct_write_s_per_gib: disk.write_cpu_s_per_gib,
        direct_write_mib_per_second: disk.write_mib_per_second,
        synced_write: disk.synced_write,
        produce_s_per_gib: batch.as_secs_f64() / gib(units::count(Requests::BATCHES.size)),
        unbatched_us_per_request: single.as_secs_f64() * 1e6,
    };
    let line = serde_json::to_string(&floor)?;
    if options.json.as_deref() == Some(Path::new("-")) {
        crate::report::print(&line, false)?;
    } else {
        crate::report::print(&floor, false)?;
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
            ("64 KiB requests", self.produce_s_per_gib),
        ] {
            let speed = per_second(seconds);
            writeln!(
                f,
                "{name:21} {seconds:.3} CPU-s/GiB ({speed:.1} GiB per CPU-second)"
            )?;
        }
        let unbatched_us = self.unbatched_us_per_request;
        writeln!(f, "unbatched requests    {unbatched_us:.1} CPU-us each")?;
        writeln!(
            f,
            "direct writes, 1 MiB  {:.3} CPU-s/GiB, {:.0} MiB/s",
            self.direct_write_s_per_gib, self.direct_write_mib_per_second
        )?;
        write!(f, "write 4 KiB and sync  {}", self.synced_write)
    }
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
            produce_s_per_gib: 0.5,
            unbatched_us_per_request: 8.0,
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
