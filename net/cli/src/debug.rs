//! `riverrun debug bundle`: collects diagnostic information into one archive.
//!
//! The archive contains no secrets. It has config values, but no records and none of the files that
//! the values refer to.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use broker::causes::with_causes;
use broker::http::ConsoleQuery;
use clap::Subcommand;
use client::blocking::{Cluster, wall_clock};
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::admin_port::AdminClient;
use crate::args::Bootstrap;
use crate::config::load;
use crate::connect::connect;
use crate::failure::{Failure, print_stderr};
use crate::output::print;
use crate::table::escape_control;
use crate::top::admin_addresses;
use crate::{console, port_owner};

/// Subcommands of `riverrun debug`.
#[derive(Debug, Subcommand)]
pub(crate) enum Debug {
    /// Collect configuration, metrics, logs, limits and checks into one archive
    Bundle(Bundle),
}

/// Arguments of `riverrun debug bundle`.
#[derive(Debug, clap::Args)]
pub(crate) struct Bundle {
    /// The file to write [default: riverrun-debug-TIME.tar.gz]
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// The configuration file of the node on this machine
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The unit whose log to include, if systemd runs the node
    #[arg(long, value_name = "NAME", default_value = "riverrun")]
    pub(crate) unit: String,
    #[command(flatten)]
    pub(crate) bootstrap: Bootstrap,
}

const ABOUT: &str = "\
This archive was created by `riverrun debug bundle`.

It contains topic names, group names, client addresses and paths, but no records, secrets or
passwords. Review it before sharing it. missing.txt lists what could not be collected, and why.

cluster.json, configs.json, topics.json, groups.json    cluster metadata and configuration
nodes/                                                  each node's health and two metrics samples
machine/                                                the machine on which the command ran
";

/// Writes the archive. Anything that cannot be collected is listed in `missing.txt`.
pub(crate) fn run(command: &Bundle) -> Result<(), Failure> {
    let path = command.out.clone();
    let path = path.unwrap_or_else(|| {
        PathBuf::from(format!("riverrun-debug-{}.tar.gz", wall_clock().0 / 1000))
    });
    let archive = Archive::create(&path);
    let mut archive = archive.map_err(|error| format!("{}: {error}", path.display()))?;
    archive.add("about.txt", ABOUT.as_bytes())?;
    archive.add("version.txt", env!("CARGO_PKG_VERSION").as_bytes())?;
    if let Some(config) = &command.config {
        archive.add_result("machine/config.txt", config_settings(config))?;
    }
    print_stderr("querying the cluster");
    for (name, query) in [
        ("cluster.json", ConsoleQuery::Cluster),
        ("configs.json", ConsoleQuery::Configs),
        ("topics.json", ConsoleQuery::Topics),
        ("groups.json", ConsoleQuery::Groups),
    ] {
        let cluster = connect(&command.bootstrap);
        archive.add_result(
            name,
            cluster.and_then(|cluster| query_json(cluster, &query)),
        )?;
    }
    match connect(&command.bootstrap) {
        Ok(mut cluster) => add_nodes(&mut archive, &mut cluster)?,
        Err(error) => archive.add_result("nodes", Err::<&[u8], _>(error))?,
    }
    print_stderr("inspecting this machine");
    add_machine(&mut archive, command)?;
    let missing = archive.finish()?;
    for line in missing.lines() {
        print_stderr(&format!("could not collect {line}"));
    }
    Ok(print(format!("{}\n", path.display()))?)
}

fn query_json(cluster: Cluster, query: &ConsoleQuery) -> Result<String, Failure> {
    let document = console::execute_query(cluster, query)?;
    Ok(serde_json::to_string_pretty(&document)?)
}

/// Returns the settings that riverrun uses from a file. The file is not copied, because its ignored
/// keys may hold passwords.
fn config_settings(path: &Path) -> Result<String, Failure> {
    let config = load(Some(path), &[])?.config;
    let lines = config
        .all_given()
        .map(|(key, value)| [key, " = ", value, "\n"].concat());
    Ok(lines.collect())
}

/// The archive being written.
struct Archive {
    tar: tar::Builder<GzEncoder<File>>,
    missing: String,
}

impl Archive {
    /// Creates the archive. Fails if the file already exists.
    pub(crate) fn create(path: &Path) -> std::io::Result<Self> {
        // It has logs, configs and names that not every user of this machine may see.
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        let file = GzEncoder::new(file, Compression::default());
        Ok(Self {
            tar: tar::Builder::new(file),
            missing: String::new(),
        })
    }

    /// Completes the archive and returns the missing items, one per line.
    pub(crate) fn finish(mut self) -> std::io::Result<String> {
        let missing = std::mem::take(&mut self.missing);
        self.add("missing.txt", missing.as_bytes())?;
        self.tar.into_inner()?.finish()?.sync_all()?;
        Ok(missing)
    }

