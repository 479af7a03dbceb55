//! A sender thread. It drives the connections of its producers, and sleeps until a batch is due or
//! a response arrives.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use types::{ErrorCode, Monotonic};
use wire::Message;
use wire::api::ApiKey;
use wire::header::ResponseHeader;
use wire::messages::produce;

use super::channel::Channel;
use super::checker::FlowLog;
use super::cluster::{self, PartitionKey};
use super::compaction::Acknowledged;
use super::connector::{Lookup, Route};
use super::control::Control;
use super::dispatcher::{Dispatcher, LoopMode, PendingBatch};
use super::envelope::Envelope;
use super::ledger::{Ack, Ledger};
use super::meter::Meter;
use super::overhang::Overhang;
use super::preset::Preset;
use super::queues::Queues;
use super::ranges::Ranges;
use super::stamp::{BatchId, Stamps};
use super::template::{BatchTemplate, Contents, Sequenced};
use crate::clock;
use crate::connection::{Connection, RESPONSE_TIMEOUT};
use crate::error::Error;
use crate::incidents::INCIDENTS;
use crate::interrupt;
use crate::pacer::Slips;
use crate::poller::Poller;
use crate::tally::{Volume, Window};
use crate::topic::Topic;
use crate::units;
use crate::workload::Acks;

/// The maximum number of requests to send before polling for responses.
const BURST_MAX: usize = 64;

/// The longest sleep while a flow is waiting for a route.
const ROUTE_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The longest sleep, which bounds the time to notice that the run was stopped.
const SLEEP_MAX: Duration = Duration::from_millis(200);

/// The time to wait for outstanding responses after the end of a run, and after a signal.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const INTERRUPTED_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection is closed if a response takes this long, as in Kafka's clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A closed loop fails if nothing is acknowledged for this long. This matches the delivery timeout
/// of Kafka's producer.
const STALL_MAX: Duration = Duration::from_mins(2);

/// The stream of batches from one producer to one partition.
#[derive(Debug)]
pub(crate) struct Flow {
    /// Its index among all flows of the run.
    pub(crate) id: usize,
    pub(crate) producer: usize,
    pub(crate) partition: PartitionKey,
    /// The ID and epoch of an idempotent producer.
    pub(crate) identity: Option<(i64, i16)>,
    /// The batch that has sequence number 0 in the current epoch.
    pub(crate) epoch_start: u64,
    /// Whether the broker must recognize the batches that are resent. A new epoch ends that.
    pub(crate) is_deduplicated: bool,
    pub(crate) log: FlowLog,
}

impl Flow {
    /// Numbers a batch. All earlier batches of the flow have `batch_records` records.
    fn sequenced(&self, batch: u64, batch_records: u64) -> Sequenced {
        let Some((producer_id, epoch)) = self.identity else {
            return Sequenced::NONE;
        };
        let sequence = ((batch - self.epoch_start) * batch_records) & 0x7fff_ffff;
        Sequenced {
            producer_id,
            epoch,
            sequence: i32::try_from(sequence).expect("31 bits fit"),
        }
    }
}

/// A producer's connection to one node.
#[derive(Debug)]
struct Link {
    channel: Channel,
    envelope: Envelope,
    producer: usize,
    node: i32,
    version: i16,
    /// The correlation IDs of the next request and of the next expected response.
    sent: i32,
    received: i32,
}

/// The settings that all threads of a run share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunContext<'a> {
    pub(crate) topics: &'a [Topic],
    pub(crate) acks: Acks,
    pub(crate) preset: Option<Preset>,
    pub(crate) control: &'a Control,
    pub(crate) ledger: &'a Ledger,
    pub(crate) queues: &'a Queues,
    pub(crate) stamps: &'a Stamps,
    /// The due time of the first record.
    pub(crate) start: Monotonic,
    pub(crate) window: Window,
    pub(crate) deadline: Deadline,
}

/// The time at which a run abandons unacknowledged batches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    pub(crate) at: Monotonic,
    /// Set if the run must send all of its records, however slow the broker is.
    pub(crate) follows_progress: bool,
}

