//! `riverrun dev` and `riverrun serve`: load the configuration, check the machine and run a node.
//!
//! `serve` reports its state to systemd through the socket named by `NOTIFY_SOCKET` (sd_notify(3)).
//! If `WATCHDOG_USEC` is set, systemd restarts a service that does not send `WATCHDOG=1` within
//! that many microseconds (sd_watchdog_enabled(3)).

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use broker::causes::with_causes;
use broker::node::{DescriptorBudget, Milestone, Plan, StartError, run_shard};
use broker::rpc::ClusterSettings;
use config::NodeConfig;
use runtime::{LaunchOptions, Pinning};

use super::args::{Dev, Serve};
use super::dev_security::{DevSecurity, LISTENER};
use super::logging::{LogWriter, Logging};
use super::ready::{Addresses, Readiness, Setup};
use super::scratch::{self, Scratch};
use super::{addresses, dev_cluster, dev_control, dev_setup, lasting, mounts, page_cache, parent};
use crate::apply::TOPICS_VARIABLE;
use crate::args::OutputFormat;
use crate::config::{Loaded, is_properties, load, load_for_dev};
use crate::failure::{Failure, print_stderr, stderr_message};
use crate::output::counted;
use crate::{console, port_owner, protections, secret_files};

/// Runs a node for development.
pub(crate) fn dev(args: &Dev) -> Result<(), Failure> {
    if let Some(number) = args.restart_node {
        return dev_control::request_restart(dev_cluster::base(args), number, args.output);
    }
    let parent = args.exit_with_parent.then(parent::find).transpose()?;
    let shards = u64::from(args.nodes.unwrap_or(1)) * u64::from(args.cores.unwrap_or(1));
    let scratch = args.ephemeral.then(|| Scratch::new(shards)).transpose()?;
    let mut args = args.clone();
    args.data = scratch
        .as_ref()
        .map(|it| it.path().to_owned())
        .or(args.data);
    let Some(count) = args.nodes else {
        return dev_node(&args, parent);
    };
    parent.map(parent::watch).transpose()?;
    dev_cluster::run(&args, count)
}

/// Turns the options into settings, and creates the files of `--secure`.
fn dev_settings(args: &Dev) -> Result<(Vec<String>, Option<DevSecurity>), Failure> {
    let data = args.data.as_ref();
    let mut settings: Vec<_> = data
        .map(|data| format!("data.dir={}", data.display()))
        .into_iter()
        .collect();
    settings.extend(
        args.listen
            .as_ref()
            .map(|listen| format!("listen={listen}")),
    );
    settings.extend(
        args.admin
            .as_ref()
            .map(|admin| format!("admin.listen={admin}")),
    );
    settings.extend(args.cores.map(|cores| format!("cores={cores}")));
    let mut security = None;
    if args.secure {
        // A new data directory must be empty, so the node's data goes below the other files.
        let base = dev_cluster::base(args);
        let listen = args.listen.as_deref().unwrap_or("127.0.0.1:9092");
        settings.push(format!(
            "data.dir={}",
            dev_cluster::data_dir(base, 1).display()
        ));
        settings.push(format!("listen={LISTENER}{listen}"));
        settings.extend(
            security
                .insert(DevSecurity::prepare(base, listen)?)
                .settings(),
        );
    }
    settings.extend(args.set.iter().cloned());
    Ok((settings, security))
}

