//! `riverrun doctor`: checks that this machine can run a node, and measures disk and loopback
//! latency.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use broker::causes::with_causes;
use broker::controller::{clock_skew, own_status};
use broker::http::unknown_logs_notice;
use broker::node::{descriptors, inspect_directories};
use broker::rpc::{CallError, ClusterSettings, Dialer, RpcClient};
use config::NodeConfig;
use controller::Image;
use peer::Identity;
use runtime::{Check, Chunk, Listener, Outcome, Queue};
use types::{ByteCount, NodeId};
use wire::cluster::calls::NodeStatus;

use crate::args::OutputFormat;
use crate::certificates::check_certificates;
use crate::config::load;
use crate::failure::{Failure, OutputError};
use crate::machine;
use crate::mount_options::mounted_with_discard;
use crate::output::Stdout;
use crate::shard::on_shard;
use crate::start::{check_mounts, check_places};
use crate::sync_probe::{Probe, probe_syncs};
use crate::{protections, secret_files};

/// Arguments of `riverrun doctor`.
#[derive(Debug, clap::Args)]
pub(crate) struct Doctor {
    /// Check the data directories, remote store and other voters of this configuration file
    #[arg(long, value_name = "FILE", conflicts_with = "data")]
    pub(crate) config: Option<PathBuf>,
    /// The data directories to check, separated by commas
    #[arg(
        long,
        value_name = "DIR",
        value_delimiter = ',',
        default_value = "./riverrun-data"
    )]
    pub(crate) data: Vec<PathBuf>,
    /// Skip the search for the disk's highest rate of syncs, which slows down a running node
    #[arg(long)]
    pub(crate) no_sync_rate: bool,
    /// The output format
    #[arg(short, long, value_enum, default_value = "text")]
    pub(crate) output: OutputFormat,
}

/// The number of samples per measurement.
const SAMPLES: usize = 500;

#[derive(Debug)]
struct Measurement {
    name: &'static str,
    /// The data directory, for a disk measurement.
    directory: Option<PathBuf>,
    /// The samples in ascending order.
    times: Vec<Duration>,
}

impl Measurement {
    fn new(name: &'static str, directory: Option<&Path>, mut times: Vec<Duration>) -> Self {
        times.sort_unstable();
        Self {
            name,
            directory: directory.map(Path::to_path_buf),
            times,
        }
    }

    /// Returns the 50th and 99th percentiles in microseconds.
    fn percentiles_us(&self) -> [u128; 2] {
        [50, 99].map(|percent| {
            let index = self.times.len().saturating_sub(1) * percent / 100;
            self.times
                .get(index)
                .copied()
                .unwrap_or_default()
                .as_micros()
        })
    }
}

/// At least one check failed. The details have already been printed.
#[derive(Debug, thiserror::Error)]
#[error("this machine cannot run a node yet")]
struct ChecksFailed;

/// Runs the checks and measurements and prints the results, leaving the data directories unchanged.
/// Fails if any check fails.
pub(crate) fn run(command: &Doctor) -> Result<(), Failure> {
    let config = if let Some(path) = &command.config {
        load(Some(path), &[])?.config
    } else {
        let mut config = NodeConfig::default();
        config.data_dirs.clone_from(&command.data);
        config
    };
    let mut checks = runtime::preflight(config.io_backend);
    checks.push(check_open_files(&config)?);
    let can_start = checks.iter().all(Check::is_ok);
    checks.extend(check_certificates(&config));
    checks.extend(secret_files::checks(&config));
    if can_start {
        checks.extend(check_start(&config)?);
    }
    // Without a file, the settings of the node are unknown.
    checks.extend(protections::checks(&config).filter(|_| command.config.is_some()));
    let mut scratch_dirs = Vec::new();
    let mut usable = Vec::new();
    for path in &config.data_dirs {
        let mut found = match ScratchDirectory::create(path) {
            Ok(scratch) => {
                scratch_dirs.push(scratch);
                runtime::check_data_dir(path)
            }
            Err(error) => vec![create_failed(path, &error)],
        };
        if found.iter().all(Check::is_ok) {
            found.push(runtime::check_file_calls(path));
            usable.push(path.clone());
            checks.push(check_ownership(path));
        }
        checks.extend(found);
        checks.extend(check_discard(path));
        let notice = unknown_logs_notice(path).map(Outcome::ok);
        checks.extend(notice.map(|it| Check::new("unknown logs", it)));
    }
    checks.extend(machine::checks(&config, &usable)?);
    checks.extend(check_remote_store(&config));
    if can_start {
        checks.extend(check_nodes(&config)?);
    }
    let mut measured = Vec::new();
    if can_start {
        let probe = if command.no_sync_rate {
            Probe::Time
        } else {
            Probe::TimeAndRate
        };
        match measure(&config, &usable, probe) {
            Ok((rows, verdicts)) => {
                measured = rows;
                checks.extend(verdicts);
            }
            Err(error) => checks.push(measurement_failed(error.as_ref())),
        }
    }
    let all_ok = checks.iter().all(Check::is_ok);
    let mut stdout = Stdout::open()?;
    match command.output {
        OutputFormat::Text => print_table(&mut stdout, &checks, &measured)?,
        OutputFormat::Json => stdout.line(to_json(&checks, &measured))?,
    }
    stdout.flush()?;
    if all_ok {
        Ok(())
    } else {
        Err(ChecksFailed.into())
    }
}

