//! `riverrun dev --nodes N`: runs a local cluster with one process per node.
//!
//! ```text
//! DIR/cluster.toml, DIR/cluster.secret     shared by all nodes
//! DIR/remote/                              the store of tiered topics
//! DIR/N/                                   the data of node N, and its process ID in `pid`
//! ```
//!
//! The voters' ports and the secret are chosen anew whenever no node is running, so the directory
//! can be moved. A copy has the same cluster ID and knows the original's addresses, and only the new
//! secret keeps the two apart.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::{fs, thread};

use config::{DEFAULT_REMOTE_DIRECTORY, ListenerAddress, NodeConfig};
use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::low_level;

use super::args::Dev;
use super::dev_security::{DevSecurity, LISTENER, random_secret};
use super::dev_setup;
use super::ready::{self, Setup};
use crate::args::OutputFormat;
use crate::connect::reachable;
use crate::failure::{Failure, print_stderr};
use crate::output::Stdout;
use crate::profile::Target;
use crate::{apply, secret_files};

/// The names of the files that all nodes share.
const CONFIG_FILE: &str = "cluster.toml";
const SECRET_FILE: &str = "cluster.secret";

/// The default replication factor, capped at the number of nodes.
const REPLICAS_MAX: u16 = 3;

/// An event for the supervisor loop.
#[derive(Debug)]
enum Event {
    /// This node is ready to serve partitions.
    Ready(u16),
    /// The process of this node has exited.
    Exited(u16),
    /// SIGINT or SIGTERM was received.
    Signal,
}

/// A node process started by this command.
struct Node {
    number: u16,
    pid: Pid,
    listen: SocketAddr,
    admin: SocketAddr,
    data: PathBuf,
}

/// Runs `count` nodes until they exit.
pub(super) fn run(args: &Dev, count: u16) -> Result<(), Failure> {
    let base = base(args);
    fs::create_dir_all(base)?;
    let listen = args.listen.as_deref().unwrap_or("127.0.0.1:9092");
    let first = first_address(listen, "--listen", count)?;
    let admin = first_address(
        args.admin.as_deref().unwrap_or("127.0.0.1:0"),
        "--admin",
        count,
    )?;
    if first.port() != 0 && admin.port() != 0 && first.port().abs_diff(admin.port()) < count {
        return Err(format!(
            "--listen and --admin each need {count} consecutive ports, which overlap"
        )
        .into());
    }
    // Validate the settings here, or every node would print the same error.
    let given = NodeConfig::parse("", &args.set)?;
    let config = common_config(base, first.ip(), count)?;
    let security = args.secure.then(|| DevSecurity::prepare(base, listen));
    let security = security.transpose()?;
    let setup = dev_setup::read(args, &given, security.as_ref())?;
    ready::remove_ready_file();
    let (events, received) = channel();
    forward_signals(events.clone())?;
    let mut nodes = Vec::new();
    for number in 1..=count {
        if let Some(pid) = running(base, number) {
            print_stderr(&format!("node {number} is already running (process {pid})"));
            continue;
        }
        match start(
            args,
            &config,
            [first, admin],
            number,
            &events,
            security.as_ref(),
        ) {
            Ok(node) => nodes.push(node),
            Err(error) => {
                signal(&nodes, Signal::TERM);
                return Err(error);
            }
        }
    }
    if nodes.is_empty() {
        return Err("all nodes are already running".into());
    }
    supervise(&nodes, &received, &|running| {
        if args.output == OutputFormat::Json && running.len() < nodes.len() {
            return Err("not all nodes have started".into());
        }
        report_ready(args, running, &setup, security.as_ref())
    })
}

fn report_ready(
    args: &Dev,
    nodes: &[&Node],
    setup: &Setup,
    security: Option<&DevSecurity>,
) -> Result<(), Failure> {
    let brokers: Vec<_> = nodes.iter().map(|it| reachable(it.listen)).collect();
    if let Some(manifest) = &setup.manifest {
        let target = Target {
            addresses: brokers.iter().map(SocketAddr::to_string).collect(),
            command_config: setup.command_config.clone(),
        };
        apply::at_startup(manifest, &target, ready::CLUSTER_WAIT)?;
    }
    let admin = nodes.first().map(|it| it.admin);
    ready::write_ready_file(admin);
    match args.output {
        OutputFormat::Text => print_banner(nodes, base(args), security),
        OutputFormat::Json => dev_setup::print_json(&brokers, admin, base(args), security),
    }
}

/// Returns the parent of the nodes' data directories.
pub(super) fn base(args: &Dev) -> &Path {
    let given = args.data.as_deref();
    given.unwrap_or_else(|| Path::new("./riverrun-data"))
}

