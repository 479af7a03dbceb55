//! Scripts, which list the requests to send and when their responses are due.

use std::fmt;

use crate::messages::VersionedApi;
use crate::tree::Tree;

/// A placeholder for the run's name, which keeps runs against the same broker apart. It is as long
/// as the real name, so substitution does not change any lengths.
pub(crate) const RUN: &str = "~run~~";

/// An ID that no topic has. Other unknown IDs differ from it only in the first two bytes.
pub(crate) const UNKNOWN_ID: [u8; 16] = [7; 16];

/// Returns an ID that no topic has. It is distinct for each `number` below 2^16.
pub(crate) fn unknown_id(number: usize) -> [u8; 16] {
    let mut id = UNKNOWN_ID;
    [id[0], id[1], ..] = number.to_le_bytes();
    id
}

/// The number of connections to node 1.
pub(crate) const CONNECTIONS: usize = 8;

/// The connection for requests that do not come from a group member. Members use the lower indexes.
pub(crate) const ADMIN_CONNECTION: usize = CONNECTIONS - 2;

/// The connection for long-polling fetches.
pub(crate) const FETCH_CONNECTION: usize = CONNECTIONS - 1;

/// The connections to nodes 2 and 3 of a cluster.
pub(crate) const OTHER_NODE_CONNECTIONS: [usize; 2] = [CONNECTIONS, CONNECTIONS + 1];

/// The number of nodes on each side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Nodes {
    One,
    Three,
}

/// One request of a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    /// The ID that other steps refer to. It does not change when earlier steps are dropped.
    pub(crate) id: usize,
    /// The index of the connection to send it on.
    pub(crate) connection: usize,
    pub(crate) api: VersionedApi,
    pub(crate) body: Tree,
    pub(crate) due: Due,
    /// The parked steps whose responses become due after this step.
    pub(crate) releases: Vec<usize>,
}

/// The point at which a response is expected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// Before the next request is sent.
    Now,
    /// When another step releases it. Until then, the request is parked.
    Released,
    /// Like `Released`, but the next request waits until `group` is rebalancing with `members`
    /// members.
    ReleasedOnceRebalancing { group: String, members: usize },
}

/// The steps generated from one seed, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Script {
    pub(crate) seed: u64,
    pub(crate) steps: Vec<Step>,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let VersionedApi { key, version } = self.api;
        write!(
            f,
            "step {}, connection {}: {key} {version} {}",
            self.id, self.connection, self.body
        )
    }
}