impl Deadline {
    /// Takes the time of an acknowledgement.
    fn defer(&mut self, now: Monotonic) {
        if self.follows_progress {
            self.at = self.at.max(now.after(REQUEST_TIMEOUT));
        }
    }

    /// Moves the deadline forward for a run that has been stopped.
    pub(crate) fn shorten(&mut self, now: Monotonic) {
        let limit = if interrupt::is_set() {
            INTERRUPTED_DRAIN_TIMEOUT
        } else {
            DRAIN_TIMEOUT
        };
        self.at = self.at.min(now.after(limit));
        self.follows_progress = false;
    }
}

/// A sender thread's results, apart from its per-second counts.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) slips: Slips,
    /// The batches that were resent.
    pub(crate) resent: Volume,
    /// The number of records that were sent but never acknowledged, and so may be in the log.
    pub(crate) in_doubt: u64,
    /// The number of records that were never acknowledged.
    pub(crate) unacked: u64,
    /// With acks=0, the time at which the brokers had read the last request.
    pub(crate) processed_at: Monotonic,
    pub(crate) overhang: Overhang,
    /// The log of each flow, with its index in the run.
    pub(crate) logs: Vec<(usize, FlowLog)>,
}

/// A sender thread's channels to and from the connector.
#[derive(Debug)]
pub(crate) struct ConnectorHandle {
    pub(crate) thread: usize,
    pub(crate) lookups: mpsc::Sender<Lookup>,
    pub(crate) routes: Receiver<Route>,
}

/// The state of one sender thread.
#[derive(Debug)]
pub(crate) struct Sender<'a> {
    context: RunContext<'a>,
    mode: LoopMode,
    dispatcher: Dispatcher,
    flows: Vec<Flow>,
    links: Vec<Option<Link>>,
    /// The index of each open link, by producer and node.
    open_links: BTreeMap<(usize, i32), usize>,
    template: BatchTemplate,
    poller: Poller,
    meter: Meter,
    connector: ConnectorHandle,
    unrouted_flows: usize,
    /// The bytes of batches that may still be sent.
    bytes_left: u64,
    /// The time of the last acknowledgement.
    progress_at: Monotonic,
    outcome: Outcome,
}

impl<'a> Sender<'a> {
    /// Creates the thread's state. The caller supplies the initial routes with
    /// [`Self::apply_route`].
    pub(crate) fn new(
        context: RunContext<'a>,
        mode: LoopMode,
        dispatcher: Dispatcher,
        (flows, template): (Vec<Flow>, BatchTemplate),
        (meter, connector): (Meter, ConnectorHandle),
    ) -> Result<Self, Error> {
        Ok(Self {
            context,
            mode,
            dispatcher,
            unrouted_flows: flows.len(),
            bytes_left: context.preset.map_or(u64::MAX, |it| it.bytes_max),
            flows,
            links: Vec::new(),
            open_links: BTreeMap::new(),
            template,
            poller: Poller::new()?,
            meter,
            connector,
            progress_at: context.start,
            outcome: Outcome {
                slips: Slips::new(),
                resent: Volume::default(),
                in_doubt: 0,
                unacked: 0,
                processed_at: Monotonic::ZERO,
                overhang: Overhang::default(),
                logs: Vec::new(),
            },
        })
    }

    /// Routes a flow's batches to the leader that the connector found.
    pub(crate) fn apply_route(&mut self, route: Route) -> Result<(), Error> {
        let Route {
            flow,
            producer,
            node,
            connection,
        } = route;
        let mut link = self.open_links.get(&(producer, node)).copied();
        if link.is_none()
            && let Some(connection) = connection
        {
            link = Some(self.open(flow, node, connection)?);
        }
        let Some(link) = link else {
            // The connection broke while the lookup was pending.
            drop(self.connector.lookups.send(self.lookup(flow)));
            return Ok(());
        };
        self.unrouted_flows -= 1;
        self.dispatcher.attach(flow, link);
        Ok(())
    }