/// Checks the open file limit for a node that uses all available cores.
fn check_open_files(config: &NodeConfig) -> Result<Check, Failure> {
    let shards = runtime::allowed_cpus()?.len();
    Ok(descriptors::check(config, shards))
}

/// Reports the reasons for which `serve` would refuse to start empty.
fn check_start(config: &NodeConfig) -> Result<Vec<Check>, Failure> {
    let mut checks = check_places(config)?;
    if config.data_mount_required
        && let Err(error) = check_mounts(&config.data_dirs)
    {
        checks.push(failed(
            "data directory",
            with_causes(&error),
            "mount its disk",
        ));
    }
    let own = config.clone();
    let inspect = async move || (inspect_directories(&own).await.refusal).map(|it| it.to_string());
    if let Some(refusal) = on_shard(config.io_backend, inspect)? {
        let fix = "restore the metadata, or pass --config if the node has other voters";
        checks.push(failed("metadata", refusal, fix));
    }
    Ok(checks)
}

/// Warns about the `discard` mount option. A node runs with it, so the check does not fail.
fn check_discard(path: &Path) -> Option<Check> {
    let point = mounted_with_discard(path)?;
    let detail = format!(
        "{} is mounted with discard, which can delay syncs while segments are deleted; mount it \
         with nodiscard and run fstrim weekly",
        point.display()
    );
    Some(Check::new("mount options", Outcome::warning(detail)))
}

fn create_failed(path: &Path, error: &io::Error) -> Check {
    let what = format!("cannot create {}: {error}", path.display());
    let fix = "give this user write permission, or choose another data directory";
    failed("data directory", what, fix)
}

/// Looks for files that this user cannot access, usually because the node was once run as root.
fn check_ownership(path: &Path) -> Check {
    const NAME: &str = "file ownership";
    let denied = match runtime::denied_below(path) {
        Ok(denied) => denied,
        Err(error) => {
            let what = format!("cannot read {}: {error}", path.display());
            return failed(NAME, what, "check dmesg for errors of that disk");
        }
    };
    let Some(first) = denied.first() else {
        let detail = format!("all files in {} are accessible", path.display());
        return Check::new(NAME, Outcome::ok(detail));
    };
    let others = match denied.len() {
        1 => String::new(),
        count => format!("; the same applies to {} more", count - 1),
    };
    let what = format!("{}{others}", with_causes(first));
    let fix = format!("as root: chown -R {} {}", first.user, path.display());
    failed(NAME, what, &fix)
}

/// Writes, reads, lists and deletes an object, if tiered storage is enabled. The default store needs
/// no check, because it is in a data directory.
fn check_remote_store(config: &NodeConfig) -> Option<Check> {
    const NAME: &str = "remote store";
    const DISABLED: &str = "remote.storage.url has no effect and was not checked, because \
        remote.log.storage.system.enable is not true";
    if let Some(warning) = config.remote_store_warning() {
        return Some(Check::new(NAME, Outcome::warning(warning)));
    }
    let url = config.given("remote.storage.url")?;
    let Some(store) = config.remote_store() else {
        return (!url.trim().is_empty()).then(|| Check::new(NAME, Outcome::warning(DISABLED)));
    };
    let new_directory = match &store {
        object_store::Settings::Directory(root) if !root.exists() => Some(root.clone()),
        _ => None,
    };
    // The node may run as another user, who must create the directory itself.
    let _scratch = ScratchDirectory {
        created: Vec::from_iter(new_directory),
    };
    // A full object also has its footer and the producers' state.
    let size = ByteCount(config.remote.object_size_max.0 + ByteCount::mib(1).0);
    Some(match object_store::probe(&store, size) {
        Ok(None) => {
            let size = size.0 >> 20;
            let detail =
                format!("wrote, read, listed and deleted an object of {size} MiB in {store}");
            Check::new(NAME, Outcome::ok(detail))
        }
        Ok(Some(warning)) => Check::new(NAME, Outcome::warning(warning)),
        Err((operation, error)) => {
            let what = format!("cannot {} in {store}: {error}", operation.name());
            failed(
                NAME,
                what,
                error
                    .cause()
                    .unwrap_or(object_store::Cause::Unavailable)
                    .hint(),
            )
        }
    })
}