fn dev_node(args: &Dev, parent: Option<u32>) -> Result<(), Failure> {
    let (settings, security) = dev_settings(args)?;
    let loaded = load_for_dev(scratch::defaults(args.ephemeral), &settings)?;
    let config = &loaded.config;
    let mut setup = dev_setup::read(args, config, security.as_ref())?;
    setup.parent = parent;
    let banner = Banner {
        shards: launch_options(config)?.cpus.len(),
        data: config.data_dirs.clone(),
        durability: config.given("durability").unwrap_or("group").to_owned(),
        security,
    };
    let temporary_dir = args.data.clone().filter(|_| args.ephemeral);
    let banner = Arc::new(banner);
    let is_json = args.output == OutputFormat::Json;
    let greets_early = !is_json && setup.manifest.is_none();
    let data = config.first_data_dir().0.to_path_buf();
    let id = config.node_id.0;
    let late = Arc::clone(&banner);
    let report = move |Addresses { clients, admin }| {
        if is_json {
            let pid = std::process::id();
            let node = dev_setup::ReadyNode {
                id,
                pid,
                clients,
                admin,
            };
            return dev_setup::print_json(&[node], &data, late.security.as_ref());
        }
        if !greets_early {
            let _closed = late.print(clients, admin);
        }
        Ok(())
    };
    let readiness = Readiness::new(setup, config, Box::new(report));
    run_node(
        loaded,
        DEV_OPTIONS,
        None,
        &readiness,
        move |log, milestone| match milestone {
            Milestone::Listening { address, admin } if greets_early => {
                let banner = Arc::clone(&banner);
                let builder = thread::Builder::new().name("greeting".to_owned());
                // Print on a separate thread, so that a closed or blocked standard output cannot
                // stall the broker.
                let _spawned = builder.spawn(move || banner.print(address, admin));
            }
            Milestone::Listening { .. } | Milestone::Ready | Milestone::Alive => {}
            Milestone::Stopping => log.push(stderr_message("stopping").into_bytes()),
            Milestone::ForcedStop | Milestone::Hung { .. } => {
                // Best effort: any leftovers are in the system's temporary directory.
                let _ignored = temporary_dir.as_ref().map(std::fs::remove_dir_all);
            }
        },
    )
}

/// Runs a node from a configuration file.
pub(crate) fn serve(args: &Serve) -> Result<(), Failure> {
    parent::end_with_supervisor()?;
    let mut loaded = load(args.node.config.as_deref(), &args.node.set)?;
    let mut setup = Setup::read(args.apply.as_deref())?;
    if !loaded.config.is_broker() {
        // A dedicated controller often shares the brokers' environment, but has no listener.
        setup = Setup::default();
    } else if args.node.config.as_deref().is_none_or(is_properties) {
        setup.reads_topics_variable = true;
        loaded.accept_variables(TOPICS_VARIABLE);
    }
    let report = |_| {
        tracing::info!("ready");
        notify_systemd("READY=1");
        Ok(())
    };
    let readiness = Readiness::new(setup, &loaded.config, Box::new(report));
    let heartbeat = watchdog_interval();
    run_node(
        loaded,
        SERVE_OPTIONS,
        heartbeat,
        &readiness,
        |_, milestone| match milestone {
            Milestone::Listening { address, .. } if address.port() == 0 => {
                tracing::info!("this controller serves no clients");
            }
            Milestone::Listening { address, .. } => tracing::info!(%address, "listening"),
            Milestone::Alive => notify_systemd("WATCHDOG=1"),
            Milestone::Stopping => {
                tracing::info!("stopping");
                notify_systemd("STOPPING=1");
            }
            Milestone::ForcedStop => tracing::warn!("second signal: stopping at once"),
            Milestone::Ready | Milestone::Hung { .. } => {}
        },
    )
}

/// The differences between the commands that run a node.
#[derive(Clone, Copy, Debug)]
struct CommandOptions {
    /// The options that set the listen addresses, for use in hints.
    clients: &'static str,
    admin: &'static str,
    /// Whether new data directories must be in a place that lasts.
    needs_lasting_data: bool,
}

const DEV_OPTIONS: CommandOptions = CommandOptions {
    clients: "--listen ",
    admin: "--admin ",
    needs_lasting_data: false,
};

const SERVE_OPTIONS: CommandOptions = CommandOptions {
    clients: "--set listen=",
    admin: "--set admin.listen=",
    needs_lasting_data: true,
};

