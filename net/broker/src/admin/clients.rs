//! Reports this node's busiest clients, as read-only broker configs that are returned only by name.
//! Kafka's protocol has no API for that.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use runtime::Queue;
use serde_json::{Value, json};
use server::{ClientKey, ClientLoad, Clients, Grouping};
use wire::messages::describe_configs::{RESOURCE_BROKER, Resource};

use crate::shard::Sharded;

const KEYS: [(&str, Grouping); 3] = [
    ("riverrun.clients", Grouping::Client),
    ("riverrun.clients.by.address", Grouping::Address),
    ("riverrun.clients.by.user", Grouping::User),
];

/// The most rows of a shard, and of the node.
const ROWS_MAX: usize = 200;

/// The most characters of a name that a client has chosen.
const TEXT_LENGTH_MAX: usize = 128;

/// A hung shard must not hold up the report of the others for longer.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Returns the key and its grouping if a resource asks for the clients and for nothing else.
pub(super) fn wanted(resource: &Resource) -> Option<(&'static str, Grouping)> {
    let [name] = resource.configuration_keys.as_deref()? else {
        return None;
    };
    let found = KEYS.into_iter().find(|it| it.0 == name);
    found.filter(|_| resource.resource_type == RESOURCE_BROKER)
}

/// Returns a JSON object that says what is missing, followed by one for each client.
pub(super) async fn report(clients: &Sharded<Clients>, grouping: Grouping) -> Vec<Value> {
    let look = move |_, it: Rc<Clients>| async move { busiest(it.look(grouping).await) };
    let deadline = runtime::now().after(WAIT_MAX);
    let pending = runtime::timeout(WAIT_MAX, clients.run_on_all(Queue::Latency, look)).await;
    let mut is_complete = pending.is_ok();
    let mut is_cut = false;
    let mut all = BTreeMap::<_, ClientLoad>::new();
    for shard in pending.unwrap_or_default() {
        let left = deadline.since(runtime::now());
        let Ok(Ok((rows, has_more))) = runtime::timeout(left, shard).await else {
            is_complete = false;
            continue;
        };
        is_cut |= has_more;
        for (key, load) in rows {
            *all.entry(key).or_default() += load;
        }
        runtime::yield_if_due().await;
    }
    let (rows, has_more) = busiest(all);
    let summary = json!({ "complete": is_complete, "truncated": is_cut || has_more });
    let rows = rows.iter().map(|(key, load)| row(key, load, grouping));
    [summary].into_iter().chain(rows).collect()
}

/// Returns the busiest rows in no order, and whether there were more.
fn busiest(all: BTreeMap<ClientKey, ClientLoad>) -> (Vec<(ClientKey, ClientLoad)>, bool) {
    let mut rows = Vec::from_iter(all);
    let has_more = rows.len() > ROWS_MAX;
    if has_more {
        rows.select_nth_unstable_by(ROWS_MAX, |one, other| {
            other.1.weight().total_cmp(&one.1.weight())
        });
        rows.truncate(ROWS_MAX);
    }
    (rows, has_more)
}

fn row(key: &ClientKey, load: &ClientLoad, grouping: Grouping) -> Value {
    let cut = |text: &str| text.chars().take(TEXT_LENGTH_MAX).collect::<String>();
    let software = (load.software.as_ref()).filter(|_| grouping == Grouping::Client);
    json!({
        "address": key.address.map(|it| it.to_string()),
        "port": load.port.filter(|_| load.connections == 1 && key.address.is_some()),
        "user": key.user.as_ref().map(|it| cut(it.name())),
        "client_id": key.client_id.as_ref().map(types::ClientId::as_str),
        "software": software.map(|it| format!("{} {}", cut(&it.name), cut(&it.version))),
        "connections": load.connections,
        "connects_per_second": load.rates.connects,
        "requests_per_second": load.rates.requests,
        "received_bytes_per_second": load.rates.received,
        "sent_bytes_per_second": load.rates.sent,
        "errors_per_second": load.rates.errors,
        "connects": load.total.connects,
        "requests": load.total.requests,
        "received_bytes": load.total.received,
        "sent_bytes": load.total.sent,
        "errors": load.total.errors,
        "last_error": load.last_error,
        "throttled": load.is_throttled,
        "throttled_ms": load.total.throttled_ms,
        "load": load.weight(),
    })
}