/// Resolves the first of `count` consecutive addresses.
fn first_address(listen: &str, option: &str, count: u16) -> Result<SocketAddr, Failure> {
    let config = NodeConfig::parse("", &[format!("listen={listen}")])?;
    let [ListenerAddress { address, .. }] = &config.listen[..] else {
        return Err(format!("with --nodes, {option} takes one address").into());
    };
    let mut found = (address.host(), address.port()).to_socket_addrs()?;
    let found = found.next();
    let found = found.ok_or_else(|| format!("cannot resolve {listen}"))?;
    if found.port().checked_add(count - 1).is_none() {
        return Err(format!("there are not enough ports above the {option} port").into());
    }
    Ok(found)
}

/// Returns the path of the shared configuration file, which is renewed unless a node is running.
fn common_config(base: &Path, host: IpAddr, count: u16) -> Result<PathBuf, Failure> {
    let path = base.join(CONFIG_FILE);
    let secret = base.join(SECRET_FILE);
    let known = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        read => Some(read.map_err(|error| format!("cannot read {}: {error}", path.display()))?),
    };
    if let Some(known) = &known {
        let config = NodeConfig::read(known.as_bytes(), &[] as &[&str])?;
        let had = config.quorum_voters.len();
        if had != usize::from(count) {
            let path = path.display();
            return Err(format!(
                "{path} describes a cluster of {had} nodes; use --nodes {had} or a different --data"
            )
            .into());
        }
        if (1..=count).any(|number| running(base, number).is_some()) {
            return Ok(path);
        }
    }
    let host = if host.is_unspecified() {
        IpAddr::from([127, 0, 0, 1])
    } else {
        host
    };
    let mut voters = Vec::new();
    for number in 1..=count {
        voters.push(format!("{number}@{}", free_address(host)?));
    }
    secret_files::write(&secret, &(random_secret() + "\n"))?;
    let secret = fs::canonicalize(&secret)?;
    let replicas = count.min(REPLICAS_MAX);
    let others = known.unwrap_or_else(|| {
        format!("default.replication.factor = {replicas}\noffsets.topic.replication.factor = {replicas}\n")
    });
    let is_renewed = |line: &str| {
        ["quorum.voters", "cluster.secret.file"]
            .iter()
            .any(|key| line.starts_with(key))
    };
    let others = others.trim_start_matches('\u{feff}').split_inclusive('\n');
    let others: String = others
        .filter(|line| !is_renewed(line.trim_start()))
        .collect();
    let settings = format!(
        "quorum.voters = {:?}\n\
         cluster.secret.file = {:?}\n\
         {others}",
        voters.join(","),
        secret.display().to_string()
    );
    fs::write(&path, settings)?;
    Ok(path)
}

/// Reserves a port for a node. It is left in `TIME_WAIT`, so for a minute the kernel assigns it to no
/// socket that asks for any port, while the node can bind it with `SO_REUSEADDR`.
fn free_address(host: IpAddr) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((host, 0))?;
    let address = listener.local_addr()?;
    let mut client = TcpStream::connect(address)?;
    // The end that closes first enters `TIME_WAIT`.
    drop(listener.accept()?);
    client.read_to_end(&mut Vec::new())?;
    Ok(address)
}

/// Returns a node's data directory. Node 1 takes over the data of an earlier single-node run in
/// `base`.
pub(super) fn data_dir(base: &Path, number: u16) -> PathBuf {
    if number == 1 && base.join("meta").exists() {
        base.to_path_buf()
    } else {
        base.join(number.to_string())
    }
}

/// Returns the setting for a node's data directory. The path is absolute, because it identifies the
/// process.
fn data_setting(base: &Path, number: u16) -> io::Result<String> {
    let data = data_dir(&fs::canonicalize(base)?, number);
    Ok(format!("data.dir={}", data.display()))
}

/// Returns the store that the nodes share, which is node 1's if that has tiered records on its own.
fn remote_url(base: &Path) -> io::Result<String> {
    let base = fs::canonicalize(base)?;
    let earlier = data_dir(&base, 1).join(DEFAULT_REMOTE_DIRECTORY);
    let store = if earlier.exists() {
        earlier
    } else {
        base.join(DEFAULT_REMOTE_DIRECTORY)
    };
    Ok(format!("file://{}", store.display()))
}

fn pid_file(base: &Path, number: u16) -> PathBuf {
    data_dir(base, number).join("pid")
}

/// Returns the PID of a node if it is running.
fn running(base: &Path, number: u16) -> Option<u32> {
    let text = fs::read_to_string(pid_file(base, number)).ok()?;
    let pid: u32 = text.trim().parse().ok()?;
    let command = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    // Check the command line, because the PID may have been reused.
    let setting = data_setting(base, number).ok()?;
    let mut arguments = command.split(|&byte| byte == 0);
    arguments.any(|it| it == setting.as_bytes()).then_some(pid)
}

