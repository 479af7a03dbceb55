//! Tail consumers, which measure the latency from a record's due time to its delivery.
//!
//! One thread runs several consumers. Each has one long-polling fetch in flight per leader.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use record::{Batch, Records};
use types::Monotonic;

use super::cluster::{self, Cluster, Layout, Place};
use super::dispatcher::Drive;
use super::meter::Meter;
use super::parcel::Parcel;
use super::sender::Common;
use crate::args::FetchSizes;
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::poller::Poller;
use crate::reader::Reader;
use crate::tally::Load;
use crate::topic::Extent;
use crate::units;

/// The longest time that the thread sleeps.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The time to wait for a leader's ApiVersions response.
const GREETING_WAIT: Duration = Duration::from_secs(1);

/// The extra time that consumers get after the producers' deadline.
const EXTRA: Duration = Duration::from_secs(1);

/// The partitions of one topic that a consumer reads.
#[derive(Clone, Debug)]
pub(crate) struct Share {
    pub(crate) topic: usize,
    pub(crate) extents: Vec<Extent>,
}

/// A consumer's connection to one leader.
#[derive(Debug)]
struct Reading {
    topic: usize,
    reader: Reader,
}

/// The state of one consumer thread.
#[derive(Debug)]
pub(crate) struct Tail<'a> {
    common: Common<'a>,
    drive: Drive,
    cluster: Cluster,
    /// The number of sender threads that are still running.
    producing: &'a AtomicUsize,
    readings: Vec<Option<Reading>>,
    /// Assignments that need a connection.
    lost: Vec<Share>,
    /// The final end offsets, fetched after all senders have finished.
    ends: Option<BTreeMap<Place, i64>>,
    poller: Poller,
    meter: Meter,
}

impl<'a> Tail<'a> {
    /// Creates the thread's state. Consumers connect in [`Self::run`].
    pub(crate) fn new(
        common: Common<'a>,
        drive: Drive,
        cluster: &Cluster,
        producing: &'a AtomicUsize,
        (shares, meter): (Vec<Share>, Meter),
    ) -> Result<Self, Error> {
        Ok(Self {
            common,
            drive,
            cluster: cluster.clone(),
            producing,
            readings: Vec::new(),
            lost: shares,
            ends: None,
            poller: Poller::new()?,
            meter,
        })
    }

    /// Consumes until the final end offsets or the deadline. Returns the number of unread records.
    pub(crate) fn run(mut self) -> Result<u64, Error> {
        let mut ready = Vec::new();
        let deadline = self.common.deadline.after(EXTRA);
        loop {
            let now = clock::now();
            self.meter.turn(now);
            self.connect_lost()?;
            if self.ends.is_none() && self.producing.load(Ordering::Acquire) == 0 {
                self.find_ends()?;
            }
            let is_done = self.lost.is_empty() && self.readings.iter().all(Option::is_none);
            if is_done || now >= deadline {
                break;
            }
            let until = self.meter.turn_at().min(now.after(PAUSE_MAX));
            self.poller.wait(until, &mut ready)?;
            for &index in &ready {
                let Some(mut reading) = self.readings[index].take() else {
                    continue;
                };
                match self.read(&mut reading) {
                    Ok(()) if reading.reader.is_drained() => {}
                    Ok(()) => self.readings[index] = Some(reading),
                    Err(error) => self.lose(&reading, error)?,
                }
            }
        }
        self.meter.finish();
        let extents = self.readings.iter().flatten();
        let extents = extents.flat_map(|it| it.reader.rest());
        let extents = extents.chain(self.lost.iter().flat_map(|share| &share.extents));
        let unread = extents.filter(|it| it.end < i64::MAX);
        Ok(unread.map(|it| (it.end - it.start).unsigned_abs()).sum())
    }

    /// Handles a response and sends the next fetch.
    fn read(&mut self, reading: &mut Reading) -> Result<(), Error> {
        let Self {
            meter,
            common,
            drive,
            ..
        } = self;
        reading
            .reader
            .take(|batch| record_batch(batch, drive, common.window.start, meter))?;
        if reading.reader.is_drained() {
            return Ok(());
        }
        reading.reader.ask()
    }

    fn lose(&mut self, reading: &Reading, error: Error) -> Result<(), Error> {
        if !cluster::is_passing(&error) {
            return Err(error);
        }
        self.lost.push(Share {
            topic: reading.topic,
            extents: reading.reader.rest().to_vec(),
        });
        Ok(())
    }

