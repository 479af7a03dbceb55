//! Runs a [`Machine`] of the mirror on sockets.
//!
//! Each connection has a thread that connects, authenticates and writes, so a broker that hangs in
//! any of these steps delays no other.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use client::Error;
use client::blocking::{Clock, ClusterOptions, Exchange};
use client::connection::ClientResponse;
use client::request::RequestId;
use mirror::{Lane, Machine, Request, Route, Side};
use types::Monotonic;

/// A connection and its thread end after this time without a request. Brokers close idle
/// connections after ten minutes, which would make a request fail.
const IDLE_TIME_MAX: Duration = Duration::from_mins(5);

type Outcome = (RequestId, Result<ClientResponse, Error>);

/// The channels need no limit of their own, because a machine has one request at a time per route.
#[derive(Debug)]
pub(super) struct Driver<T> {
    machine: Machine<T>,
    source: ClusterOptions,
    target: ClusterOptions,
    /// The queue of each route's thread, and the time of its last request.
    routes: BTreeMap<Route, (Sender<Request>, Monotonic)>,
    outcomes: Receiver<Outcome>,
    sender: Sender<Outcome>,
    clock: Clock,
}

impl<T> Driver<T> {
    pub(super) fn new(machine: Machine<T>, source: ClusterOptions, target: ClusterOptions) -> Self {
        let (sender, outcomes) = channel();
        Self {
            machine,
            source,
            target,
            routes: BTreeMap::new(),
            outcomes,
            sender,
            clock: Clock::start(),
        }
    }

    pub(super) fn machine(&mut self) -> &mut Machine<T> {
        &mut self.machine
    }

    pub(super) fn now(&self) -> Monotonic {
        self.clock.now()
    }

    /// Runs the machine until it ends or `duration` has passed.
    pub(super) fn run_for(&mut self, duration: Duration) -> Option<T> {
        let until = self.now().after(duration);
        loop {
            if let Some(result) = self.machine.poll(self.now()) {
                return Some(result);
            }
            while let Some(request) = self.machine.next_request() {
                self.send(request);
            }
            let now = self.now();
            if now >= until {
                return None;
            }
            let wake_at = self.machine.wake_at().map_or(until, |it| it.min(until));
            // The channel never disconnects, because `self` holds a sender.
            let first = self.outcomes.recv_timeout(wake_at.since(now)).ok();
            for (id, result) in first.into_iter().chain(self.outcomes.try_iter()) {
                self.machine.complete(id, result);
            }
        }
    }

    fn send(&mut self, request: Request) {
        let (id, route, now) = (request.id, request.route.clone(), self.now());
        // The machine must learn of a new connection for records, so those are never replaced.
        self.routes.retain(|route, (_, used)| {
            route.lane == Lane::Records || now.since(*used) < IDLE_TIME_MAX
        });
        let queue = match self.routes.remove(&route) {
            Some((queue, _)) => queue,
            None => self.start(route.side),
        };
        if queue.send(request).is_ok() {
            self.routes.insert(route, (queue, now));
        } else {
            let _never_closed = self.sender.send((id, Err(Error::NotConnected)));
        }
    }

    /// Starts the thread of a route. If that fails, the queue is closed.
    fn start(&self, side: Side) -> Sender<Request> {
        let options = match side {
            Side::Source => self.source.clone(),
            Side::Target => self.target.clone(),
        };
        let ((queue, requests), outcomes) = (channel(), self.sender.clone());
        let builder = thread::Builder::new().name("mirror-write".to_owned());
        let _reported_by_the_queue = builder.spawn(move || serve(&options, &requests, &outcomes));
        queue
    }
}

fn serve(options: &ClusterOptions, requests: &Receiver<Request>, outcomes: &Sender<Outcome>) {
    let mut connected = None;
    for request in requests {
        let (id, result) = (request.id, call(options, &mut connected, &request));
        // The records are freed before the machine fetches more in their place.
        drop(request);
        if outcomes.send((id, result)).is_err() {
            return;
        }
    }
}

/// Leaves `connected` empty after a failure.
fn call(
    options: &ClusterOptions,
    connected: &mut Option<Exchange>,
    request: &Request,
) -> Result<ClientResponse, Error> {
    let mut exchange = if let Some(exchange) = connected.take() {
        exchange
    } else {
        let mut exchange = Exchange::new(ClusterOptions {
            request_timeout: request.timeout,
            ..options.clone()
        });
        exchange.open(None, &request.route.address)?;
        exchange
    };
    let response = exchange.call_encoded(None, |connection| request.encode(connection))?;
    *connected = Some(exchange);
    Ok(response)
}