fn run_node(
    loaded: Loaded,
    options: CommandOptions,
    heartbeat: Option<Duration>,
    readiness: &Arc<Readiness>,
    announce: impl Fn(&LogWriter, Milestone) + Send + Sync + 'static,
) -> Result<(), Failure> {
    runtime::register_memory_barrier();
    let logging = Logging::start(&loaded.config)?;
    loaded.warn();
    let mut config = loaded.config;
    if !config.is_broker() {
        config.listen.clear();
    }
    let cluster = check_security(&config)?.map(Arc::new);
    let (listen, admin) = addresses::resolve_all(&config)?;
    check_places(&config, options)?;
    let _adopted = scratch::adopt(config.first_data_dir().0);
    prepare_directories(&config)?;
    let launch = launch_options(&config)?;
    warn_if_cores_are_shared(&launch)?;
    let log = logging.writer.clone();
    let (log_lines_lost, audit_backlog) = (log.lost(), log.audit_backlog());
    let limit = runtime::raise_limits();
    let shards = u16::try_from(launch.cpus.len())?;
    config.fit_memory(shards, runtime::memory_limit());
    if runtime::is_overcommit_strict() {
        config.forgo_cache_sharing();
    }
    // Larger journals have more files, which must not take descriptors that are scarce.
    if DescriptorBudget::new(&config, launch.cpus.len(), limit / 2).is_err() {
        config.forgo_spare_memory();
    }
    DescriptorBudget::new(&config, launch.cpus.len(), limit)?.apply(&mut config);
    let config = Arc::new(config);
    let logged = Arc::clone(&config);
    let observer = Arc::clone(readiness);
    let announce = move |milestone| {
        note_start(&logged, shards, milestone);
        observer.observe(milestone);
        announce(&log, milestone);
        exit_if_due(&log, milestone);
    };
    // Block signals before spawning threads. A signal delivered to such a thread would end the
    // process without a clean shutdown.
    runtime::block_signals()?;
    let plan = Arc::new(Plan {
        config,
        cluster,
        listen,
        admin,
        announce: Box::new(announce),
        console_files: console::FILES,
        serve_console: Box::new(console::start()?),
        heartbeat,
        failure: Mutex::new(None),
        log_lines_lost,
        audit_backlog,
        loggers: Arc::clone(&logging.loggers),
    });
    match run_shards(&launch, &plan)? {
        None => readiness.finish(),
        Some(StartError::QuorumRecovered) => Err(restart(&logging.writer)),
        Some(StartError::Listen { address, source }) => {
            Err(cannot_listen(&plan, options, address, source))
        }
        Some(error) if is_permission_denied(&error) => {
            let paths = plan.config.data_dirs.iter();
            let paths: Vec<_> = paths.map(|path| path.display().to_string()).collect();
            let (message, paths) = (with_causes(&error), paths.join(","));
            let hint = "to check the ownership of files: riverrun doctor --data";
            Err(format!("{message}; {hint} {paths}").into())
        }
        Some(error) => Err(error.into()),
    }
}

/// Logs and records what a node runs with. A failed start must print nothing but its error.
fn note_start(config: &NodeConfig, shards: u16, milestone: Milestone) {
    if matches!(milestone, Milestone::Listening { .. }) {
        secret_files::warn(config);
        config.log_memory(shards);
    } else if milestone == Milestone::Ready {
        protections::record(config);
    }
}

/// Fails if the node would start open. Returns the settings of its cluster, if it has one.
fn check_security(config: &NodeConfig) -> Result<Option<ClusterSettings>, Failure> {
    protections::check(config)?;
    let mut cluster = ClusterSettings::read(config)?;
    let weakness = secret_files::weakness(config, cluster.as_ref());
    match (&mut cluster, weakness) {
        (Some(cluster), weakness) => cluster.weakness = weakness,
        (None, Some(weakness)) if secret_files::founds_alone(config) => return Err(weakness.into()),
        (None, _) => {}
    }
    Ok(cluster)
}

/// Ends the process at a milestone that cannot wait for the shards.
fn exit_if_due(log: &LogWriter, milestone: Milestone) {
    let reason = match milestone {
        Milestone::ForcedStop => "stopped at once".to_owned(),
        Milestone::Hung { shard } => format!("stopped because shard {shard} is hung"),
        _ => return,
    };
    log.flush();
    print_stderr(&format!("{reason}; the next start replays the journal"));
    // `exit` would run this thread's destructors, which on a shard drop tasks and wait for the disk.
    signal_hook::low_level::exit(1);
}