fn start(
    args: &Dev,
    config: &Path,
    firsts: [SocketAddr; 2],
    number: u16,
    events: &Sender<Event>,
    security: Option<&DevSecurity>,
) -> Result<Node, Failure> {
    let data = data_dir(base(args), number);
    let [listen, admin] = firsts.map(|first| match first.port() {
        0 => free_address(first.ip()),
        port => Ok(SocketAddr::new(first.ip(), port + (number - 1))),
    });
    let (listen, admin) = (listen?, admin?);
    // The nodes share the machine, so each gets one core by default.
    let cores = args.cores.unwrap_or(1);
    let name = security.map_or("", |_| LISTENER);
    let mut settings = vec![
        format!("node.id={number}"),
        data_setting(base(args), number)?,
        format!("listen={name}{listen}"),
        format!("admin.listen={admin}"),
        format!("cores={cores}"),
        "shards.pinned=false".to_owned(),
    ];
    if listen.ip().is_unspecified() {
        settings.push(format!("advertised={name}127.0.0.1:{}", listen.port()));
    }
    settings.extend(security.into_iter().flat_map(DevSecurity::settings));
    settings.extend(args.set.iter().cloned());
    let (ready, socket) = ready_socket(number)?;
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("serve").arg("--config").arg(config);
    command.env("RIVERRUN_FALLBACK_REMOTE_LOG_STORAGE_SYSTEM_ENABLE", "true");
    command.env(
        "RIVERRUN_FALLBACK_REMOTE_STORAGE_URL",
        remote_url(base(args))?,
    );
    // This process does both for the whole cluster.
    command.env_remove("RIVERRUN_APPLY");
    command.env_remove("RIVERRUN_READY_FILE");
    for setting in &settings {
        command.args(["--set", setting]);
    }
    // A separate process group keeps Ctrl-C from reaching the node directly, so it gets only the
    // forwarded signal.
    command.env("NOTIFY_SOCKET", socket).process_group(0);
    let child = command
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    let pid = Pid::from_child(&child);
    watch(number, child, ready, pid_file(base(args), number), events)?;
    Ok(Node {
        number,
        pid,
        listen,
        admin,
        data,
    })
}

/// Binds a socket for a node's sd_notify messages, and returns it with its name.
fn ready_socket(number: u16) -> io::Result<(UnixDatagram, String)> {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::SocketAddr;
    let name = format!("riverrun-dev-{}-{number}", std::process::id());
    let address = SocketAddr::from_abstract_name(name.as_bytes())?;
    Ok((UnixDatagram::bind_addr(&address)?, format!("@{name}")))
}

/// Spawns threads that forward a node's log and report when it is ready and when it exits.
fn watch(
    number: u16,
    mut child: Child,
    ready: UnixDatagram,
    pid_file: PathBuf,
    events: &Sender<Event>,
) -> io::Result<()> {
    let log = child.stderr.take();
    let (on_ready, on_exit) = (events.clone(), events.clone());
    let pid = child.id();
    let spawn = |name: &str| thread::Builder::new().name(format!("{name}-{number}"));
    spawn("ready").spawn(move || {
        let mut state = [0; 64];
        while let Ok(length) = ready.recv(&mut state) {
            if state.get(..length) == Some(b"READY=1") {
                // Write the PID file only now, because a new data directory must be empty at
                // startup.
                if let Err(error) = fs::write(&pid_file, format!("{pid}\n")) {
                    print_stderr(&format!("cannot write {}: {error}", pid_file.display()));
                }
                let _ignored = on_ready.send(Event::Ready(number));
            }
        }
    })?;
    spawn("node").spawn(move || {
        if let Some(log) = log {
            for line in BufReader::new(log).lines().map_while(Result::ok) {
                // Standard error may have been closed with the parent.
                let _closed = writeln!(io::stderr(), "node {number}: {line}");
            }
        }
        let _status = child.wait();
        let _ignored = on_exit.send(Event::Exited(number));
    })?;
    Ok(())
}

fn forward_signals(events: Sender<Event>) -> io::Result<()> {
    let (mut reader, writer) = UnixStream::pair()?;
    for signal in [SIGINT, SIGTERM] {
        low_level::pipe::register(signal, writer.try_clone()?)?;
    }
    let builder = thread::Builder::new().name("signals".to_owned());
    builder.spawn(move || {
        let mut signal = [0];
        while reader.read_exact(&mut signal).is_ok() && events.send(Event::Signal).is_ok() {}
    })?;
    Ok(())
}