    fn open(&mut self, flow: usize, node: i32, connection: Connection) -> Result<usize, Error> {
        let version = connection.version(ApiKey::Produce)?;
        let channel = Channel::new(connection)?;
        let link = self.dispatcher.add_link();
        self.poller.add(channel.tcp(), link)?;
        let Flow {
            producer,
            partition,
            ..
        } = self.flows[flow];
        self.open_links.insert((producer, node), link);
        self.links.push(Some(Link {
            channel,
            envelope: Envelope::new(
                &self.context.topics[partition.0],
                self.context.acks,
                version,
            )?,
            producer,
            node,
            version,
            sent: 0,
            received: 0,
        }));
        Ok(link)
    }

    /// Runs until every batch has been acknowledged or the deadline passes.
    pub(crate) fn run(mut self) -> Result<Outcome, Error> {
        clock::sleep_until(self.context.start);
        let mut ready = Vec::new();
        let mut request = Vec::new();
        loop {
            while let Ok(route) = self.connector.routes.try_recv() {
                self.apply_route(route)?;
            }
            if self.context.control.is_stopped() {
                self.dispatcher.stop(clock::now());
                self.context.deadline.shorten(clock::now());
            }
            let is_busy = self.send_due(&mut request)?;
            let now = clock::now();
            if now >= self.meter.rotate_at() {
                self.meter.rotate(now);
                self.expire_links(now)?;
                self.check_progress(now)?;
            }
            if self.dispatcher.is_done(now) {
                break;
            }
            if now >= self.context.deadline.at {
                self.abandon(now);
                break;
            }
            let until = if is_busy { now } else { self.sleep_until(now) };
            self.poller.wait(until, &mut ready)?;
            for &link in &ready {
                if let Err(error) = self.handle_ready(link, &mut request) {
                    self.disconnect(link, error)?;
                }
            }
        }
        if self.context.acks == Acks::None {
            let channels = self.links.into_iter().flatten().map(|it| it.channel);
            match Channel::wait_until_processed(channels.collect()) {
                Err(error) if self.context.preset.is_some() => return Err(error),
                Err(error) => INCIDENTS.survived(&error),
                Ok(()) => {}
            }
            self.outcome.processed_at = clock::now();
        }
        let log = |mut flow: Flow| {
            if flow.is_deduplicated {
                flow.log.resent = Ranges::default();
            }
            (flow.id, flow.log)
        };
        self.outcome.logs = self.flows.into_iter().map(log).collect();
        self.meter.finish();
        self.outcome.slips = self.dispatcher.slips;
        Ok(self.outcome)
    }

    fn sleep_until(&self, now: Monotonic) -> Monotonic {
        let mut until = self
            .meter
            .rotate_at()
            .min(self.context.deadline.at)
            .min(now.after(SLEEP_MAX));
        if let Some(due) = self.dispatcher.wake_at() {
            until = until.min(due);
        }
        if self.unrouted_flows > 0 {
            until = until.min(now.after(ROUTE_POLL_INTERVAL));
        }
        until
    }

    /// Sends a burst of due batches and returns whether more may be due.
    fn send_due(&mut self, request: &mut Vec<PendingBatch>) -> Result<bool, Error> {
        for _ in 0..BURST_MAX {
            if self.bytes_left == 0 {
                self.dispatcher.stop(clock::now());
            }
            let Some(link) = self.dispatcher.next(clock::now(), request) else {
                return Ok(false);
            };
            self.send(link, request)?;
        }
        Ok(true)
    }

