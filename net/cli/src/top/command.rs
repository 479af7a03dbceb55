//! Polls the metrics of all nodes and redraws the screen.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use client::admin::NodeListener;
use client::blocking::{Admin, Cluster};
use types::NodeId;

use super::counters::Counters;
use super::view::{Snapshot, text};
use crate::args::Bootstrap;
use crate::connect::connect;
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::output::Stdout;
use crate::{duration, http};

/// Arguments of `riverrun top`.
#[derive(Debug, clap::Args)]
pub(crate) struct Top {
    #[command(flatten)]
    pub(crate) bootstrap: Bootstrap,
    /// The refresh interval
    #[arg(short, long, value_name = "TIME", default_value = "2s", value_parser = duration::parse)]
    pub(crate) interval: Duration,
    /// Print once and exit
    #[arg(long)]
    pub(crate) once: bool,
}

/// The name of the listener that serves metrics.
const ADMIN_LISTENER: &str = "ADMIN";

/// The interval between checks for signals.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Moves the cursor to the top left corner, so that new output overwrites the old.
const HOME: &[u8] = b"\x1b[H";

/// These erase the rest of the line and the rest of the screen.
const ERASE_LINE: &str = "\x1b[K\n";
const ERASE_BELOW: &[u8] = b"\x1b[J";

/// Shows node activity until interrupted.
pub(crate) fn run(command: &Top) -> Result<(), Failure> {
    let mut cluster = connect(&command.bootstrap)?;
    let interrupt = Interrupt::listen()?;
    let is_interactive = std::io::stdout().is_terminal() && !command.once;
    let mut earlier = snapshot(&mut cluster)?;
    if is_interactive {
        let mut stdout = Stdout::open()?;
        stdout.write(HOME)?;
        stdout.write(ERASE_BELOW)?;
        stdout.flush()?;
    }
    loop {
        let next = cluster.now().after(command.interval);
        while cluster.now() < next {
            if interrupt.is_requested() {
                return Ok(());
            }
            // No request is in flight, so this only sleeps.
            let _idle = cluster.receive(POLL_INTERVAL);
        }
        let now = snapshot(&mut cluster)?;
        let text = text(&earlier, &now);
        let mut stdout = Stdout::open()?;
        if is_interactive {
            stdout.write(HOME)?;
            stdout.write(text.replace('\n', ERASE_LINE).as_bytes())?;
            stdout.write(ERASE_BELOW)?;
        } else {
            stdout.write(text.as_bytes())?;
        }
        stdout.flush()?;
        if command.once {
            return Ok(());
        }
        earlier = now;
    }
}

/// Returns the admin address of each node, or `None` for a node without one.
pub(crate) fn admin_addresses(
    cluster: &mut Cluster,
) -> Result<BTreeMap<NodeId, Option<String>>, Failure> {
    let nodes = Admin::new(cluster).quorum()?.listeners;
    let admin = |(node, listeners): (NodeId, Vec<NodeListener>)| {
        let found = listeners.iter().find(|it| it.name == ADMIN_LISTENER);
        (node, found.map(|it| format!("{}:{}", it.host, it.port)))
    };
    Ok(nodes.into_iter().map(admin).collect())
}

/// Fetches the metrics of every node.
fn snapshot(cluster: &mut Cluster) -> Result<Snapshot, Failure> {
    let mut snapshot = Snapshot::new();
    for (node, address) in admin_addresses(cluster)? {
        let page = match &address {
            Some(address) => http::get(address, "/metrics").map_err(|error| error.to_string()),
            None => Err("no metrics; set admin.listen".to_owned()),
        };
        snapshot.insert(node, page.map(|page| Counters::read(&page, cluster.now())));
    }
    Ok(snapshot)
}
