//! `riverrun clients`: the busiest clients of all brokers. `top` and the console show the same rows.

use std::collections::BTreeMap;
use std::time::Duration;

use broker::causes::with_causes;
use client::admin::{self, ConfigResource};
use client::blocking::{Cluster, Peer, Retries};
use indicatif::HumanBytes;
use serde::{Deserialize, Serialize};
use serde_json::json;
use types::NodeId;
use types::name::host_and_port;

use crate::args::Common;
use crate::connect::{connect, refusal_code};
use crate::failure::Failure;
use crate::output::{Report, line};
use crate::table::Align::{Left, Right};
use crate::table::{Table, or_dash, truncated};

/// The time over which a command measures the rates. A node needs at least a second.
const MEASURING_TIME: Duration = Duration::from_millis(1100);

/// The most rows of the console's page.
pub(crate) const PAGE_ROWS_MAX: usize = 500;

/// The columns that a narrow terminal does without, least important first.
const OPTIONAL_COLUMNS: &[usize] = &[3, 11, 9, 10, 5, 1, 8];

/// The widest name in a table that must fit a terminal.
const NAME_WIDTH_MAX: usize = 32;

/// Arguments of `riverrun clients`.
#[derive(Debug, clap::Args)]
pub(crate) struct Clients {
    #[command(flatten)]
    common: Common,
    /// What the connections of a row have in common
    #[arg(long, value_enum, default_value = "client")]
    by: By,
    /// The number of rows to show
    #[arg(short = 'n', long, value_name = "COUNT", default_value = "30")]
    limit: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum By {
    /// The client ID, the user and the address
    Client,
    Address,
    User,
}

/// The connections of one client, to one node or to all.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[expect(clippy::struct_field_names, reason = "the names are those of the JSON")]
struct Client {
    client_id: Option<String>,
    user: Option<String>,
    address: Option<String>,
    /// Known if exactly one connection is open.
    port: Option<u16>,
    software: Option<String>,
    nodes: Vec<i32>,
    connections: u64,
    connects_per_second: f64,
    requests_per_second: f64,
    received_bytes_per_second: f64,
    sent_bytes_per_second: f64,
    errors_per_second: f64,
    connects: u64,
    requests: u64,
    received_bytes: u64,
    sent_bytes: u64,
    errors: u64,
    last_error: Option<String>,
    throttled: bool,
    throttled_ms: u64,
    #[serde(skip_serializing)]
    load: f64,
}

impl Client {
    fn add(&mut self, other: Self) {
        self.connections = self.connections.saturating_add(other.connections);
        self.port = self.port.or(other.port).filter(|_| self.connections == 1);
        self.software = self.software.take().or(other.software);
        self.nodes.extend(other.nodes);
        self.connects_per_second += other.connects_per_second;
        self.requests_per_second += other.requests_per_second;
        self.received_bytes_per_second += other.received_bytes_per_second;
        self.sent_bytes_per_second += other.sent_bytes_per_second;
        self.errors_per_second += other.errors_per_second;
        self.connects = self.connects.saturating_add(other.connects);
        self.requests = self.requests.saturating_add(other.requests);
        self.received_bytes = self.received_bytes.saturating_add(other.received_bytes);
        self.sent_bytes = self.sent_bytes.saturating_add(other.sent_bytes);
        self.errors = self.errors.saturating_add(other.errors);
        if other.errors_per_second > 0.0 || self.last_error.is_none() {
            self.last_error = other.last_error.or_else(|| self.last_error.take());
        }
        self.throttled |= other.throttled;
        self.throttled_ms = self.throttled_ms.saturating_add(other.throttled_ms);
        self.load += other.load;
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a rate is not negative, and its fraction is not shown"
    )]
    fn cells(&self, name_width: usize) -> [String; 12] {
        let bytes = |rate: f64| HumanBytes(rate as u64).to_string();
        let count = |rate: f64| format!("{rate:.*}", usize::from(rate > 0.0 && rate < 10.0));
        let name = |text: Option<&String>| match text {
            Some(text) if text.is_empty() => "(none)".to_owned(),
            Some(text) => truncated(text, name_width).into_owned(),
            None => "*".to_owned(),
        };
        let address = match (&self.address, self.port) {
            (Some(address), Some(port)) => host_and_port(address, port),
            (address, _) => address.clone().unwrap_or_else(|| "*".to_owned()),
        };
        [
            name(self.client_id.as_ref()),
            name(self.user.as_ref()),
            address,
            or_dash(self.software.as_ref().map(|it| truncated(it, name_width))),
            self.connections.to_string(),
            count(self.connects_per_second),
            count(self.requests_per_second),
            bytes(self.received_bytes_per_second),
            bytes(self.sent_bytes_per_second),
            self.errors.to_string(),
            if self.throttled { "yes" } else { "no" }.to_owned(),
            or_dash(self.last_error.as_ref()),
        ]
    }
}

/// What a node says about its report as a whole.
#[derive(Deserialize)]
struct Summary {
    complete: bool,
    truncated: bool,
}

/// The clients of a cluster, the busiest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listing {
    clients: Vec<Client>,
    /// Whether less busy clients are left out.
    is_truncated: bool,
    /// Why the clients of a node are missing.
    missing: BTreeMap<NodeId, String>,
    /// Why all clients are missing.
    failure: Option<String>,
}