    fn send(&mut self, index: usize, request: &mut Vec<PendingBatch>) -> Result<(), Error> {
        let now = clock::now();
        let stamps = self.context.stamps;
        let link = self.links[index].as_mut().expect("the link is open");
        link.envelope.begin(link.sent, request.len());
        let mut is_written = Ok(true);
        for (position, item) in request.iter().enumerate() {
            let flow = &mut self.flows[item.flow];
            flow.log.sent += item.records;
            if item.is_sealed {
                flow.log
                    .resent
                    .insert(stamps.sequences(item.batch, 0..item.records));
            }
            let id = BatchId {
                flow: flow.id,
                batch: item.batch,
            };
            let contents = Contents {
                records: item.records,
                stamp: stamps.encode(id, item.since),
                timestamp: stamps.timestamp_of(item.since),
                sequenced: flow.sequenced(item.batch, self.mode.batch_records()),
            };
            let batch = self.template.batch(stamps, contents)?;
            self.bytes_left = self.bytes_left.saturating_sub(units::count(batch.len()));
            if position + 1 < request.len() {
                link.envelope.push(flow.partition.1, batch);
            } else {
                is_written = link
                    .channel
                    .send(&link.envelope.finish(flow.partition.1, batch));
            }
        }
        link.sent = link.sent.wrapping_add(1);
        let is_blocked = !matches!(is_written, Ok(true));
        self.dispatcher.sent(index, request, now, is_blocked);
        match is_written {
            Ok(true) => {}
            Ok(false) => {
                self.poller.watch_writes(link.channel.tcp(), index, true)?;
            }
            Err(error) => return self.disconnect(index, error.into()),
        }
        if self.context.acks == Acks::None {
            self.dispatcher.pop_in_flight(index, request);
            self.count(request, now);
        }
        Ok(())
    }

    /// Flushes a blocked socket and handles the responses that have arrived.
    fn handle_ready(&mut self, index: usize, request: &mut Vec<PendingBatch>) -> Result<(), Error> {
        let Some(link) = &mut self.links[index] else {
            return Ok(());
        };
        if self.dispatcher.is_blocked(index) && link.channel.flush()? {
            self.poller.watch_writes(link.channel.tcp(), index, false)?;
            self.dispatcher.unblocked(index);
        }
        link.channel.receive()?;
        let now = clock::now();
        while let Some(link) = &mut self.links[index]
            && let Some(frame) = link.channel.frame()?
        {
            let api = ApiKey::Produce.api();
            let (header, body) = ResponseHeader::parse(&frame, api, link.version)?;
            if header.correlation_id != link.received {
                return Err(Error::Client(client::Error::UnexpectedResponse {
                    got: header.correlation_id,
                    want: Some(link.received),
                }));
            }
            link.received = link.received.wrapping_add(1);
            let response = produce::Response::decode(&body, link.version)?;
            INCIDENTS.throttle(response.throttle_time_ms);
            let node = link.node;
            self.dispatcher.pop_in_flight(index, request);
            let rejected = self.settle(request, response, node, now)?;
            if rejected
                .iter()
                .any(|it| self.flows[it.flow].identity.is_some())
            {
                // Sequence numbers must arrive in order, so the batches behind these are resent
                // too, on a new connection.
                self.close(index);
            }
            for item in rejected {
                self.retry(item);
            }
        }
        Ok(())
    }

    /// Counts the batches of a request that its response accepts, and returns the others. Fails
    /// unless the response has exactly the request's partitions.
    fn settle(
        &mut self,
        request: &mut Vec<PendingBatch>,
        response: produce::Response,
        node: i32,
        now: Monotonic,
    ) -> Result<Vec<PendingBatch>, Error> {
        let unexpected =
            || Error::Usage("a Produce response does not have the partitions of its request");
        let first = request.first().ok_or_else(unexpected)?;
        let topic = &self.context.topics[self.flows[first.flow].partition.0];
        let is_own = response
            .responses
            .iter()
            .all(|it| topic.is(&it.name, it.topic_id));
        let results = response
            .responses
            .into_iter()
            .flat_map(|it| it.partition_responses);
        let mut results: Vec<_> = results.collect();
        let partition = |it: &PendingBatch| self.flows[it.flow].partition.1;
        results.sort_unstable_by_key(|it| it.index);
        request.sort_unstable_by_key(partition);
        if !is_own
            || !results
                .iter()
                .map(|it| it.index)
                .eq(request.iter().map(partition))
        {
            return Err(unexpected());
        }
        let mut rejected = Vec::new();
        for (&item, result) in request.iter().zip(results) {
            if self.is_accepted(item, result.error_code)? {
                // Clients take only -1 for an unknown offset.
                if result.base_offset < -1 {
                    return Err(Error::Usage("a Produce response has a negative offset"));
                }
                let ack = Ack {
                    node,
                    offset: result.base_offset,
                    records: item.records,
                };
                self.place(item, ack, now);
                let log = &mut self.flows[item.flow].log;
                log.append_times.add(item.batch, result.log_append_time_ms);
            } else {
                rejected.push(item);
            }
        }
        request.retain(|it| !rejected.contains(it));
        self.count(request, now);
        Ok(rejected)
    }

