//! A background thread that finds partition leaders and connects to them during a run.
//!
//! Sender threads must not block on Metadata or on a connect, because that would delay all their
//! other batches.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, Sender, TryRecvError};
use std::time::Duration;

use super::cluster::{Cluster, Layout, Place};
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::topic::Topic;

/// The interval between Metadata requests.
const PAUSE: Duration = Duration::from_millis(10);

/// The time to wait for a leader's ApiVersions response.
const GREETING_WAIT: Duration = Duration::from_secs(1);

/// A request to find the leader of a flow's partition.
#[derive(Clone, Debug)]
pub(crate) struct Wish {
    /// The index of the requesting sender thread.
    pub(crate) thread: usize,
    pub(crate) flow: usize,
    /// Each producer has its own connections.
    pub(crate) producer: usize,
    pub(crate) place: Place,
    /// The nodes that the producer is already connected to.
    pub(crate) connected: Vec<i32>,
}

/// The result of a [`Lookup`].
#[derive(Debug)]
pub(crate) struct Home {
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
pub(crate) struct Guide {
    pub(crate) cluster: Cluster,
    pub(crate) topics: Vec<Topic>,
}

impl Guide {
    /// Resolves lookups until all sender threads have exited.
    pub(crate) fn run(mut self, wishes: &Receiver<Wish>, homes: &[Sender<Home>]) {
        let mut open = Vec::new();
        let mut control = None;
        loop {
            if open.is_empty() {
                match wishes.recv() {
                    Ok(wish) => open.push(wish),
                    Err(_) => return,
                }
            }
            loop {
                match wishes.try_recv() {
                    Ok(wish) => open.push(wish),
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return,
                }
            }
            if let Some(layout) = self.look(&mut control) {
                open = Self::lead_home(open, &layout, |thread, home| {
                    // This fails only if the sender thread has exited.
                    drop(homes[thread].send(home));
                });
            }
            clock::sleep(PAUSE);
        }
    }

    /// Fetches the topology, reconnecting first if the previous request failed.
    fn look(&mut self, control: &mut Option<Connection>) -> Option<Layout> {
        if control.is_none() {
            *control = self.cluster.connect_quickly();
        }
        let layout = Layout::ask(control.as_mut()?, &self.topics);
        if let Ok(layout) = &layout {
            self.cluster.learn(layout);
        } else {
            *control = None;
        }
        layout.ok()
    }

    /// Delivers a route for every lookup whose leader is reachable, and returns the remaining
    /// lookups.
    pub(crate) fn lead_home(
        wishes: Vec<Wish>,
        layout: &Layout,
        mut hand_over: impl FnMut(usize, Home),
    ) -> Vec<Wish> {
        let mut connected = BTreeSet::new();
        let mut silent = BTreeSet::new();
        let mut left = Vec::new();
        for wish in wishes {
            let Some(&node) = layout.leaders.get(&wish.place) else {
                left.push(wish);
                continue;
            };
            let is_connected = wish.connected.contains(&node)
                || connected.contains(&(wish.thread, wish.producer, node));
            let mut connection = None;
            if !is_connected {
                if !silent.contains(&node) {
                    connection = Self::greet(&layout.nodes[&node]).ok();
                }
                if connection.is_none() {
                    silent.insert(node);
                    left.push(wish);
                    continue;
                }
                connected.insert((wish.thread, wish.producer, node));
            }
            hand_over(
                wish.thread,
                Home {
                    flow: wish.flow,
                    producer: wish.producer,
                    node,
                    connection,
                },
            );
        }
        left
    }

    fn greet(address: &str) -> Result<Connection, Error> {
        Connection::open_within(address, GREETING_WAIT)
    }
}
