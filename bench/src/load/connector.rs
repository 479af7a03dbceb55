//! A background thread that finds partition leaders and connects to them during a run.
//!
//! Sender threads must not block on Metadata or on a connect, because that would delay all their
//! other batches.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, Sender, TryRecvError};
use std::time::Duration;

use super::cluster::{Cluster, PartitionKey, Topology};
use crate::clock;
use crate::connection::Connection;
use crate::topic::Topic;

/// The interval between Metadata requests.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The time to wait for a leader's ApiVersions response.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// A request to find the leader of a flow's partition.
#[derive(Clone, Debug)]
pub(crate) struct Lookup {
    /// The index of the requesting sender thread.
    pub(crate) thread: usize,
    pub(crate) flow: usize,
    /// Each producer has its own connections.
    pub(crate) producer: usize,
    pub(crate) partition: PartitionKey,
    /// The nodes that the producer is already connected to.
    pub(crate) connected: Vec<i32>,
}

/// The result of a [`Lookup`].
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) flow: usize,
    pub(crate) producer: usize,
    /// The node ID of the leader.
    pub(crate) node: i32,
    /// A new connection to the leader. `None` if the producer already has one, or gets one with the
    /// route of another flow.
    pub(crate) connection: Option<Connection>,
}

/// Resolves lookups for all sender threads of a run.
#[derive(Debug)]
pub(crate) struct Connector {
    pub(crate) cluster: Cluster,
    pub(crate) topics: Vec<Topic>,
}

impl Connector {
    /// Resolves lookups until all sender threads have exited.
    pub(crate) fn run(mut self, lookups: &Receiver<Lookup>, routes: &[Sender<Route>]) {
        let mut pending = Vec::new();
        let mut control = None;
        loop {
            if pending.is_empty() {
                match lookups.recv() {
                    Ok(lookup) => pending.push(lookup),
                    Err(_) => return,
                }
            }
            loop {
                match lookups.try_recv() {
                    Ok(lookup) => pending.push(lookup),
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return,
                }
            }
            if let Some(topology) = self.fetch_topology(&mut control) {
                pending = Self::resolve(pending, &topology, Self::connect, |thread, route| {
                    // This fails only if the sender thread has exited.
                    drop(routes[thread].send(route));
                });
            }
            clock::sleep(POLL_INTERVAL);
        }
    }

    /// Fetches the topology, reconnecting first if the previous request failed.
    fn fetch_topology(&mut self, control: &mut Option<Connection>) -> Option<Topology> {
        if control.is_none() {
            *control = self.cluster.try_connect();
        }
        let topology = self.cluster.topology(control.as_mut()?, &self.topics);
        if let Ok(topology) = &topology {
            self.cluster.add_brokers(topology);
        } else {
            *control = None;
        }
        topology.ok()
    }

    /// Delivers a route for every lookup whose leader is reachable, and returns the remaining
    /// lookups.
    pub(crate) fn resolve(
        lookups: Vec<Lookup>,
        topology: &Topology,
        mut connect: impl FnMut(&str) -> Option<Connection>,
        mut deliver: impl FnMut(usize, Route),
    ) -> Vec<Lookup> {
        let mut connected = BTreeSet::new();
        let mut unreachable = BTreeSet::new();
        let mut remaining = Vec::new();
        for lookup in lookups {
            let Some(&node) = topology.leaders.get(&lookup.partition) else {
                remaining.push(lookup);
                continue;
            };
            let is_connected = lookup.connected.contains(&node)
                || connected.contains(&(lookup.thread, lookup.producer, node));
            let mut connection = None;
            if !is_connected {
                if !unreachable.contains(&node) {
                    connection = connect(&topology.nodes[&node]);
                }
                if connection.is_none() {
                    unreachable.insert(node);
                    remaining.push(lookup);
                    continue;
                }
                connected.insert((lookup.thread, lookup.producer, node));
            }
            deliver(
                lookup.thread,
                Route {
                    flow: lookup.flow,
                    producer: lookup.producer,
                    node,
                    connection,
                },
            );
        }
        remaining
    }

    pub(crate) fn connect(address: &str) -> Option<Connection> {
        Connection::open_with_timeout(address, HANDSHAKE_TIMEOUT).ok()
    }
}