impl Listing {
    /// Asks every broker. The rates cover the time since an earlier call that was at least a second ago.
    /// Fails if no broker reports its clients.
    pub(crate) fn ask(cluster: &mut Cluster, by: By) -> Result<Self, Failure> {
        let mut listing = Self::default();
        let mut all = BTreeMap::<_, Client>::new();
        let mut first_error = None;
        let nodes: Vec<NodeId> = cluster.metadata().brokers.keys().copied().collect();
        let mut has_report = false;
        for node in nodes {
            let (summary, clients) = match ask_node(cluster, node, by) {
                Ok(report) => report,
                Err(error) => {
                    listing.missing.insert(node, with_causes(&*error));
                    let is_refusal = error.downcast_ref().and_then(refusal_code).is_some();
                    if is_refusal || first_error.is_none() {
                        first_error = Some(error);
                    }
                    continue;
                }
            };
            has_report = true;
            listing.is_truncated |= summary.truncated;
            if !summary.complete {
                let reason = "one of its shards does not respond".to_owned();
                listing.missing.insert(node, reason);
            }
            for mut client in clients {
                client.nodes = vec![node.0];
                let key = [&client.client_id, &client.user, &client.address].map(Clone::clone);
                match all.get_mut(&key) {
                    Some(known) => known.add(client),
                    None => _ = all.insert(key, client),
                }
            }
        }
        if let Some(error) = first_error.filter(|_| !has_report) {
            return Err(error);
        }
        listing.clients = all.into_values().collect();
        (listing.clients).sort_by(|one, other| other.load.total_cmp(&one.load));
        Ok(listing)
    }

    pub(crate) fn failed(error: &Failure) -> Self {
        Self {
            failure: Some(with_causes(&**error)),
            ..Self::default()
        }
    }

    /// Like [`Self::ask`], with the rates of the next second.
    fn measure(cluster: &mut Cluster, by: By) -> Result<Self, Failure> {
        Self::ask(cluster, by)?;
        let end = cluster.now().after(MEASURING_TIME);
        while cluster.now() < end {
            // No request is in flight, so this only sleeps.
            let _idle = cluster.receive(end.since(cluster.now()));
        }
        Self::ask(cluster, by)
    }

    /// Formats the clients whose rate of requests and new connections `is_shown`.
    pub(crate) fn table(&self, width: usize, is_shown: fn(f64) -> bool) -> String {
        let mut table = Table::new([
            ("client", Left),
            ("user", Left),
            ("address", Left),
            ("software", Left),
            ("connections", Right),
            ("new/s", Right),
            ("requests/s", Right),
            ("written/s", Right),
            ("read/s", Right),
            ("errors", Right),
            ("throttled", Left),
            ("last error", Left),
        ]);
        let name_width = if width == usize::MAX {
            width
        } else {
            NAME_WIDTH_MAX
        };
        for client in &self.clients {
            if is_shown(client.requests_per_second + client.connects_per_second) {
                table.row(client.cells(name_width));
            }
        }
        table.fitted(width, OPTIONAL_COLUMNS)
    }

    /// Says what the table lacks.
    pub(crate) fn notes(&self) -> String {
        let missing = self.missing.iter();
        let missing =
            missing.map(|(node, why)| format!("the clients of node {node} are missing: {why}"));
        let truncated = "less busy clients are left out; see --limit and --by of riverrun clients";
        let truncated = self.is_truncated.then(|| truncated.to_owned());
        let notes = missing.chain(self.failure.clone()).chain(truncated);
        notes.map(|it| line(&it)).collect()
    }

    pub(crate) fn report(mut self, rows_max: usize) -> Report {
        self.is_truncated |= self.clients.len() > rows_max;
        self.clients.truncate(rows_max);
        let missing = self.missing.iter();
        let missing = missing.map(|(node, reason)| json!({ "node": node.0, "reason": reason }));
        Report {
            text: self.table(usize::MAX, |_| true) + &self.notes(),
            json: json!({
                "clients": self.clients,
                "truncated": self.is_truncated,
                "missing_nodes": missing.collect::<Vec<_>>(),
            }),
        }
    }
}

fn ask_node(
    cluster: &mut Cluster,
    node: NodeId,
    by: By,
) -> Result<(Summary, Vec<Client>), Failure> {
    let key = match by {
        By::Client => "riverrun.clients",
        By::Address => "riverrun.clients.by.address",
        By::User => "riverrun.clients.by.user",
    };
    let request = admin::describe_configs(&[ConfigResource::Broker(node)], Some(&[key]));
    // A node that is down must not delay the view of the others.
    let response =
        cluster.with_retries(Retries::Never, |it| it.call(Peer::Node(node), &request))?;
    let mut values = Vec::new();
    for (name, configs) in admin::configs(response) {
        let configs =
            configs.map_err(|error| client::Error::refused(format!("broker {name}"), error))?;
        values.extend(configs.into_iter().filter_map(|it| it.value));
    }
    let Some((summary, clients)) = values.split_first() else {
        return Err(
            "the broker reports no clients; it runs Kafka, or riverrun 0.7.0 or older".into(),
        );
    };
    let clients: Result<_, _> = clients.iter().map(|it| serde_json::from_str(it)).collect();
    Ok((serde_json::from_str(summary)?, clients?))
}

pub(crate) fn run(command: &Clients) -> Result<(), Failure> {
    let mut cluster = connect(&command.common.bootstrap)?;
    let listing = Listing::measure(&mut cluster, command.by)?;
    Ok(listing.report(command.limit).print(command.common.output)?)
}