/// Waits until all nodes have exited, and stops them when a signal arrives or `on_ready` fails.
fn supervise(
    nodes: &[Node],
    received: &Receiver<Event>,
    on_ready: &impl Fn(&[&Node]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut starting: Vec<u16> = nodes.iter().map(|it| it.number).collect();
    let mut running: Vec<&Node> = nodes.iter().collect();
    let mut signals = 0;
    let mut result = Ok(());
    while !running.is_empty() {
        let was_starting = !starting.is_empty();
        match received.recv()? {
            Event::Ready(number) => starting.retain(|&it| it != number),
            Event::Exited(number) => {
                starting.retain(|&it| it != number);
                running.retain(|it| it.number != number);
                if signals == 0 {
                    print_stderr(&format!(
                        "node {number} has exited; run the same command again to restart it"
                    ));
                }
            }
            Event::Signal => {
                signals += 1;
                // A second signal skips the graceful shutdown.
                let kind = if signals == 1 {
                    Signal::TERM
                } else {
                    Signal::KILL
                };
                signal(running.iter().copied(), kind);
            }
        }
        if was_starting && starting.is_empty() && !running.is_empty() && signals == 0 {
            result = on_ready(&running);
            if result.is_err() {
                signals += 1;
                signal(running.iter().copied(), Signal::TERM);
            }
        }
    }
    if signals == 0 {
        return Err("all nodes have exited".into());
    }
    result
}

fn signal<'a>(nodes: impl IntoIterator<Item = &'a Node>, signal: Signal) {
    for node in nodes {
        // The process may have exited already.
        let _gone = kill_process(node.pid, signal);
    }
}

fn print_banner(
    nodes: &[&Node],
    base: &Path,
    security: Option<&DevSecurity>,
) -> Result<(), Failure> {
    let mut stdout = Stdout::open()?;
    let version = env!("CARGO_PKG_VERSION");
    stdout.line(format_args!(
        "riverrun {version}, a cluster in {}",
        base.display()
    ))?;
    for node in nodes {
        let Node {
            number,
            listen,
            admin,
            data,
            ..
        } = node;
        let data = data.display();
        stdout.line(format_args!(
            "node {number}: {listen}, admin http://{admin}, data in {data}"
        ))?;
    }
    let addresses: Vec<String> = nodes.iter().map(|it| it.listen.to_string()).collect();
    if let Some(security) = security {
        stdout.line(security.usage(&addresses.join(",")))?;
    }
    stdout.line("press ctrl-c to stop all nodes")?;
    stdout.line(format_args!("listening on {}", addresses.join(",")))?;
    stdout.flush()?;
    Ok(())
}

#[cfg(test)]
mod tests {

    use config::Voter;

    use super::*;

    fn voters(path: &Path) -> Vec<Voter> {
        let text = fs::read(path).unwrap();
        let config = NodeConfig::read(&text, &[] as &[&str]).unwrap();
        config.quorum_voters
    }

    #[test]
    fn a_stopped_cluster_gets_a_new_secret_and_keeps_other_settings() {
        let base = std::env::temp_dir().join(format!("riverrun-nodes-{}", std::process::id()));
        fs::create_dir_all(&base).unwrap();
        let host = IpAddr::from([127, 0, 0, 1]);
        let path = common_config(&base, host, 3).unwrap();
        let first = voters(&path);
        assert_eq!(first.len(), 3);
        let secret = fs::read(base.join(SECRET_FILE)).unwrap();
        fs::write(&path, fs::read_to_string(&path).unwrap() + "rack = 'a'\n").unwrap();
        assert_eq!(voters(&common_config(&base, host, 3).unwrap()).len(), 3);
        assert_ne!(fs::read(base.join(SECRET_FILE)).unwrap(), secret);
        let metadata = base.join(SECRET_FILE).metadata().unwrap();
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&metadata) & 0o077, 0);
        assert!(
            fs::read_to_string(&path)
                .unwrap()
                .ends_with("factor = 3\nrack = 'a'\n")
        );
        let message = common_config(&base, host, 5).unwrap_err().to_string();
        assert!(message.contains("--nodes 3"), "{message}");
        assert_eq!(data_dir(&base, 1), base.join("1"));
        fs::write(base.join("meta"), "").unwrap();
        assert_eq!(data_dir(&base, 1), base);
        assert_eq!(data_dir(&base, 2), base.join("2"));
        fs::remove_dir_all(&base).unwrap();
    }

    #[test]
    fn a_reserved_port_is_not_assigned_again() {
        // Without a reservation, about 18 of these would repeat.
        let reserve = |_| free_address(IpAddr::from([127, 0, 0, 1])).unwrap();
        let addresses: std::collections::BTreeSet<_> = (0..500).map(reserve).collect();
        assert_eq!(addresses.len(), 500);
        TcpListener::bind(addresses.first().unwrap()).unwrap();
    }
}
