//! Derives the records, flows and schedule of a run from its workload. This module uses no sockets.

use std::sync::Arc;
use std::time::Duration;

use record::BATCH_HEADER_SIZE;
use types::Monotonic;

use super::accumulator::{Accumulator, REQUEST_SIZE_MAX};
use super::batching::{Batching, FlowSchedule, Partitioning};
use super::dispatcher::{Adaptive, Closed, Dispatcher, Grouping, LoopMode};
use super::keys::{self, Share};
use super::pace::Pace;
use super::payload::Payload;
use super::preset::Preset;
use super::shape::RecordShape;
use super::stamp::{FLOWS_MAX, Layout, Stamps, Stream};
use super::template::BatchTemplate;
use crate::error::Error;
use crate::tally::Window;
use crate::topic::Topic;
use crate::units;
use crate::workload::{Rate, Role, Style, Workload};

/// The duration of a run that has no time limit.
pub(super) const FOREVER: Duration = Duration::from_hours(24 * 365);

/// The number of records from which their mean size is estimated.
const SAMPLE_RECORDS: u16 = 1024;

/// The load that the producers of a run send.
#[derive(Debug)]
pub(super) struct LoadPlan<'a> {
    workload: &'a Workload,
    preset: Option<Preset>,
    topics: &'a [Topic],
    shape: Arc<RecordShape>,
    layout: Layout,
    /// The number of records in a full batch, on average if their sizes vary.
    full: u64,
    /// The mean size of an encoded record.
    record_size: usize,
}

/// The start time, loop mode and measurement window of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    pub(super) start: Monotonic,
    pub(super) mode: LoopMode,
    pub(super) window: Window,
}

/// The flows of a run, by their index.
#[derive(Debug)]
pub(super) struct Flows {
    pub(super) producers: Vec<usize>,
    pub(super) schedules: Vec<FlowSchedule>,
    pub(super) stamps: Stamps,
}

impl<'a> LoadPlan<'a> {
    pub(super) fn new(
        workload: &'a Workload,
        preset: Option<Preset>,
        topics: &'a [Topic],
    ) -> Result<Self, Error> {
        let batch_size = workload.batch_size.as_usize();
        if workload.record_size.max(workload.batch_size).0.0 > 1 << 30 {
            return Err(record::BuildError::Full.into());
        }
        let payload = match preset.and_then(|it| it.filler) {
            Some(byte) => Payload::Fixed(vec![byte; workload.record_size.as_usize()]),
            None => Payload::of(workload)?,
        };
        let mut shape = RecordShape::of(workload, payload);
        let layout = layout(workload, shape.stamp_room());
        // Without the number of a batch, a consumer could not derive the sizes of its records.
        // It looks lines up instead.
        shape.varies &= layout.is_numbered() || (shape.lines().is_some() && workload.distinct);
        let sample = (0..SAMPLE_RECORDS).map(|it| shape.record_size(it.into(), 1));
        let record_size = sample.sum::<usize>() / usize::from(SAMPLE_RECORDS);
        let full = match preset {
            Some(_) => Preset::batch_records(&shape, batch_size),
            None if shape.varies => units::count(batch_size / record_size),
            None => shape.records_within(0, batch_size),
        };
        let plan = Self {
            workload,
            preset,
            topics,
            shape: Arc::new(shape),
            layout,
            full: full.max(1),
            record_size,
        };
        if preset.is_none() && plan.producers().saturating_mul(plan.partitions()) > FLOWS_MAX {
            return Err(Error::Usage(
                "there are too many producers and partitions for one generator: split the run with --part",
            ));
        }
        Ok(plan)
    }

    /// Returns the total number of producers, across all topics.
    pub(super) fn producers(&self) -> usize {
        let per_topic = match self.preset {
            Some(preset) => preset.producers,
            None if self.workload.role == Role::Consumer => 0,
            None => self.workload.producers.get().into(),
        };
        self.topics.len() * per_topic
    }

