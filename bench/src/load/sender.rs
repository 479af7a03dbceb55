//! A sender thread. It drives the connections of its producers, and sleeps until a batch is due or
//! a response arrives.

use std::sync::mpsc::{Receiver, Sender as Channels};
use std::time::Duration;

use types::Monotonic;
use wire::Message;
use wire::api::ApiKey;
use wire::header::ResponseHeader;
use wire::messages::produce;

use super::channel::Channel;
use super::cluster::{self, Place};
use super::dispatcher::{Dispatcher, Drive, Item, Sent};
use super::guide::{Home, Wish};
use super::meter::Meter;
use super::parcel::{Envelope, Key, Parcel};
use crate::batches::Acks;
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::pacer::Slips;
use crate::poller::Poller;
use crate::tally::{Load, Window};
use crate::topic::Topic;
use crate::units;

/// The maximum number of requests to send before polling for responses.
const BURST_MAX: usize = 64;

/// The longest sleep while a flow is waiting for a route.
const HOMELESS_PAUSE: Duration = Duration::from_millis(2);

/// A connection is closed if a response takes this long, as in Kafka's clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A closed loop fails if nothing is acknowledged for this long. This matches the delivery timeout
/// of Kafka's producer.
const STALL_MAX: Duration = Duration::from_mins(2);

/// The stream of batches from one producer to one partition.
#[derive(Debug)]
pub(crate) struct Flow {
    pub(crate) producer: usize,
    pub(crate) place: Place,
    /// The keys that map to this partition. Empty if records have no keys.
    pub(crate) keys: Vec<Key>,
    /// Encoded for the leader's Produce version once the flow has a route.
    pub(crate) envelope: Option<Envelope>,
}

impl Flow {
    /// Encodes the request envelope for this flow's partition.
    fn envelope(
        &self,
        common: &Common<'_>,
        parcel: &Parcel,
        version: i16,
    ) -> Result<Envelope, Error> {
        let topic = &common.topics[self.place.0];
        Envelope::new(topic, self.place.1, parcel, common.acks, version)
    }
}

/// A producer's connection to one node.
#[derive(Debug)]
struct Link {
    channel: Channel,
    producer: usize,
    node: i32,
    version: i16,
    /// The correlation IDs of the next request and of the next expected response.
    sent: i32,
    answered: i32,
}

/// The settings that all threads of a run share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Common<'a> {
    pub(crate) topics: &'a [Topic],
    pub(crate) acks: Acks,
    /// The due time of the first record.
    pub(crate) start: Monotonic,
    pub(crate) window: Window,
    /// The time at which the run abandons unacknowledged batches.
    pub(crate) deadline: Monotonic,
}

/// A sender thread's results, apart from its per-second counts.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) slips: Slips,
    /// The number of batches that were resent.
    pub(crate) resent: u64,
    /// The number of records that were never acknowledged.
    pub(crate) unanswered: u64,
}

/// A sender thread's channels to and from the connector.
#[derive(Debug)]
pub(crate) struct Post {
    pub(crate) thread: usize,
    pub(crate) wishes: Channels<Wish>,
    pub(crate) homes: Receiver<Home>,
}

/// The state of one sender thread.
#[derive(Debug)]
pub(crate) struct Sender<'a> {
    common: Common<'a>,
    drive: Drive,
    dispatcher: Dispatcher,
    flows: Vec<Flow>,
    links: Vec<Option<Link>>,
    parcel: Parcel,
    poller: Poller,
    meter: Meter,
    post: Post,
    homeless: usize,
    /// The time of the last acknowledgement.
    progress_at: Monotonic,
    outcome: Outcome,
}

impl<'a> Sender<'a> {
    /// Creates the thread's state. The caller supplies the initial routes with
    /// [`Self::apply_route`].
    pub(crate) fn new(
        common: Common<'a>,
        drive: Drive,
        dispatcher: Dispatcher,
        (flows, parcel): (Vec<Flow>, Parcel),
        (meter, post): (Meter, Post),
    ) -> Result<Self, Error> {
        Ok(Self {
            common,
            drive,
            dispatcher,
            homeless: flows.len(),
            flows,
            links: Vec::new(),
            parcel,
            poller: Poller::new()?,
            meter,
            post,
            progress_at: common.start,
            outcome: Outcome {
                slips: Slips::new(),
                resent: 0,
                unanswered: 0,
            },
        })
    }