fn measurement_failed(error: &dyn std::error::Error) -> Check {
    let fix = "check dmesg for errors of the disk and the loopback interface";
    failed("measurements", with_causes(error), fix)
}

fn failed(name: &'static str, what: String, fix: &str) -> Check {
    Check::new(name, Outcome::failed(what, fix))
}

fn measure(
    config: &NodeConfig,
    directories: &[PathBuf],
    probe: Probe,
) -> Result<(Vec<Measurement>, Vec<Check>), Failure> {
    let directories = directories.to_vec();
    Ok(on_shard(config.io_backend, async move || {
        measure_on_shard(&directories, probe).await
    })??)
}

async fn measure_on_shard(
    directories: &[PathBuf],
    probe: Probe,
) -> io::Result<(Vec<Measurement>, Vec<Check>)> {
    let mut verdicts = Vec::new();
    let mut measured = Vec::new();
    for directory in directories {
        let name = format!(
            "{}doctor-{}",
            runtime::PROBE_FILE_PREFIX,
            std::process::id()
        );
        let path = directory.join(name);
        let probed = probe_syncs(&path, SAMPLES, probe).await;
        runtime::remove_file(&path).await?;
        let (times, checks) = probed?;
        verdicts.extend(checks);
        let name = "write and sync 4 KiB";
        measured.push(Measurement::new(name, Some(directory), times));
    }
    let name = "loopback round trip";
    measured.push(Measurement::new(name, None, round_trips().await?));
    Ok((measured, verdicts))
}

/// Measures round trips of a small message over the loopback interface.
async fn round_trips() -> io::Result<Vec<Duration>> {
    let listener = Listener::bind(SocketAddr::from(([127, 0, 0, 1], 0)))?;
    let address = listener.local_addr();
    let echo = runtime::spawn(Queue::Latency, async move {
        let accepted = listener.accept().await?;
        let connection = accepted.into_connection()?;
        let (mut reader, mut writer) = connection.split();
        while let Some(bytes) = reader.bytes().await? {
            writer.queue(Chunk::Memory(bytes));
            writer.flush().await?;
        }
        writer.close().await
    });
    let connection = runtime::connect(address).await?;
    let (mut reader, mut writer) = connection.split();
    let mut times = Vec::with_capacity(SAMPLES);
    for _ in 0..SAMPLES {
        let started = runtime::now();
        writer.queue(Chunk::Memory(bytes::Bytes::from_static(&[0; 64])));
        writer.flush().await?;
        let mut received = 0;
        while received < 64 {
            let bytes = reader.bytes().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
            received += bytes.len();
        }
        times.push(runtime::now().since(started));
    }
    writer.close().await?;
    echo.await?;
    Ok(times)
}

fn print_table(
    stdout: &mut Stdout,
    checks: &[Check],
    measured: &[Measurement],
) -> Result<(), OutputError> {
    for check in checks {
        match &check.outcome {
            Outcome::Ok { detail } => {
                stdout.line(format_args!("ok      {:<28}{detail}", check.name))?;
            }
            Outcome::Warning { detail } => {
                stdout.line(format_args!("warning {:<28}{detail}", check.name))?;
            }
            Outcome::Failed { what, fix } | Outcome::Full { what, fix } => {
                stdout.line(format_args!("FAILED  {:<28}{what}", check.name))?;
                stdout.line(format_args!("        {:<28}fix: {fix}", ""))?;
            }
        }
    }
    for row in measured {
        let (name, [p50, p99]) = (row.name, row.percentiles_us());
        let location = row.directory.as_ref();
        let location = location.map_or_else(String::new, |path| format!(" in {}", path.display()));
        stdout.line(format_args!(
            "        {name:<28}p50 {p50} us, p99 {p99} us{location}"
        ))?;
    }
    Ok(())
}

