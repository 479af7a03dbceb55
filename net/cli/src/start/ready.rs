//! The steps between a node's start and the report that it is ready: topics are created, and the
//! file that the container's health check reads is written.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{env, thread};

use broker::causes::with_causes;
use broker::node::Milestone;
use config::NodeConfig;
use types::name::host_and_port;

use super::parent::{self, stop_self};
use crate::apply::{self, Manifest};
use crate::connect::{self, reachable};
use crate::failure::Failure;
use crate::profile::Target;

/// How long a member of a cluster waits for the brokers that its topics need.
pub(super) const CLUSTER_WAIT: Duration = Duration::from_mins(1);

/// The bound addresses of a node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Addresses {
    pub(super) clients: SocketAddr,
    pub(super) admin: Option<SocketAddr>,
}

/// What a node does for the program that has started it.
#[derive(Debug, Default)]
pub(super) struct Setup {
    pub(super) manifest: Option<Manifest>,
    pub(super) reads_topics_variable: bool,
    /// The client properties with which it connects to itself.
    pub(super) command_config: Option<PathBuf>,
    /// The ID of the process with which it ends.
    pub(super) parent: Option<u32>,
}

type Report = Box<dyn Fn(Addresses) -> Result<(), Failure> + Send + Sync>;

/// Runs a [`Setup`] when the node serves requests, and then reports that it is ready.
pub(super) struct Readiness {
    setup: Setup,
    config: NodeConfig,
    report: Report,
    addresses: OnceLock<Addresses>,
    failure: OnceLock<String>,
    stopping: OnceLock<()>,
}

impl Readiness {
    pub(super) fn new(setup: Setup, config: &NodeConfig, report: Report) -> Arc<Self> {
        remove_ready_file();
        Arc::new(Self {
            setup,
            config: config.clone(),
            report,
            addresses: OnceLock::new(),
            failure: OnceLock::new(),
            stopping: OnceLock::new(),
        })
    }

    pub(super) fn observe(self: &Arc<Self>, milestone: Milestone) {
        match milestone {
            Milestone::Listening {
                address: clients,
                admin,
            } => {
                self.addresses.get_or_init(|| Addresses { clients, admin });
                // A thread that started earlier would not block the shards' signals.
                let watched = self.setup.parent.map_or(Ok(()), parent::watch);
                self.stop_if_failed(watched.map_err(Failure::from));
            }
            Milestone::Ready => {
                let this = Arc::clone(self);
                // The caller is a shard, which has to answer the requests of this thread.
                let builder = thread::Builder::new().name("setup".to_owned());
                let spawned = builder.spawn(move || this.stop_if_failed(this.complete()));
                self.stop_if_failed(spawned.map(drop).map_err(Failure::from));
            }
            Milestone::Stopping => *self.stopping.get_or_init(|| ()),
            _ => {}
        }
    }

    /// Fails if the node has stopped because its setup failed.
    pub(super) fn finish(&self) -> Result<(), Failure> {
        remove_ready_file();
        self.failure
            .get()
            .map_or(Ok(()), |it| Err(it.as_str().into()))
    }

    fn complete(&self) -> Result<(), Failure> {
        let addresses = *self.addresses.get().ok_or("the node does not listen")?;
        let apply = |manifest: &Manifest| {
            let is_alone = self.config.quorum_voters.is_empty();
            let wait = if is_alone {
                Duration::ZERO
            } else {
                CLUSTER_WAIT
            };
            apply::at_startup(manifest, &self.target(addresses.clients)?, wait)
        };
        self.setup.manifest.iter().try_for_each(apply)?;
        // Kafka's images also run on if these topics cannot be created.
        if self.setup.reads_topics_variable
            && let Err(error) = apply::read_variable().and_then(|it| it.iter().try_for_each(apply))
        {
            let error = with_causes(error.as_ref());
            tracing::error!(
                error,
                "cannot create the topics of {}",
                apply::TOPICS_VARIABLE
            );
        }
        if self.stopping.get().is_some() {
            return Ok(());
        }
        let has_tls = self.config.security.has_admin_tls();
        write_ready_file(addresses.admin.filter(|_| !has_tls));
        (self.report)(addresses)
    }

    fn stop_if_failed(&self, result: Result<(), Failure>) {
        // A second signal would cut short a stop that has begun.
        if let (Err(error), None) = (result, self.stopping.get()) {
            self.failure.get_or_init(|| with_causes(error.as_ref()));
            stop_self();
        }
    }

    /// Chooses the first listener that has the client's protocol.
    fn target(&self, first: SocketAddr) -> Result<Target, Failure> {
        let mut target = Target {
            addresses: Vec::new(),
            command_config: self.setup.command_config.clone(),
        };
        let client = connect::options(&target)?.security;
        let mut listeners = self.config.listen.iter().enumerate();
        let found = listeners.find(|(_, it)| {
            let protocol = self.config.security.protocol(&it.name);
            protocol.has_tls() == client.has_tls()
                && protocol.has_sasl() == client.has_sasl()
                && self.config.proxies(&it.name).is_empty()
        });
        let (index, listener) = found.ok_or(
            "no listener has the protocol with which the node would connect to itself; \
             set RIVERRUN_APPLY_COMMAND_CONFIG to a file of client properties, or add a listener \
             that needs no PROXY protocol",
        )?;
        let host = listener.address.host();
        let port = if index == 0 {
            first.port()
        } else {
            listener.address.port()
        };
        target.addresses.push(match host.parse() {
            Ok(ip) => reachable(SocketAddr::new(ip, port)).to_string(),
            Err(_) => host_and_port(host, port),
        });
        Ok(target)
    }
}

impl Setup {
    /// Reads the file of `--apply` or of the environment, so that a mistake prevents the start.
    pub(super) fn read(option: Option<&Path>) -> Result<Self, Failure> {
        let variable = path_in("RIVERRUN_APPLY");
        Ok(Self {
            manifest: option
                .or(variable.as_deref())
                .map(apply::read)
                .transpose()?,
            command_config: path_in("RIVERRUN_APPLY_COMMAND_CONFIG"),
            ..Self::default()
        })
    }
}

/// Writes a line with the host and port that serve `/readyz` without TLS, or an empty line.
pub(super) fn write_ready_file(admin: Option<SocketAddr>) {
    let admin = admin.map(reachable);
    let text = admin.map(|it| format!("{} {}", it.ip(), it.port()));
    let line = text.unwrap_or_default() + "\n";
    if let Some(path) = path_in("RIVERRUN_READY_FILE")
        && let Err(error) = File::create_new(&path).and_then(|mut it| it.write_all(line.as_bytes()))
    {
        tracing::warn!(%error, path = %path.display(), "cannot write RIVERRUN_READY_FILE");
    }
}

pub(super) fn remove_ready_file() {
    let _absent = path_in("RIVERRUN_READY_FILE").map(fs::remove_file);
}

fn path_in(variable: &str) -> Option<PathBuf> {
    let value = env::var_os(variable).filter(|it| !it.is_empty());
    value.map(PathBuf::from)
}