    /// Routes a flow's batches to the leader that the connector found.
    pub(crate) fn settle(&mut self, home: Home) -> Result<(), Error> {
        let Home {
            flow,
            producer,
            node,
            connection,
        } = home;
        let is_it = |it: &Option<Link>| {
            it.as_ref()
                .is_some_and(|it| (it.producer, it.node) == (producer, node))
        };
        let mut link = self.links.iter().position(is_it);
        if link.is_none()
            && let Some(connection) = connection
        {
            link = Some(self.open(producer, node, connection)?);
        }
        let Some(link) = link else {
            // The connection broke while the lookup was pending.
            drop(self.post.wishes.send(self.wish(flow)));
            return Ok(());
        };
        self.homeless -= 1;
        let version = self.links[link].as_ref().map_or(0, |it| it.version);
        let it = &mut self.flows[flow];
        it.envelope = Some(it.envelope(&self.common, &self.parcel, version)?);
        self.dispatcher.attach(flow, link);
        Ok(())
    }

    fn open(&mut self, producer: usize, node: i32, connection: Connection) -> Result<usize, Error> {
        let version = connection.version(ApiKey::Produce)?;
        let channel = Channel::new(connection.outgoing)?;
        let link = self.dispatcher.add_link();
        self.poller.add(channel.socket(), link)?;
        self.links.push(Some(Link {
            channel,
            producer,
            node,
            version,
            sent: 0,
            answered: 0,
        }));
        Ok(link)
    }

    /// Runs until every batch has been acknowledged or the deadline passes.
    pub(crate) fn run(mut self) -> Result<Outcome, Error> {
        clock::sleep_until(self.common.start);
        let mut ready = Vec::new();
        loop {
            while let Ok(home) = self.post.homes.try_recv() {
                self.settle(home)?;
            }
            let is_busy = self.send_due()?;
            let now = clock::now();
            if now >= self.meter.turn_at() {
                self.meter.turn(now);
                self.give_up_silent_links(now);
                self.check_progress(now)?;
            }
            if self.dispatcher.is_done(now) {
                break;
            }
            if now >= self.common.deadline {
                self.abandon(now);
                break;
            }
            let until = if is_busy { now } else { self.sleep_until(now) };
            self.poller.wait(until, &mut ready)?;
            for &link in &ready {
                if let Err(error) = self.serve(link) {
                    self.lose(link, error)?;
                }
            }
        }
        self.meter.finish();
        self.outcome.slips = self.dispatcher.slips;
        Ok(self.outcome)
    }

    fn sleep_until(&self, now: Monotonic) -> Monotonic {
        let mut until = self.meter.turn_at().min(self.common.deadline);
        if let Some(due) = self.dispatcher.wake_at() {
            until = until.min(due);
        }
        if self.homeless > 0 {
            until = until.min(now.after(HOMELESS_PAUSE));
        }
        until
    }

    /// Sends a burst of due batches and returns whether more may be due.
    fn send_due(&mut self) -> Result<bool, Error> {
        for _ in 0..BURST_MAX {
            let Some((link, item)) = self.dispatcher.next(clock::now()) else {
                return Ok(false);
            };
            self.send(link, item)?;
        }
        Ok(true)
    }

    fn send(&mut self, index: usize, item: Item) -> Result<(), Error> {
        let now = clock::now();
        let stamp = match self.drive {
            Drive::Open(_) => self.dispatcher.place(item),
            Drive::Closed(_) => nanos(now),
        };
        let skipped = item.batch.wrapping_mul(self.parcel.records);
        let flow = &mut self.flows[item.flow];
        let link = self.links[index].as_mut().expect("an open link");
        let mut last = None;
        if item.records != self.parcel.records {
            let parcel = self.parcel.with_records(item.records)?;
            let envelope = flow.envelope(&self.common, &parcel, link.version)?;
            last = Some((parcel, envelope));
        }
        let (parcel, envelope) = if let Some((parcel, envelope)) = &mut last {
            (parcel, envelope)
        } else {
            let envelope = flow.envelope.as_mut();
            let envelope = envelope.expect("a settled flow has one");
            (&mut self.parcel, envelope)
        };
        let skipped = usize::try_from(skipped).unwrap_or_default() % flow.keys.len().max(1);
        parcel.stamp(stamp, clock::wall(), flow.keys.iter().cycle().skip(skipped));
        envelope.number(link.sent);
        link.sent = link.sent.wrapping_add(1);
        let is_whole = link
            .channel
            .send([&envelope.head, parcel.bytes(), &envelope.tail]);
        let is_blocked = !matches!(is_whole, Ok(true));
        self.dispatcher.sent(index, item, now, is_blocked);
        match is_whole {
            Ok(true) => {}
            Ok(false) => {
                let socket = link.channel.socket();
                self.poller.watch_writes(socket, index, true)?;
            }
            Err(error) => return self.lose(index, error.into()),
        }
        if self.common.acks == Acks::None
            && let Some(sent) = self.dispatcher.answered(index)
        {
            self.count(sent, now);
        }
        Ok(())
    }