fn to_json(checks: &[Check], measured: &[Measurement]) -> serde_json::Value {
    let checks: Vec<_> = checks
        .iter()
        .map(|check| match &check.outcome {
            Outcome::Ok { detail } | Outcome::Warning { detail } => {
                let (name, warning) = (check.name, matches!(check.outcome, Outcome::Warning { .. }));
                serde_json::json!({ "name": name, "ok": true, "warning": warning, "detail": detail })
            }
            Outcome::Failed { what, fix } | Outcome::Full { what, fix } => {
                serde_json::json!({ "name": check.name, "ok": false, "detail": what, "fix": fix })
            }
        })
        .collect();
    let measured: Vec<_> = measured
        .iter()
        .map(|row| {
            let [p50, p99] = row.percentiles_us();
            let (name, directory) = (row.name, &row.directory);
            serde_json::json!({ "name": name, "directory": directory, "p50_us": p50, "p99_us": p99 })
        })
        .collect();
    serde_json::json!({ "checks": checks, "measured": measured })
}

/// The timeout for a status request to another node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks that every other configured voter is reachable and that its clock agrees with ours.
fn check_nodes(config: &NodeConfig) -> Result<Vec<Check>, Failure> {
    let Some(settings) = ClusterSettings::read(config)? else {
        return Ok(Vec::new());
    };
    let (settings, own) = (Arc::new(settings), config.node_id);
    let query = async move || query_voters(Arc::clone(&settings), own).await;
    Ok(on_shard(config.io_backend, query)?)
}

async fn query_voters(settings: Arc<ClusterSettings>, own: NodeId) -> Vec<Check> {
    let identity = Identity {
        node: own,
        cluster: None,
        shards: 1,
        known_peer: None,
    };
    let image = Rc::new(RefCell::new(Image::empty()));
    let calls = RpcClient::new(Rc::new(Dialer::new(Arc::clone(&settings), identity, image)));
    let others = settings.voters.iter().filter(|voter| voter.node != own);
    let queries = others.map(async |voter| {
        let response = calls.call(voter.node, &own_status(), STATUS_TIMEOUT).await;
        let location = format!("node {} at {}", voter.node, voter.address);
        Check::new("other nodes", status_outcome(&location, response))
    });
    runtime::join_all(queries.collect()).await
}

fn status_outcome(location: &str, response: Result<NodeStatus, CallError>) -> Outcome {
    match response {
        Ok(NodeStatus { clock, release, .. }) => match clock_skew(clock) {
            None => Outcome::Ok {
                detail: format!("{location} runs release {release}, and its clock is right"),
            },
            Some(difference) => Outcome::Failed {
                what: format!("{location}: {difference}"),
                fix: "synchronise the clocks of all nodes, with chrony for instance".to_owned(),
            },
        },
        Err(error) => {
            let fix = match &error {
                CallError::Unreachable(peer::Error::Io(_)) | CallError::TimedOut => {
                    "start that node, or open its port in the firewall"
                }
                _ => "compare the configurations of both nodes",
            };
            Outcome::failed(format!("{location}: {}", with_causes(&error)), fix)
        }
    }
}

/// Creates a directory if necessary, and removes what it created when dropped.
#[derive(Debug)]
struct ScratchDirectory {
    /// The directories that were created, outermost first.
    created: Vec<PathBuf>,
}

impl ScratchDirectory {
    /// Creates the directory and any missing parents. On failure, removes those it has created.
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        let named = path.ancestors().filter(|it| !it.as_os_str().is_empty());
        let missing: Vec<&Path> = named.take_while(|it| !it.exists()).collect();
        let mut scratch = Self {
            created: Vec::new(),
        };
        for path in missing.into_iter().rev() {
            match fs::create_dir(path) {
                Ok(()) => scratch.created.push(path.to_path_buf()),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
        Ok(scratch)
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        for path in self.created.iter().rev() {
            // This fails if the directory has been used in the meantime, in which case it must
            // stay.
            let _in_use = fs::remove_dir(path);
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_directories_that_were_created_are_removed() {
        let root = std::env::temp_dir().join(format!("riverrun-visit-{}", std::process::id()));
        fs::create_dir(&root).unwrap();
        let deep = root.join("a/b");
        let scratch = ScratchDirectory::create(&deep).unwrap();
        assert!(deep.is_dir());
        drop(ScratchDirectory::create(&deep).unwrap());
        assert!(deep.is_dir(), "the directory already existed");
        drop(scratch);
        assert!(root.is_dir() && !root.join("a").exists());
        fs::write(root.join("file"), "").unwrap();
        assert!(ScratchDirectory::create(&root.join("file/c")).is_err());
        fs::remove_dir_all(&root).unwrap();
    }
}
