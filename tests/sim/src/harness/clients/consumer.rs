//! A consumer that follows some partitions of one topic and occasionally seeks back.

use std::rc::Rc;

use record::{Batches, DECOMPRESSED_SIZE_MAX, Records, check_stored, decompress};
use types::ErrorCode;
use wire::messages::{fetch, list_offsets};

use super::fetch_session::FetchSession;
use super::topic::Topic;
use crate::harness::context::{ClientContext, error_name, is_transient};
use crate::harness::link::{DATA_VERSIONS_MAX, Link, LinkError, pause};
use crate::history::{Durability, Event, Mark, Seen};
use crate::payload;
use crate::rng::Rng;

/// The percentage of fetches after which the consumer seeks back.
const SEEK_PERCENT: u64 = 4;

/// The percentage of fetches that leave out a partition, as clients do while they have its records.
const PAUSE_PERCENT: u64 = 20;

/// The percentage of consumers that use a fetch session.
const SESSION_PERCENT: u64 = 40;

/// The fetch position in one partition.
#[derive(Clone, Copy, Debug)]
struct Position {
    partition: i32,
    next: i64,
    log_start: i64,
    is_out_of_range: bool,
}

pub(crate) struct Consumer {
    context: Rc<ClientContext>,
    topic: Rc<Topic>,
    rng: Rng,
    positions: Vec<Position>,
    wait_max_ms: i32,
    min_bytes: i32,
    partition_max_bytes: i32,
    session: Option<FetchSession>,
    gave_up: bool,
}

impl Consumer {
    pub(crate) fn new(context: &Rc<ClientContext>, topic: &Rc<Topic>, mut rng: Rng) -> Self {
        let mut positions = Vec::new();
        for partition in 0..topic.initial_partitions {
            if positions.is_empty() || rng.percent(60) {
                positions.push(Position {
                    partition,
                    next: 0,
                    log_start: 0,
                    is_out_of_range: false,
                });
            }
        }
        Self {
            context: Rc::clone(context),
            topic: Rc::clone(topic),
            positions,
            wait_max_ms: rng.pick(&[5, 50, 400]),
            min_bytes: rng.pick(&[1, 1, 1, 4_000]),
            partition_max_bytes: rng.pick(&[1, 3_000, 50_000, 1_000_000]),
            session: rng
                .clone()
                .percent(SESSION_PERCENT)
                .then(FetchSession::default),
            gave_up: false,
            rng,
        }
    }

    /// Consumes until the run finishes or the topic is deleted.
    pub(crate) async fn run(mut self) {
        while !self.is_done() {
            let version_max = self.rng.pick(DATA_VERSIONS_MAX);
            self.session = self.session.take().map(|_| FetchSession::default());
            let Ok(mut link) = Link::dial(&self.context, version_max).await else {
                pause(&mut self.rng, 2, 50).await;
                continue;
            };
            // The next iteration reconnects.
            if let Err(LinkError::WrongBroker) = self.serve(&mut link).await {
                pause(&mut self.rng, 2, 50).await;
            }
        }
    }

    fn is_done(&self) -> bool {
        self.gave_up || self.context.is_finishing() || self.topic.is_doomed()
    }

    async fn serve(&mut self, link: &mut Link) -> Result<(), LinkError> {
        while !self.is_done() {
            self.reset_positions(link).await?;
            let requested_at = self.context.mark();
            let request = self.request();
            let Some(response) = self.fetch(link, &request).await? else {
                continue;
            };
            if response.error_code != 0 {
                self.unexpected("a fetch", response.error_code);
                continue;
            }
            self.check_progress(&request, &response);
            let results = response
                .responses
                .into_iter()
                .flat_map(|topic| topic.partitions);
            let mut all_succeeded = true;
            for result in results {
                if result.error_code == ErrorCode::NotLeaderOrFollower.code() {
                    return Err(LinkError::WrongBroker);
                }
                all_succeeded &= self.handle_partition(requested_at, &result);
            }
            if !all_succeeded {
                pause(&mut self.rng, 5, 50).await;
            }
            self.seek();
        }
        Ok(())
    }

    async fn fetch(
        &mut self,
        link: &mut Link,
        request: &fetch::Request,
    ) -> Result<Option<fetch::Response>, LinkError> {
        let Some(session) = &mut self.session else {
            return link.call(&self.context, request).await.map(Some);
        };
        let response = link.call(&self.context, &session.reduce(request)).await?;
        Ok(session.restore(request, response))
    }

    fn request(&mut self) -> fetch::Request {
        // Rotate the partitions, because the first ones are served first from the response's size
        // limit.
        let shift = self.rng.index(self.positions.len());
        self.positions.rotate_left(shift);
        let paused = usize::from(self.positions.len() > 1 && self.rng.percent(PAUSE_PERCENT));
        let to_request = |position: &Position| fetch::Partition {
            partition: position.partition,
            fetch_offset: position.next,
            partition_max_bytes: self.partition_max_bytes,
            ..fetch::Partition::default()
        };
        let partitions = self.positions[paused..].iter().map(to_request).collect();
        fetch::Request {
            max_wait_ms: self.wait_max_ms,
            min_bytes: self.min_bytes,
            max_bytes: 2_000_000,
            topics: vec![fetch::Topic {
                topic: self.topic.name.clone(),
                topic_id: self.topic.id,
                partitions,
            }],
            ..fetch::Request::default()
        }
    }