    /// Records the offset of an acknowledged batch.
    fn place(&mut self, item: PendingBatch, ack: Ack, now: Monotonic) {
        let batch = Acknowledged {
            batch: item.batch,
            ready_at: item.since,
            sequences: self.sequences(item),
            offset: ack.offset,
        };
        let flow = &mut self.flows[item.flow];
        let since = item.since.max(self.context.window.start);
        self.context
            .ledger
            .acknowledge(flow.partition, ack, since, now);
        flow.log
            .last
            .push(batch, self.context.stamps.streams[flow.id].key_count());
        let id = BatchId {
            flow: flow.id,
            batch: item.batch,
        };
        flow.log
            .place(self.template.shape(), id, item.records, ack.offset);
    }

    /// Returns whether a batch is in the log, or must be resent. Fails if resending cannot help.
    fn is_accepted(&mut self, item: PendingBatch, code: i16) -> Result<bool, Error> {
        if let Err(error) = Error::check(ApiKey::Produce, code) {
            INCIDENTS.survived(&error);
        }
        let flow = &mut self.flows[item.flow];
        match (ErrorCode::from_wire(code), &mut flow.identity) {
            (Some(ErrorCode::DuplicateSequenceNumber), Some(_)) => Ok(true),
            // The broker has lost earlier batches. Like Kafka's producer, go on in a new epoch.
            (
                Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId),
                Some((_, epoch)),
            ) if *epoch < i16::MAX => {
                *epoch += 1;
                flow.epoch_start = item.batch;
                flow.is_deduplicated = false;
                Ok(false)
            }
            _ => match Error::check(ApiKey::Produce, code) {
                Err(error) if self.can_resend(&error) => Ok(false),
                result => result.map(|()| true),
            },
        }
    }

    fn can_resend(&self, error: &Error) -> bool {
        self.context.preset.is_none() && cluster::is_retriable(error)
    }

    fn sequences(&self, item: PendingBatch) -> Range<u64> {
        self.context.stamps.sequences(item.batch, 0..item.records)
    }

    /// Counts the acknowledged batches of a request. Those of the warm-up have no latency.
    fn count(&mut self, request: &[PendingBatch], now: Monotonic) {
        let mut volume = Volume::default();
        let mut warm_up = Volume::default();
        self.meter.rotate(now);
        for &item in request {
            self.progress_at = now;
            let sequences = self.sequences(item);
            let context = &mut self.context;
            context.deadline.defer(now);
            let flow = &mut self.flows[item.flow];
            flow.log.acked.insert(sequences);
            flow.log
                .timestamps
                .add(item.batch, context.stamps.timestamp_of(item.since).0);
            context
                .control
                .acked
                .fetch_add(item.records, Ordering::Relaxed);
            let overhang = &mut self.outcome.overhang;
            let Queues { ready, acked, .. } = context.queues;
            ready.add(item.records, item.since, Duration::ZERO);
            acked.add(item.records, now, now.since(item.since));
            let id = BatchId {
                flow: flow.id,
                batch: item.batch,
            };
            if self.dispatcher.first_due(item).unwrap_or(now) < context.window.start {
                warm_up.add(self.template.volume(id, item.records));
                if now >= context.window.start {
                    self.dispatcher
                        .latencies(item, context.window.start, |age, _| {
                            overhang.early_records += u64::from(age.is_zero());
                        });
                }
                continue;
            }
            overhang.linger = overhang.linger.max(item.since.since(context.window.end));
            let is_per_request = context.preset.is_some();
            if context.acks != Acks::None && (!is_per_request || volume.batches == 0) {
                self.dispatcher.latencies(item, now, |latency, records| {
                    self.meter
                        .record(latency, if is_per_request { 1 } else { records });
                });
            }
            volume.add(self.template.volume(id, item.records));
        }
        if warm_up.batches > 0 {
            self.meter
                .count_warm_up((volume.batches == 0).into(), warm_up, now);
        }
        if volume.batches > 0 {
            self.meter.count(volume, now);
        }
    }

    /// Requeues a rejected batch and looks up its partition's leader again.
    fn retry(&mut self, item: PendingBatch) {
        self.outcome.resent.batches += 1;
        self.outcome.resent.records += item.records;
        if self.dispatcher.detach(item.flow) {
            self.unrouted_flows += 1;
            drop(self.connector.lookups.send(self.lookup(item.flow)));
        }
        self.dispatcher.retry(item);
    }

    /// Closes a broken connection and looks up the leaders of its partitions. Fails if `error` is
    /// not retriable.
    fn disconnect(&mut self, link: usize, error: Error) -> Result<(), Error> {
        if !self.can_resend(&error) {
            return Err(error);
        }
        INCIDENTS.survived(&error);
        self.close(link);
        Ok(())
    }

    fn close(&mut self, link: usize) {
        if let Some(it) = self.links[link].take() {
            self.open_links.remove(&(it.producer, it.node));
        }
        let (flows, resent) = self.dispatcher.close_link(link);
        self.outcome.resent.add(resent);
        self.unrouted_flows += flows.len();
        for flow in flows {
            if self.context.acks == Acks::None {
                // The broker may still process the old connection's requests after the new ones.
                let log = &mut self.flows[flow].log;
                log.resent.insert(0..log.acked.end());
            }
            drop(self.connector.lookups.send(self.lookup(flow)));
        }
    }

    fn check_progress(&self, now: Monotonic) -> Result<(), Error> {
        let is_stalled = now.since(self.progress_at) > STALL_MAX;
        match self.mode {
            LoopMode::Closed(_) if is_stalled => Err(Error::NoProgress {
                seconds: STALL_MAX.as_secs(),
            }),
            _ => Ok(()),
        }
    }

    fn expire_links(&mut self, now: Monotonic) -> Result<(), Error> {
        let limit = self
            .context
            .preset
            .map_or(REQUEST_TIMEOUT, |_| RESPONSE_TIMEOUT);
        for link in 0..self.links.len() {
            let oldest = self.dispatcher.oldest(link);
            if oldest.is_some_and(|sent| now.since(sent.at) > limit) {
                self.disconnect(link, Error::Connection(ErrorKind::TimedOut.into()))?;
            }
        }
        Ok(())
    }

    /// Records unacknowledged batches with the time that they have waited so far. Omitting them
    /// would make the result look better than it is.
    fn abandon(&mut self, now: Monotonic) {
        let Self {
            dispatcher,
            meter,
            outcome,
            context,
            flows,
            ..
        } = self;
        dispatcher.abandon(now, |dispatcher, item| {
            context.ledger.abandon(
                flows[item.flow].partition,
                item.since.max(context.window.start),
                now,
            );
            outcome.in_doubt += if item.is_sealed { item.records } else { 0 };
            match dispatcher.first_due(item) {
                None => outcome.unacked += item.records,
                Some(due) if due >= context.window.start => {
                    outcome.unacked += item.records;
                    dispatcher
                        .latencies(item, now, |latency, records| meter.record(latency, records));
                }
                Some(_) => {}
            }
        });
    }

    fn lookup(&self, flow: usize) -> Lookup {
        let it = &self.flows[flow];
        let own_links = self
            .open_links
            .range((it.producer, i32::MIN)..=(it.producer, i32::MAX));
        Lookup {
            thread: self.connector.thread,
            flow,
            producer: it.producer,
            partition: it.partition,
            connected: own_links.map(|(&(_, node), _)| node).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fixed_number_of_records_gets_more_time_with_each_acknowledgement_until_it_is_stopped() {
        let at = |seconds| Monotonic::from_start(Duration::from_secs(seconds));
        let mut deadline = Deadline {
            at: at(11),
            follows_progress: true,
        };
        deadline.defer(at(10));
        assert_eq!(deadline.at, at(40));
        deadline.shorten(at(20));
        deadline.defer(at(25));
        assert_eq!(deadline.at, at(30));
    }
}