/// Runs the node until it stops. Returns `None` after a requested shutdown, and the error
/// otherwise.
fn run_shards(launch: &LaunchOptions, plan: &Arc<Plan>) -> Result<Option<StartError>, Failure> {
    let shared = Arc::clone(plan);
    runtime::launch(launch, move |mesh| run_shard(mesh, Arc::clone(&shared)))?;
    let mut failure = plan.failure.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(failure.take())
}

/// Re-executes the current command. The PID stays the same, so no service manager is needed.
/// Returns only on failure.
fn restart(log: &LogWriter) -> Failure {
    tracing::warn!("the controller quorum was recovered: restarting with its metadata");
    log.flush();
    let error = match std::env::current_exe() {
        Ok(program) => {
            let mut arguments = std::env::args_os();
            let mut command = Command::new(program);
            command.arg0(arguments.next().unwrap_or_default());
            command.args(arguments).exec()
        }
        Err(error) => error,
    };
    let reason = StartError::QuorumRecovered;
    format!("{reason}, and the automatic restart failed: {error}").into()
}

/// Returns whether the cause is a permission error, which usually means that the node was once run
/// as root.
fn is_permission_denied(error: &StartError) -> bool {
    let mut cause: Option<&dyn std::error::Error> = Some(error);
    while let Some(error) = cause {
        let io = error.downcast_ref::<io::Error>();
        if io.is_some_and(|io| io.kind() == io::ErrorKind::PermissionDenied) {
            return true;
        }
        cause = error.source();
    }
    false
}

#[derive(Debug, thiserror::Error)]
#[error("cannot create the data directory {path}")]
struct CreateDirFailed {
    path: PathBuf,
    #[source]
    source: io::Error,
}

/// A preflight check failed.
#[derive(Debug, thiserror::Error)]
#[error("{what}; {fix}")]
struct PreflightFailed {
    what: String,
    fix: String,
}

/// Plans one shard per available core, or as many as the `cores` key specifies.
pub(crate) fn launch_options(config: &NodeConfig) -> Result<LaunchOptions, Failure> {
    let allowed = runtime::allowed_cpus()?;
    let wanted = config.cores.map_or(allowed.len(), usize::from);
    Ok(LaunchOptions {
        cpus: allowed.iter().copied().cycle().take(wanted).collect(),
        pinning: match config.shards_pinned {
            Some(true) => Pinning::Pinned,
            Some(false) => Pinning::Unpinned,
            None if wanted > allowed.len() => Pinning::Unpinned,
            None => Pinning::IfAllCores,
        },
        io_backend: config.io_backend,
        poll_time: Duration::from_micros(config.shards_poll_us.into()),
        tcp_congestion: config.tcp_congestion.clone(),
    })
}

/// Checks the file systems on which the data directories are, or would be.
fn check_places(config: &NodeConfig, options: CommandOptions) -> Result<(), Failure> {
    if config.data_mount_required {
        mounts::check(&config.data_dirs)?;
    }
    if !options.needs_lasting_data {
        return Ok(());
    }
    for check in lasting::checks(config)? {
        match check.outcome {
            runtime::Outcome::Failed { what, fix } => {
                return Err(PreflightFailed { what, fix }.into());
            }
            runtime::Outcome::Warning { detail } => tracing::warn!("{detail}"),
            runtime::Outcome::Ok { .. } | runtime::Outcome::Full { .. } => {}
        }
    }
    Ok(())
}

/// Creates the first data directory, and checks the machine and the other directories.
fn prepare_directories(config: &NodeConfig) -> Result<(), Failure> {
    let (first, others) = config.first_data_dir();
    std::fs::create_dir_all(first).map_err(|source| CreateDirFailed {
        path: first.to_path_buf(),
        source,
    })?;
    check_machine(config, first)?;
    for path in others {
        warn_if_unusable(path);
    }
    Ok(())
}