    pub(crate) fn add(&mut self, name: &str, content: &[u8]) -> std::io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(u64::try_from(content.len()).map_err(std::io::Error::other)?);
        header.set_mode(0o600);
        header.set_mtime(wall_clock().0.unsigned_abs() / 1000);
        self.tar
            .append_data(&mut header, format!("riverrun-debug/{name}"), content)
    }

    /// Adds a collected item, or records why it is missing.
    pub(crate) fn add_result(
        &mut self,
        name: &str,
        result: Result<impl AsRef<[u8]>, Failure>,
    ) -> std::io::Result<()> {
        match result {
            Ok(content) => self.add(name, content.as_ref()),
            Err(error) => {
                let reason = with_causes(error.as_ref());
                self.missing += &[name, ": ", &escape_control(&reason), "\n"].concat();
                Ok(())
            }
        }
    }
}

/// Files from proc(5), as pairs of the name in the archive and the path.
const FILES: &[(&str, &str)] = &[
    ("kernel", "/proc/version"),
    ("processors", "/proc/cpuinfo"),
    ("memory", "/proc/meminfo"),
    ("load", "/proc/loadavg"),
    ("mounts", "/proc/mounts"),
    ("disks", "/proc/diskstats"),
    ("pressure-cpu", "/proc/pressure/cpu"),
    ("pressure-io", "/proc/pressure/io"),
    ("pressure-memory", "/proc/pressure/memory"),
    ("sockets", "/proc/net/sockstat"),
    ("io-uring", "/proc/sys/kernel/io_uring_disabled"),
    ("open-files", "/proc/sys/fs/file-nr"),
];

/// The number of lines to include from the service's log.
const LOG_LINES: &str = "20000";

/// Adds information about the local machine and the node that runs on it.
fn add_machine(archive: &mut Archive, command: &Bundle) -> std::io::Result<()> {
    for (name, path) in FILES {
        let result = std::fs::read(path).map_err(|error| format!("{path}: {error}").into());
        archive.add_result(&format!("machine/{name}.txt"), result)?;
    }
    for file in ["limits", "status", "cgroup"] {
        let result = node_pid(command).and_then(|pid| {
            let path = format!("/proc/{pid}/{file}");
            std::fs::read(&path).map_err(|error| format!("{path}: {error}").into())
        });
        archive.add_result(&format!("machine/process-{file}.txt"), result)?;
    }
    let log = ["--unit", &command.unit, "--no-pager", "--lines", LOG_LINES];
    let log = output("journalctl", &log).map_err(|error| {
        let hint = "without systemd, add the node's standard error yourself, as `docker logs` or \
                    `kubectl logs` prints it";
        format!("{error}; {hint}").into()
    });
    archive.add_result("machine/log.txt", log)?;
    let mut doctor = vec![
        "doctor".to_owned(),
        "--no-sync-rate".to_owned(),
        "--output".to_owned(),
        "json".to_owned(),
    ];
    if let Some(config) = &command.config {
        doctor.extend(["--config".to_owned(), config.display().to_string()]);
    }
    let this = std::env::current_exe()?;
    archive.add_result(
        "machine/doctor.json",
        output(&this.to_string_lossy(), &doctor),
    )
}

/// Finds the PID of the local process that listens on the bootstrap port.
fn node_pid(command: &Bundle) -> Result<u32, Failure> {
    let target = command.bootstrap.target()?;
    let address = target.addresses.first();
    let port = address.and_then(|address| address.rsplit_once(':')?.1.parse().ok());
    let owner = port.and_then(port_owner::of);
    let owner =
        owner.ok_or("no local process that this user can see listens on the bootstrap port")?;
    Ok(owner.pid)
}

/// Runs a program and returns its standard output, regardless of the exit status. Fails if the
/// output is empty.
fn output(program: &str, arguments: &[impl AsRef<std::ffi::OsStr>]) -> Result<Vec<u8>, Failure> {
    let output = Command::new(program).args(arguments).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if output.stdout.is_empty() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{program}: {}", error.trim()).into());
    }
    Ok(output.stdout)
}

/// The time between the two metrics samples, from which rates can be computed.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Adds the metrics and the health of all nodes.
fn add_nodes(archive: &mut Archive, cluster: &mut Cluster) -> std::io::Result<()> {
    let nodes = match admin_addresses(cluster) {
        Ok(nodes) => nodes,
        Err(error) => return archive.add_result("nodes", Err::<&[u8], _>(error)),
    };
    let client = AdminClient::of(cluster);
    let mut add = |pages: &[(&str, &str)]| -> std::io::Result<()> {
        for (node, address) in &nodes {
            for (page, name) in pages {
                let result = match address {
                    Some(address) => client.get_with_status(address, page).map(|(_, body)| body),
                    None => Err("the node has no admin.listen".into()),
                };
                archive.add_result(&format!("nodes/{node}-{name}.txt"), result)?;
            }
        }
        Ok(())
    };
    add(&[
        ("/metrics", "metrics"),
        ("/healthz", "healthz"),
        ("/readyz", "readyz"),
    ])?;
    let later = cluster.now().after(SAMPLE_INTERVAL);
    while cluster.now() < later {
        // No request is in flight, so this only sleeps.
        let _idle = cluster.receive(SAMPLE_INTERVAL);
    }
    add(&[("/metrics", "metrics-later")])
}
