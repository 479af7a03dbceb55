//! The state that the shipped clients of a run share.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use client::metadata::{self, Metadata};

use crate::checkers::claims::Claims;
use crate::harness::caller::{self, Client};
use crate::harness::context::{ClientContext, SHIPPED_TOPIC};

pub(super) const TOPIC: &str = SHIPPED_TOPIC;

pub(super) const PARTITIONS: [i32; 2] = [0, 1];

/// The topic's `max.message.bytes`.
pub(super) const BATCH_SIZE_MAX: usize = 4_096;

pub(super) struct State {
    pub(super) context: Rc<ClientContext>,
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) claims: RefCell<Claims>,
    /// The number of sessions that have begun.
    pub(super) sessions: Cell<u32>,
    /// Whether the last session has ended.
    pub(super) is_written: Cell<bool>,
}

impl Client for State {
    fn context(&self) -> &ClientContext {
        &self.context
    }

    fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }
}

pub(super) type Caller = caller::Caller<Rc<State>>;

impl Caller {
    /// Asks a random node once, and leaves the metadata as it is if that node does not respond.
    pub(super) async fn refresh(&mut self, known: &mut Metadata) {
        let request = metadata::request(Some(&[TOPIC]), false);
        if let Some(response) = self.call_any(&request).await {
            known.update(response);
        }
    }

    pub(super) async fn await_topic(&mut self, known: &mut Metadata) {
        while !known.topics.contains_key(TOPIC) {
            self.refresh(known).await;
            if !known.topics.contains_key(TOPIC) {
                self.back_off().await;
            }
        }
    }

    pub(super) fn trace(&self, what: &str) {
        (self.state.context).trace(runtime::now(), &format!("shipped client: {what}"));
    }
}
