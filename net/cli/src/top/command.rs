//! Polls the metrics of all nodes and redraws the screen.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use client::blocking::{Admin, Cluster};
use types::{CollectMap, NodeId};

use super::counters::{Counters, SAMPLES, Snapshot};
use super::details::Detail;
use super::terminal::{self, Keyboard};
use super::view::{Screen, text};
use crate::admin_port::{AdminClient, AdminPort, trusted_users};
use crate::ambiguity;
use crate::args::Bootstrap;
use crate::clients::{By, Listing};
use crate::connect::connect;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::output::Stdout;

/// Arguments of `riverrun top`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Press q to quit. A wider terminal shows more columns.")]
pub(crate) struct Top {
    #[command(flatten)]
    pub(crate) bootstrap: Bootstrap,
    /// The refresh interval
    #[arg(short, long, value_name = "TIME", default_value = "2s", value_parser = ambiguity::duration)]
    pub(crate) interval: Duration,
    /// Print once and exit
    #[arg(long)]
    pub(crate) once: bool,
    /// Show only this table below the nodes, with all of its rows
    #[arg(long, value_enum, value_name = "TABLE")]
    show: Option<Detail>,
}

/// The interval between checks for keys and signals.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Moves the cursor to the top left corner, so that new output overwrites the old.
const HOME: &[u8] = b"\x1b[H";

/// These erase the rest of the line and the rest of the screen.
const ERASE_LINE: &str = "\x1b[K";
const ERASE_BELOW: &[u8] = b"\x1b[J";

/// Shows node activity until the user quits or a signal arrives.
pub(crate) fn run(command: &Top) -> Result<(), Failure> {
    let mut cluster = connect(&command.bootstrap)?;
    let interrupt = Interrupt::listen()?;
    let is_interactive = std::io::stdout().is_terminal() && !command.once;
    let nodes = admin_addresses(&mut cluster)?;
    let snapshots = sample(cluster, nodes, command)?;
    let keyboard = is_interactive.then(Keyboard::open).flatten();
    let mut earlier = None;
    while !interrupt.is_requested() {
        if keyboard.as_ref().is_some_and(Keyboard::wants_to_quit) {
            break;
        }
        let (now, clients) = match snapshots.recv_timeout(POLL_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => continue,
            received => received?,
        };
        let (width, height) = terminal::size().unwrap_or((usize::MAX, usize::MAX));
        let height = if is_interactive {
            height.saturating_sub(1)
        } else {
            usize::MAX
        };
        let screen = Screen {
            width,
            height,
            only: command.show,
        };
        let mut stdout = Stdout::open()?;
        if is_interactive {
            let text = text(earlier.as_ref().unwrap_or(&now), &now, &clients, screen);
            stdout.write(HOME)?;
            // Erase before writing, because erasing after a full line removes its last character.
            for line in text.lines().take(height) {
                stdout.write(ERASE_LINE.as_bytes())?;
                stdout.line(line)?;
            }
            stdout.write(ERASE_BELOW)?;
        } else if let Some(earlier) = &earlier {
            stdout.write(text(earlier, &now, &clients, screen).as_bytes())?;
        }
        stdout.flush()?;
        if earlier.replace(now).is_some() && command.once {
            break;
        }
    }
    Ok(())
}

/// Takes snapshots on another thread, so that keys work while a node does not respond.
fn sample(
    mut cluster: Cluster,
    mut nodes: BTreeMap<NodeId, Option<AdminPort>>,
    command: &Top,
) -> std::io::Result<Receiver<(Snapshot, Listing)>> {
    let (sender, receiver) = sync_channel(1);
    let interval = command.interval;
    let shows_clients = command.show.is_none_or(|it| it == Detail::Clients);
    let clients = move |cluster: &mut Cluster| {
        let listing = shows_clients.then(|| Listing::ask(cluster, By::Client));
        listing.map_or_else(Listing::default, |it| {
            it.unwrap_or_else(|error| Listing::failed(&error))
        })
    };
    thread::Builder::new()
        .name("sampler".to_owned())
        .spawn(move || {
            while sender
                .send((snapshot(&cluster, &nodes), clients(&mut cluster)))
                .is_ok()
            {
                let next = cluster.now().after(interval);
                // Without a quorum, the nodes that were last known still have metrics.
                if let Ok(current) = admin_addresses(&mut cluster) {
                    nodes = current;
                }
                while cluster.now() < next {
                    // No request is in flight, so this only sleeps.
                    let _idle = cluster.receive(POLL_INTERVAL);
                }
            }
        })?;
    Ok(receiver)
}

/// Returns the admin address of each node, or `None` for a node without one.
pub(crate) fn admin_addresses(
    cluster: &mut Cluster,
) -> Result<BTreeMap<NodeId, Option<AdminPort>>, Failure> {
    let nodes = Admin::new(cluster).quorum()?.listeners;
    // A single node is also at the bootstrap address, even if it advertises that of a proxy.
    let known = if nodes.len() == 1 {
        cluster.bootstrap().to_vec()
    } else {
        Vec::new()
    };
    let users = trusted_users(cluster, &known);
    let admin = |(node, listeners)| (node, AdminPort::of(listeners, &known, &users));
    Ok(nodes.into_iter().map(admin).collect_map())
}

/// Fetches the metrics of every node.
fn snapshot(cluster: &Cluster, nodes: &BTreeMap<NodeId, Option<AdminPort>>) -> Snapshot {
    let mut snapshot = Snapshot::new();
    // An older release ignores the parameter, and sends its whole page.
    let path = format!("/metrics?samples={}", SAMPLES.join(","));
    for (&node, address) in nodes {
        let page = match address {
            Some(address) => AdminClient::of(cluster)
                .get(address, &path)
                .map_err(|error| error.to_string()),
            None => Err("no metrics; set admin.listen".to_owned()),
        };
        snapshot.insert(node, page.map(|page| Counters::read(&page, cluster.now())));
    }
    snapshot
}