    /// Checks that a response has records if it reports any beyond a fetch offset (KIP-74). The
    /// watermark checker makes sure that it reports those acknowledged before the request.
    fn check_progress(&self, request: &fetch::Request, response: &fetch::Response) {
        let results = response.responses.iter().flat_map(|it| &it.partitions);
        let is_empty = |it: &fetch::PartitionResponse| {
            it.error_code == 0 && it.records.as_ref().is_none_or(bytes::Bytes::is_empty)
        };
        let mut pairs = request.topics[0].partitions.iter().zip(results.clone());
        if results.clone().all(is_empty)
            && let Some((asked, _)) = pairs.find(|(it, got)| it.fetch_offset < got.high_watermark)
        {
            let (log, from) = (self.topic.log(asked.partition), asked.fetch_offset);
            self.context
                .unexpected(format!("{log} withheld its records from {from}"));
        }
    }

    /// Handles the response for one partition. Returns whether it was successful.
    fn handle_partition(&mut self, requested_at: Mark, result: &fetch::PartitionResponse) -> bool {
        let known = self
            .positions
            .iter()
            .position(|it| it.partition == result.partition_index);
        let Some(index) = known else {
            let partition = result.partition_index;
            self.context
                .unexpected(format!("partition {partition} was not requested"));
            return false;
        };
        if result.error_code != 0 {
            self.handle_error(index, result.error_code);
            return false;
        }
        let log = self.topic.log(result.partition_index);
        let records = match decode_records(result) {
            Ok(records) => records,
            Err(what) => {
                self.context.unexpected(format!("{log} returned {what}"));
                self.gave_up = true;
                return false;
            }
        };
        let position = &mut self.positions[index];
        let from = position.next;
        position.log_start = result.log_start_offset;
        position.next = records.last().map_or(from, |last| last.offset + 1);
        self.context.record_event(Event::Read {
            log,
            requested_at,
            from,
            log_start: result.log_start_offset,
            high_watermark: result.high_watermark,
            records,
        });
        true
    }

    fn handle_error(&mut self, index: usize, code: i16) {
        let Position {
            partition, next, ..
        } = self.positions[index];
        let out_of_range = code == ErrorCode::OffsetOutOfRange.code();
        // The records may have been deleted, or lost in a power failure before they were synced.
        let may_be_gone =
            next < self.topic.deleted_below(partition) || self.topic.durability == Durability::Os;
        if out_of_range && may_be_gone {
            self.positions[index].is_out_of_range = true;
        } else if !self.context.may_read_later(code) && !self.topic.is_doomed() {
            self.unexpected(
                &format!("a fetch of partition {partition} from {next}"),
                code,
            );
        }
    }

    /// Resets each position that is out of range to the log start offset.
    async fn reset_positions(&mut self, link: &mut Link) -> Result<(), LinkError> {
        for index in 0..self.positions.len() {
            if !self.positions[index].is_out_of_range {
                continue;
            }
            let partition = list_offsets::Partition {
                partition_index: self.positions[index].partition,
                timestamp: list_offsets::EARLIEST,
                ..list_offsets::Partition::default()
            };
            let request = list_offsets::Request {
                replica_id: -1,
                topics: vec![list_offsets::Topic {
                    name: self.topic.name.clone(),
                    partitions: vec![partition],
                }],
                ..list_offsets::Request::default()
            };
            let response = link.call(&self.context, &request).await?;
            let mut results = response
                .topics
                .into_iter()
                .flat_map(|topic| topic.partitions);
            match results.next() {
                Some(result) if result.error_code == 0 => {
                    self.positions[index].next = result.offset;
                    self.positions[index].is_out_of_range = false;
                }
                Some(result) if is_transient(result.error_code) || self.topic.is_doomed() => {
                    pause(&mut self.rng, 5, 50).await;
                }
                result => {
                    self.unexpected("ListOffsets", result.map_or(0, |result| result.error_code));
                }
            }
        }
        Ok(())
    }

    fn seek(&mut self) {
        if self.rng.percent(SEEK_PERCENT) {
            let index = self.rng.index(self.positions.len());
            let position = &mut self.positions[index];
            let (start, next) = (position.log_start.max(0), position.next.max(0));
            let to = self
                .rng
                .between(start.min(next).cast_unsigned(), next.cast_unsigned());
            position.next = to.cast_signed();
        }
    }

    fn unexpected(&mut self, what: &str, code: i16) {
        let topic = &self.topic.name;
        self.context
            .unexpected(format!("{what} of {topic}: {}", error_name(code)));
        self.gave_up = true;
    }
}

/// Decodes the records of one partition in a Fetch response. A partial batch is an error, because
/// riverrun sends only whole batches.
pub(crate) fn decode_records(partition: &fetch::PartitionResponse) -> Result<Vec<Seen>, String> {
    let bytes = partition.records.clone().unwrap_or_default();
    let mut batches = Batches::new(&bytes);
    let mut seen = Vec::new();
    for batch in &mut batches {
        let batch = batch.map_err(|error| error.to_string())?;
        let batch = check_stored(batch).map_err(|error| error.to_string())?;
        let body =
            decompress(&batch.batch(), DECOMPRESSED_SIZE_MAX).map_err(|error| error.to_string())?;
        for record in Records::new(batch.header(), &body) {
            let record = record.map_err(|error| error.to_string())?;
            let (key, value) = (record.key, record.value);
            seen.push(Seen {
                offset: record.offset.get(),
                record: value.and_then(payload::identify),
                fingerprint: payload::fingerprint(key, value, record.timestamp.0),
            });
        }
    }
    match batches.remainder().len() {
        0 => Ok(seen),
        size => Err(format!("a partial batch of {size} bytes")),
    }
}