    /// Computes the schedule. If `records` is set, it ends the run instead of the duration.
    pub(super) fn timing(&self, start: Monotonic, records: Option<u64>) -> Timing {
        let workload = self.workload;
        let mut window = match self.preset {
            Some(preset) => Window::new(start, preset.warm_up, preset.duration),
            None if workload.has_backlog() => Window::new(start, workload.warm_up(), FOREVER),
            None => Window::new(start, workload.warm_up(), workload.duration()),
        };
        let mode = match workload.rate {
            Rate::PerSecond(rate) => {
                let pace = Pace::new(workload, rate, start);
                let count = records.unwrap_or_else(|| pace.count_within(window.end.since(start)));
                window.end = pace.due(count);
                let (full, linger) = if self.has_regular_batches() {
                    (self.full, workload.linger())
                } else {
                    (1, Duration::ZERO)
                };
                let mut batching = Batching::new(pace, count, self.partitioning(), full, linger);
                if self.is_java() && self.has_regular_batches() {
                    batching.batch_records = self.lingered_records();
                }
                LoopMode::Open(batching)
            }
            Rate::Max => {
                if records.is_some() {
                    window.end = start.after(FOREVER);
                }
                LoopMode::Closed(Closed {
                    in_flight_max: workload.in_flight.get(),
                    end: window.end,
                    batch_records: if self.shape.varies { 1 } else { self.full },
                    records_left: records.unwrap_or(u64::MAX),
                })
            }
        };
        Timing {
            start,
            mode,
            window,
        }
    }

    /// Lists every flow. Partitions that no key maps to are skipped.
    pub(super) fn flows(&self) -> Flows {
        let workload = self.workload;
        let batch_records = self.batch_records();
        let shares = keys::by_partition(workload.keys, workload.key_skew, self.partitions());
        let mut producers = Vec::new();
        let mut schedules = Vec::new();
        let mut streams = Vec::new();
        for producer in 0..self.producers() {
            let topic = producer % self.topics.len();
            let partitions = match &self.preset {
                Some(preset) => preset.partitions(&self.topics[topic], producer),
                None => (0..self.topics[topic].partitions).collect(),
            };
            let partitioning = Partitioning {
                partitions: partitions.len(),
                ..self.partitioning()
            };
            let is_used = |share: &Share| !partitioning.keyed || !share.keys.is_empty();
            for (turn, (partition, share)) in partitions.into_iter().zip(&shares).enumerate() {
                if !is_used(share) {
                    continue;
                }
                producers.push(producer);
                streams.push(Stream::new((topic, partition), Arc::clone(&share.keys)));
                schedules.push(if partitioning.keyed && !self.has_regular_batches() {
                    partitioning.hashed_schedule(producer, share)
                } else {
                    partitioning.flow_schedule(producer, turn, batch_records)
                });
            }
        }
        let mut stamps = Stamps::new(self.layout, streams, batch_records);
        stamps.timestamp = self.preset.and_then(|it| it.timestamp);
        Flows {
            producers,
            schedules,
            stamps,
        }
    }

    pub(super) fn template(&self) -> BatchTemplate {
        let usual = if self.has_regular_batches() {
            self.batch_records()
        } else {
            self.full
        };
        BatchTemplate::new(
            Arc::clone(&self.shape),
            usual,
            self.records_max(),
            self.workload.compression,
        )
    }