fn warn_if_cores_are_shared(launch: &LaunchOptions) -> Result<(), Failure> {
    let (shards, cpus) = (launch.cpus.len(), runtime::allowed_cpus()?.len());
    if shards > cpus {
        tracing::warn!(
            shards,
            cpus,
            "there are more shards than CPUs, which raises latency: lower cores, or add CPUs"
        );
    }
    Ok(())
}

/// Runs the preflight checks and checks the first data directory. The launcher logs the reason for
/// not using io_uring.
fn check_machine(config: &NodeConfig, first: &Path) -> Result<(), PreflightFailed> {
    let checks = runtime::preflight(config.io_backend);
    for check in checks.into_iter().chain(check_data_dir(first)) {
        if let runtime::Outcome::Failed { what, fix } = check.outcome {
            return Err(PreflightFailed { what, fix });
        }
    }
    Ok(())
}

/// Checks a data directory, and logs a warning for what its file system lacks. Unless direct I/O is known to
/// work, the directory is evicted from the page cache.
fn check_data_dir(path: &Path) -> Vec<runtime::Check> {
    let checks = runtime::check_data_dir(path);
    for check in &checks {
        if let runtime::Outcome::Warning { detail } = &check.outcome {
            tracing::warn!("{detail}");
        }
    }
    let is_direct = |it: &runtime::Check| {
        it.name == runtime::DIRECT_IO_CHECK && matches!(it.outcome, runtime::Outcome::Ok { .. })
    };
    if !checks.iter().any(is_direct) {
        page_cache::evict(path);
    }
    checks
}

/// Warns if an additional data directory is unusable. The node can run without it. A missing
/// directory is skipped, because it is created later, once it is known to be new.
fn warn_if_unusable(path: &Path) {
    if !path.is_dir() {
        return;
    }
    for check in check_data_dir(path) {
        if let runtime::Outcome::Failed { what, fix } = check.outcome {
            tracing::warn!(directory = %path.display(), what, fix, "a data directory cannot be used");
        }
    }
}

/// Builds the error for a failed bind, with a hint where there is one.
fn cannot_listen(
    plan: &Plan,
    options: CommandOptions,
    address: SocketAddr,
    source: io::Error,
) -> Failure {
    match (source.kind(), &plan.config.tcp_congestion) {
        (io::ErrorKind::AddrInUse, _) if plan.admin == Some(address) => {
            address_in_use(address, options.admin)
        }
        (io::ErrorKind::AddrInUse, _) if plan.listen.len() > 1 => {
            let mut listeners = plan.config.listen.iter().zip(&plan.listen);
            let name = listeners
                .find(|(_, it)| **it == address)
                .map(|(it, _)| &*it.name);
            let (taken, name) = (port_in_use(address), name.unwrap_or_default());
            format!("{taken}; stop it, or give the listener {name} another port").into()
        }
        (io::ErrorKind::AddrInUse, _) => address_in_use(address, options.clients),
        // The congestion control algorithm is the only listener option that the kernel may lack.
        (io::ErrorKind::NotFound, Some(name)) => no_congestion_control(name),
        _ => StartError::Listen { address, source }.into(),
    }
}

fn no_congestion_control(name: &str) -> Failure {
    const AVAILABLE: &str = "/proc/sys/net/ipv4/tcp_available_congestion_control";
    let text = format!("tcp.congestion = {name}: the kernel does not support it");
    match std::fs::read_to_string(AVAILABLE) {
        Ok(names) => format!("{text}; available: {}", names.trim()).into(),
        Err(_) => text.into(),
    }
}

/// Builds the error for an address in use, naming the owning process and suggesting another port.
fn address_in_use(address: SocketAddr, option: &str) -> Failure {
    let next = SocketAddr::new(address.ip(), address.port().checked_add(1).unwrap_or(0));
    let taken = port_in_use(address);
    format!("{taken}; stop it, or choose another address: {option}{next}").into()
}

fn port_in_use(address: SocketAddr) -> String {
    let by = match port_owner::of(address.port()) {
        Some(owner) => format!("{} (process {})", owner.command, owner.pid),
        None => "another process".to_owned(),
    };
    format!("port {} is in use by {by}", address.port())
}