    /// Flushes a blocked socket and handles the responses that have arrived.
    fn serve(&mut self, index: usize) -> Result<(), Error> {
        let Some(link) = &mut self.links[index] else {
            return Ok(());
        };
        if self.dispatcher.is_blocked(index) && link.channel.flush()? {
            let socket = link.channel.socket();
            self.poller.watch_writes(socket, index, false)?;
            self.dispatcher.unblocked(index);
        }
        link.channel.receive()?;
        let now = clock::now();
        while let Some(link) = &mut self.links[index]
            && let Some(frame) = link.channel.frame()?
        {
            let api = ApiKey::Produce.api();
            let (header, body) = ResponseHeader::parse(&frame, api, link.version)?;
            if header.correlation_id != link.answered {
                return Err(Error::AnswerOutOfOrder {
                    got: header.correlation_id,
                    want: link.answered,
                });
            }
            link.answered = link.answered.wrapping_add(1);
            let answer = produce::Response::decode(&body, link.version)?;
            let topic = answer.responses.first();
            let partition = topic.and_then(|topic| topic.partition_responses.first());
            let sent = self.dispatcher.answered(index);
            let (Some(partition), Some(sent)) = (partition, sent) else {
                return Err(Error::Usage("the broker answers what was not asked"));
            };
            if cluster::check(partition.error_code)? {
                self.count(sent, now);
            } else {
                self.refused(sent.item);
            }
        }
        Ok(())
    }

    /// Counts an acknowledged batch, unless it belongs to the warm-up.
    fn count(&mut self, sent: Sent, now: Monotonic) {
        self.progress_at = now;
        let window = &self.common.window;
        let records = sent.item.records;
        let moved = Load {
            batches: 1,
            records,
            // The last batch of a flow may be smaller than the others.
            bytes: units::count(self.parcel.bytes().len()) * records / self.parcel.records,
        };
        let first = self.dispatcher.place(sent.item);
        let from = match &self.drive {
            Drive::Open(beat) => beat.due(first, 0),
            Drive::Closed(_) => now,
        };
        if from < window.start {
            return;
        }
        self.meter.count(moved, now);
        if self.common.acks != Acks::None {
            let meter = &mut self.meter;
            self.drive.latencies(first, &sent, now, |latency, records| {
                meter.record(latency, records);
            });
        }
    }

    /// Requeues a rejected batch and looks up its partition's leader again.
    fn refused(&mut self, item: Item) {
        self.outcome.resent += 1;
        if self.dispatcher.detach(item.flow) {
            self.homeless += 1;
            drop(self.post.wishes.send(self.wish(item.flow)));
        }
        self.dispatcher.again(item);
    }

    /// Closes a broken connection and looks up the leaders of its partitions. Fails if `error` is
    /// not retriable.
    fn lose(&mut self, link: usize, error: Error) -> Result<(), Error> {
        if !cluster::is_passing(&error) {
            return Err(error);
        }
        self.links[link] = None;
        let (flows, resent) = self.dispatcher.close_link(link);
        self.outcome.resent += resent;
        self.homeless += flows.len();
        for flow in flows {
            drop(self.post.wishes.send(self.wish(flow)));
        }
        Ok(())
    }

    fn check_progress(&self, now: Monotonic) -> Result<(), Error> {
        let is_stalled = now.since(self.progress_at) > STALL_MAX;
        match self.drive {
            Drive::Closed(_) if is_stalled => Err(Error::Stopped {
                seconds: STALL_MAX.as_secs(),
            }),
            _ => Ok(()),
        }
    }

    fn give_up_silent_links(&mut self, now: Monotonic) {
        for link in 0..self.links.len() {
            let oldest = self.dispatcher.oldest(link);
            if oldest.is_some_and(|at| now.since(at) > REQUEST_TIMEOUT) {
                let lost = self.lose(link, Error::Disconnected);
                lost.expect("a lost connection is passing");
            }
        }
    }

    /// Records unacknowledged batches with the time that they have waited so far. Omitting them
    /// would make the result look better than it is.
    fn abandon(&mut self, now: Monotonic) {
        let Self {
            dispatcher,
            drive,
            meter,
            outcome,
            common,
            ..
        } = self;
        dispatcher.abandon(now, |dispatcher, item| {
            let Drive::Open(beat) = drive else {
                outcome.unanswered += item.records;
                return;
            };
            let first = dispatcher.place(item);
            if beat.due(first, 0) >= common.window.start {
                outcome.unanswered += item.records;
                for record in 0..item.records {
                    meter.record(now.since(beat.due(first, record)), 1);
                }
            }
        });
    }

    fn wish(&self, flow: usize) -> Wish {
        let it = &self.flows[flow];
        let links = self.links.iter().flatten();
        let mine = links.filter(|link| link.producer == it.producer);
        Wish {
            thread: self.post.thread,
            flow,
            producer: it.producer,
            place: it.place,
            connected: mine.map(|link| link.node).collect(),
        }
    }
}

/// Converts a send time to the stamp used in a closed loop.
pub(crate) fn nanos(at: Monotonic) -> u64 {
    u64::try_from(at.since_start().as_nanos()).unwrap_or(u64::MAX)
}