    /// Creates the dispatcher of the flows with the given indexes and schedules.
    pub(super) fn dispatcher(
        &self,
        timing: &Timing,
        flows: Vec<(usize, FlowSchedule)>,
    ) -> Dispatcher {
        let workload = self.workload;
        let accumulates = match workload.rate {
            Rate::PerSecond(_) => self.is_java() || !self.has_regular_batches(),
            Rate::Max => self.shape.varies,
        };
        let accumulator = accumulates.then(|| Accumulator {
            shape: Arc::clone(&self.shape),
            // The schedule of regular batches includes their linger time.
            linger: if self.has_regular_batches() {
                Duration::ZERO
            } else {
                workload.linger()
            },
            batch_size: workload.batch_size.as_usize(),
            records_max: self.records_max(),
        });
        let mut dispatcher = Dispatcher::new(timing.mode, timing.window.start, flows, accumulator);
        dispatcher.adaptive = workload.is_adaptive().then_some(Adaptive {
            in_flight_max: workload.in_flight.get(),
            records_max: self.full,
            is_keyed: workload.keys > 0 && !accumulates,
        });
        let full_size = workload
            .batch_size
            .as_usize()
            .max(BATCH_HEADER_SIZE + self.record_size);
        dispatcher.grouping = match self.preset {
            Some(preset) => Grouping::Chunks(preset.batches_per_request),
            None if self.is_java() => Grouping::Drain {
                full_batches_max: (REQUEST_SIZE_MAX / full_size).max(1),
            },
            None => Grouping::Chunks(1),
        };
        dispatcher
    }

    fn is_java(&self) -> bool {
        self.workload.style == Style::Java
    }

    /// Returns whether all batches have the same number of records while the broker keeps up.
    /// Otherwise the schedule has single records, which an accumulator joins.
    fn has_regular_batches(&self) -> bool {
        let workload = self.workload;
        let is_even = !self.shape.varies && workload.ramp_from == 0 && workload.key_skew <= 0.0;
        is_even && (!self.is_java() || (workload.keys == 0 && self.lingered_records() < self.full))
    }

    /// Returns the number of records that become due for one producer while a batch lingers.
    fn lingered_records(&self) -> u64 {
        let Rate::PerSecond(rate) = self.workload.rate else {
            return self.full;
        };
        // Java's sender wakes just after the linger time, so a record that is due then still joins.
        let open = self.workload.linger() + Duration::from_nanos(1);
        let all = Pace::new(self.workload, rate, Monotonic::ZERO).count_within(open);
        all.div_ceil(units::count(self.producers())).max(1)
    }

    /// Returns the number of records in a batch of the schedule.
    fn batch_records(&self) -> u64 {
        self.timing(Monotonic::ZERO, None).mode.batch_records()
    }

    fn records_max(&self) -> u64 {
        let workload = self.workload;
        if workload.sends_single_records() {
            1
        } else if self.shape.varies {
            // The size is the real limit, and every record has at least one byte.
            workload.batch_size.0.0.max(1)
        } else if workload.is_adaptive() || !self.has_regular_batches() {
            self.full
        } else {
            self.batch_records()
        }
    }

    fn partitions(&self) -> usize {
        let topic = self.topics.first();
        topic.map_or(1, |topic| usize::try_from(topic.partitions).unwrap_or(1))
    }

    fn partitioning(&self) -> Partitioning {
        let workload = self.workload;
        let sticky_records = match (self.is_java(), self.has_regular_batches()) {
            // Java's producer leaves a partition once it has sent one batch size and has no open
            // batch there, or else after two batch sizes (KIP-794).
            (true, true) => self.full + self.lingered_records(),
            // The record that overflows a batch goes to the next partition, and leaves in the same
            // request as that batch. Each partition thus gets one small batch and one full one.
            (true, false) if self.lingered_records() >= self.full => self.full + 1,
            (true, false) => {
                units::count((2 * workload.batch_size.as_usize()).div_ceil(self.record_size))
            }
            (false, true) if !workload.adaptive => 0,
            (false, _) if workload.sends_single_records() => 0,
            (false, _) => self.full,
        };
        Partitioning {
            producers: self.producers(),
            partitions: self.partitions(),
            keyed: workload.keys > 0,
            sticky_records,
        }
    }
}

/// Chooses the stamps for batches whose first value has at least `room` bytes.
fn layout(workload: &Workload, room: usize) -> Layout {
    // In an open loop, the run's own consumers derive the due time from the number.
    let needs_time = workload.role == Role::Producer
        || (workload.subscriptions > 0 && workload.rate == Rate::Max);
    match Layout::numbered(room) {
        _ if needs_time => Layout::timed(room),
        Layout::Numbered if !workload.distinct => Layout::Constant,
        layout => layout,
    }
}