/// The text that `riverrun dev` prints at startup.
#[derive(Debug)]
struct Banner {
    shards: usize,
    data: Vec<PathBuf>,
    /// The default durability of topics.
    durability: String,
    security: Option<DevSecurity>,
}

impl Banner {
    /// Prints the banner to standard output. The address comes last, because scripts that wait for
    /// it may then stop reading.
    pub(super) fn print(&self, address: SocketAddr, admin: Option<SocketAddr>) -> io::Result<()> {
        let guarantee = match self.durability.as_str() {
            "os" => "written, and by default synced after 50 ms",
            _ => "on disk",
        };
        let shards = counted(self.shards, "shard");
        let version = env!("CARGO_PKG_VERSION");
        let data = self.data.iter().map(|path| path.display().to_string());
        let data = data.collect::<Vec<_>>().join(", ");
        let mut stdout = io::stdout().lock();
        writeln!(stdout, "riverrun {version}, {shards}, data in {data}")?;
        let durability = &self.durability;
        writeln!(
            stdout,
            "durability {durability}: an acknowledged record is {guarantee}"
        )?;
        if let Some(admin) = admin {
            writeln!(stdout, "admin http://{admin}")?;
        }
        if let Some(security) = &self.security {
            writeln!(stdout, "{}", security.usage(&address.to_string()))?;
        } else {
            writeln!(
                stdout,
                "produce: echo hello | riverrun produce greetings -b {address}"
            )?;
            writeln!(
                stdout,
                "         echo hello | kcat -P -b {address} -t greetings"
            )?;
            writeln!(stdout, "consume: riverrun consume greetings -b {address}")?;
            writeln!(stdout, "         kcat -C -b {address} -t greetings")?;
        }
        writeln!(stdout, "press ctrl-c to stop")?;
        writeln!(stdout, "listening on {address}")
    }
}

/// Sends a state to the service manager, if `NOTIFY_SOCKET` is set.
fn notify_systemd(state: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    if let Err(error) = send(&socket, state) {
        tracing::warn!(%error, state, "cannot notify the service manager");
    }
}

/// Returns the interval between watchdog notifications, which is half of systemd's timeout, or
/// `None` if the watchdog is disabled.
fn watchdog_interval() -> Option<Duration> {
    let limit = std::env::var("WATCHDOG_USEC").ok()?;
    // The watchdog may be meant for a parent process, such as a wrapper shell.
    let process = std::env::var("WATCHDOG_PID").ok();
    if process.is_some_and(|process| process != std::process::id().to_string()) {
        return None;
    }
    let interval = half(&limit);
    if interval.is_none() {
        tracing::warn!(
            WATCHDOG_USEC = limit,
            "the watchdog timeout is not a valid number of microseconds"
        );
    }
    interval
}

fn half(limit: &str) -> Option<Duration> {
    let limit = limit.parse().ok().filter(|&limit| limit > 1)?;
    Some(Duration::from_micros(limit) / 2)
}

fn send(socket: &std::ffi::OsStr, state: &str) -> io::Result<()> {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::ffi::OsStrExt as _;
    use std::os::unix::net::SocketAddr;

    let datagram = UnixDatagram::unbound()?;
    // A name that starts with `@` is in the abstract namespace.
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    datagram.send_to_addr(state.as_bytes(), &address)?;
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_watchdog_interval_is_half_the_timeout() {
        assert_eq!(half("30000000"), Some(Duration::from_secs(15)));
        assert_eq!(["", "0", "1", "-5", "3s"].map(half), [None; 5]);
    }

    #[test]
    fn a_state_arrives_as_one_datagram() {
        use std::os::linux::net::SocketAddrExt as _;
        let name = format!("riverrun-ready-{}", std::process::id());
        let address = std::os::unix::net::SocketAddr::from_abstract_name(name.as_bytes()).unwrap();
        let manager = UnixDatagram::bind_addr(&address).unwrap();
        send(std::ffi::OsStr::new(&format!("@{name}")), "READY=1").unwrap();
        let mut buffer = [0; 64];
        let length = manager.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"READY=1");
    }
}
