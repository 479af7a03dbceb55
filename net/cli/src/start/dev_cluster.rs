//! `riverrun dev --nodes N`: runs a local cluster with one process per node.
//!
//! ```text
//! DIR/cluster.toml, DIR/cluster.secret     shared by all nodes
//! DIR/control                              the socket for `--restart-node`, with `--ephemeral`
//! DIR/remote/                              the store of tiered topics
//! DIR/N/                                   the data of node N, and its process ID in `pid`
//! ```
//!
//! The voters' ports and the secret are chosen anew whenever no node is running, so the directory
//! can be moved. A copy has the same cluster ID and knows the original's addresses, and only the new
//! secret keeps the two apart.

use std::fs;
use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use config::{DEFAULT_REMOTE_DIRECTORY, ListenerAddress, NodeConfig};

use super::args::Dev;
use super::dev_security::{DevSecurity, LISTENER, random_secret};
use super::dev_supervisor::{Node, Process, supervise};
use super::ready::{self, Setup};
use super::{dev_setup, scratch};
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
    let config = common_config(base, first.ip(), count, scratch::defaults(args.ephemeral))?;
    let security = args.secure.then(|| DevSecurity::prepare(base, listen));
    let security = security.transpose()?;
    let setup = dev_setup::read(args, &given, security.as_ref())?;
    ready::remove_ready_file();
    let mut nodes = Vec::new();
    for number in 1..=count {
        if let Some(pid) = running(base, number) {
            print_stderr(&format!("node {number} is already running (process {pid})"));
            continue;
        }
        nodes.push(node(
            args,
            &config,
            [first, admin],
            number,
            security.as_ref(),
        )?);
    }
    if nodes.is_empty() {
        return Err("all nodes are already running".into());
    }
    let started = nodes.len();
    supervise(nodes, args.ephemeral.then_some(base), &|running| {
        if args.output == OutputFormat::Json && running.len() < started {
            return Err("not all nodes have started".into());
        }
        report_ready(args, running, &setup, security.as_ref())
    })
}

fn report_ready(
    args: &Dev,
    processes: &[&Process],
    setup: &Setup,
    security: Option<&DevSecurity>,
) -> Result<(), Failure> {
    let nodes: Vec<&Node> = processes.iter().map(|it| &it.node).collect();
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
        OutputFormat::Text => print_banner(&nodes, base(args), security),
        OutputFormat::Json => {
            let nodes: Vec<_> = processes.iter().map(|it| it.describe()).collect();
            dev_setup::print_json(&nodes, base(args), security)
        }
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
fn common_config(
    base: &Path,
    host: IpAddr,
    count: u16,
    defaults: &str,
) -> Result<PathBuf, Failure> {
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
        format!("default.replication.factor = {replicas}\noffsets.topic.replication.factor = {replicas}\n{defaults}")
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

/// Chooses the addresses and the command of a node, which stay the same if it is restarted.
fn node(
    args: &Dev,
    config: &Path,
    firsts: [SocketAddr; 2],
    number: u16,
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
        // Unlike `serve`, this command may keep its data in memory.
        "data.mount.required=false".to_owned(),
    ];
    if listen.ip().is_unspecified() {
        settings.push(format!("advertised={name}127.0.0.1:{}", listen.port()));
    }
    settings.extend(security.into_iter().flat_map(DevSecurity::settings));
    settings.extend(args.set.iter().cloned());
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
    Ok(Node {
        number,
        command,
        listen,
        admin,
        data,
        pid_file: pid_file(base(args), number),
    })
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
        let path = common_config(&base, host, 3, "").unwrap();
        let first = voters(&path);
        assert_eq!(first.len(), 3);
        let secret = fs::read(base.join(SECRET_FILE)).unwrap();
        fs::write(&path, fs::read_to_string(&path).unwrap() + "rack = 'a'\n").unwrap();
        assert_eq!(voters(&common_config(&base, host, 3, "").unwrap()).len(), 3);
        assert_ne!(fs::read(base.join(SECRET_FILE)).unwrap(), secret);
        let metadata = base.join(SECRET_FILE).metadata().unwrap();
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&metadata) & 0o077, 0);
        assert!(
            fs::read_to_string(&path)
                .unwrap()
                .ends_with("factor = 3\nrack = 'a'\n")
        );
        let message = common_config(&base, host, 5, "").unwrap_err().to_string();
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