    /// Connects pending assignments to their leaders. Those that fail are retried on the next call.
    fn connect_lost(&mut self) -> Result<(), Error> {
        if self.lost.is_empty() {
            return Ok(());
        }
        let topics = self.common.topics;
        let layout = self.cluster.connect_quickly();
        let layout = layout.and_then(|mut it| Layout::ask(&mut it, topics).ok());
        let Some(layout) = layout else {
            return Ok(());
        };
        self.cluster.learn(&layout);
        for share in std::mem::take(&mut self.lost) {
            let mut by_leader: BTreeMap<Option<i32>, Vec<Extent>> = BTreeMap::new();
            for extent in share.extents {
                let leader = layout.leaders.get(&(share.topic, extent.partition));
                by_leader.entry(leader.copied()).or_default().push(extent);
            }
            for (leader, extents) in by_leader {
                let share = Share {
                    topic: share.topic,
                    extents,
                };
                let address = leader.map(|leader| &layout.nodes[&leader]);
                match address.map(|address| self.connect(address, &share)) {
                    Some(Ok(())) => {}
                    Some(Err(error)) if !cluster::is_passing(&error) => return Err(error),
                    _ => self.lost.push(share),
                }
            }
        }
        Ok(())
    }

    fn connect(&mut self, address: &str, share: &Share) -> Result<(), Error> {
        let connection = Connection::open_within(address, GREETING_WAIT)?;
        let topic = &self.common.topics[share.topic];
        let extents = share.extents.clone();
        let mut reader = Reader::new(connection, topic, &FetchSizes::TAIL, extents)?;
        if reader.is_drained() {
            return Ok(());
        }
        self.poller.add(reader.socket(), self.readings.len())?;
        reader.ask()?;
        self.readings.push(Some(Reading {
            topic: share.topic,
            reader,
        }));
        Ok(())
    }

    /// Fetches the final end offsets and drops the fetchers that have already reached them.
    fn find_ends(&mut self) -> Result<(), Error> {
        let topics = self.common.topics;
        let layout = self.cluster.connect_quickly();
        let layout = layout.and_then(|mut it| Layout::ask(&mut it, topics).ok());
        let ends = match layout.map(|layout| layout.ends(topics)) {
            Some(Ok(ends)) => ends,
            Some(Err(error)) if !cluster::is_passing(&error) => return Err(error),
            _ => return Ok(()),
        };
        for place in &mut self.readings {
            let Some(reading) = place else { continue };
            for (&(topic, partition), &end) in &ends {
                if topic == reading.topic {
                    reading.reader.end_at(partition, end);
                }
            }
            if reading.reader.is_drained() {
                *place = None;
            }
        }
        for share in &mut self.lost {
            for extent in &mut share.extents {
                let end = ends.get(&(share.topic, extent.partition));
                extent.end = end.copied().unwrap_or(extent.end);
            }
        }
        self.ends = Some(ends);
        Ok(())
    }
}

/// Records the end-to-end latencies of a batch.
///
/// Only the first record is parsed. Its stamp is a schedule index, from which the due times of the
/// other records follow.
fn record_batch(
    batch: &Batch<'_>,
    drive: &Drive,
    measured_from: Monotonic,
    meter: &mut Meter,
) -> Result<(), Error> {
    let now = clock::now();
    let first = Records::new(batch.header(), batch.body()).next();
    let first = first.ok_or(Error::ForeignRecord)?;
    let value = first.map_err(|_| Error::ForeignRecord)?.value;
    let stamp = value.and_then(Parcel::read_stamp);
    let stamp = stamp.ok_or(Error::ForeignRecord)?;
    let records = u64::from(batch.header().record_count().unsigned_abs());
    let moved = Load {
        batches: 1,
        records,
        bytes: units::count(batch.bytes().len()),
    };
    match drive {
        Drive::Open(beat) => {
            if stamp >= beat.count {
                return Err(Error::ForeignRecord);
            }
            if beat.due(stamp, 0) >= measured_from {
                meter.count(moved, now);
                for record in 0..records {
                    meter.record(now.since(beat.due(stamp, record)), 1);
                }
            }
        }
        Drive::Closed(_) => {
            let sent = Monotonic::from_start(Duration::from_nanos(stamp));
            if sent > now {
                return Err(Error::ForeignRecord);
            }
            if now >= measured_from {
                meter.count(moved, now);
                meter.record(now.since(sent), records);
            }
        }
    }
    Ok(())
}
