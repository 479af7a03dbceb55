//! A consumer that follows some partitions of one topic and occasionally seeks back.

use std::rc::Rc;

use types::ErrorCode;
use wire::messages::{fetch, list_offsets};

use super::context::ClientContext;
use super::error_codes::{error_name, is_transient};
use super::fetched;
use super::link::{DATA_VERSIONS_MAX, Link, Lost, pause};
use super::topic::Topic;
use crate::history::{Durability, Event, Mark};
use crate::rng::Rng;

/// The percentage of fetches after which the consumer seeks back.
const SEEK_PERCENT: u64 = 4;

/// The fetch position in one partition.
#[derive(Clone, Copy, Debug)]
struct Place {
    partition: i32,
    next: i64,
    log_start: i64,
    is_lost: bool,
}

pub(super) struct Consumer {
    context: Rc<ClientContext>,
    topic: Rc<Topic>,
    rng: Rng,
    places: Vec<Place>,
    wait_max_ms: i32,
    partition_max_bytes: i32,
    gave_up: bool,
}

impl Consumer {
    pub(super) fn new(context: &Rc<ClientContext>, topic: &Rc<Topic>, mut rng: Rng) -> Self {
        let mut places = Vec::new();
        for partition in 0..topic.partitions_first {
            if places.is_empty() || rng.percent(60) {
                places.push(Place {
                    partition,
                    next: 0,
                    log_start: 0,
                    is_lost: false,
                });
            }
        }
        Self {
            context: Rc::clone(context),
            topic: Rc::clone(topic),
            places,
            wait_max_ms: rng.pick(&[5, 50, 400]),
            partition_max_bytes: rng.pick(&[1, 3_000, 50_000, 1_000_000]),
            gave_up: false,
            rng,
        }
    }

    /// Consumes until the run finishes or the topic is deleted.
    pub(super) async fn run(mut self) {
        while !self.is_done() {
            let version_max = self.rng.pick(DATA_VERSIONS_MAX);
            let Ok(mut link) = Link::dial(&self.context, version_max).await else {
                pause(&mut self.rng, 2, 50).await;
                continue;
            };
            // The next iteration reconnects.
            if let Err(Lost::Elsewhere) = self.serve(&mut link).await {
                pause(&mut self.rng, 2, 50).await;
            }
        }
    }

    fn is_done(&self) -> bool {
        self.gave_up || self.context.is_finishing() || self.topic.is_doomed()
    }

    async fn serve(&mut self, link: &mut Link) -> Result<(), Lost> {
        while !self.is_done() {
            self.find_starts(link).await?;
            let asked = self.context.mark();
            let request = self.request();
            let response = link.call(&self.context, &request).await?;
            if response.error_code != 0 {
                self.unexpected("a fetch", response.error_code);
                continue;
            }
            let answers = response
                .responses
                .into_iter()
                .flat_map(|topic| topic.partitions);
            let mut is_calm = true;
            for answer in answers {
                if answer.error_code == ErrorCode::NotLeaderOrFollower.code() {
                    return Err(Lost::Elsewhere);
                }
                is_calm &= self.take(asked, &answer);
            }
            if !is_calm {
                pause(&mut self.rng, 5, 50).await;
            }
            self.seek();
        }
        Ok(())
    }

    fn request(&mut self) -> fetch::Request {
        // Rotate the partitions, because the first ones are served first from the response's size
        // limit.
        let turn = self.rng.index(self.places.len());
        self.places.rotate_left(turn);
        let asked = |place: &Place| fetch::Partition {
            partition: place.partition,
            fetch_offset: place.next,
            partition_max_bytes: self.partition_max_bytes,
            ..fetch::Partition::default()
        };
        let partitions = self.places.iter().map(asked).collect();
        fetch::Request {
            max_wait_ms: self.wait_max_ms,
            min_bytes: 1,
            max_bytes: 2_000_000,
            topics: vec![fetch::Topic {
                topic: self.topic.name.clone(),
                topic_id: self.topic.id,
                partitions,
            }],
            ..fetch::Request::default()
        }
    }

    /// Handles the response for one partition. Returns whether it was successful.
    fn take(&mut self, asked: Mark, answer: &fetch::PartitionResponse) -> bool {
        let known = self
            .places
            .iter()
            .position(|it| it.partition == answer.partition_index);
        let Some(index) = known else {
            let partition = answer.partition_index;
            self.context
                .unexpected(format!("partition {partition} was not asked for"));
            return false;
        };
        if answer.error_code != 0 {
            self.take_error(index, answer.error_code);
            return false;
        }
        let log = self.topic.log(answer.partition_index);
        let records = match fetched::records(answer) {
            Ok(records) => records,
            Err(what) => {
                self.context.unexpected(format!("{log} returned {what}"));
                self.gave_up = true;
                return false;
            }
        };
        let place = &mut self.places[index];
        let from = place.next;
        place.log_start = answer.log_start_offset;
        place.next = records.last().map_or(from, |last| last.offset + 1);
        self.context.note(Event::Read {
            log,
            asked,
            from,
            log_start: answer.log_start_offset,
            high_watermark: answer.high_watermark,
            records,
        });
        true
    }

    fn take_error(&mut self, index: usize, code: i16) {
        let Place {
            partition, next, ..
        } = self.places[index];
        let out_of_range = code == ErrorCode::OffsetOutOfRange.code();
        // The records may have been deleted, or lost in a power failure before they were synced.
        let may_be_gone =
            next < self.topic.deleted_below(partition) || self.topic.durability == Durability::Os;
        if out_of_range && may_be_gone {
            self.places[index].is_lost = true;
        } else if !self.context.may_read_later(code) && !self.topic.is_doomed() {
            self.unexpected(
                &format!("a fetch of partition {partition} from {next}"),
                code,
            );
        }
    }

    /// Resets each position that is out of range to the log start offset.
    async fn find_starts(&mut self, link: &mut Link) -> Result<(), Lost> {
        for index in 0..self.places.len() {
            if !self.places[index].is_lost {
                continue;
            }
            let asked = list_offsets::Partition {
                partition_index: self.places[index].partition,
                timestamp: list_offsets::EARLIEST,
                ..list_offsets::Partition::default()
            };
            let request = list_offsets::Request {
                replica_id: -1,
                topics: vec![list_offsets::Topic {
                    name: self.topic.name.clone(),
                    partitions: vec![asked],
                }],
                ..list_offsets::Request::default()
            };
            let response = link.call(&self.context, &request).await?;
            let mut answers = response
                .topics
                .into_iter()
                .flat_map(|topic| topic.partitions);
            match answers.next() {
                Some(answer) if answer.error_code == 0 => {
                    self.places[index].next = answer.offset;
                    self.places[index].is_lost = false;
                }
                Some(answer) if is_transient(answer.error_code) || self.topic.is_doomed() => {
                    pause(&mut self.rng, 5, 50).await;
                }
                answer => {
                    self.unexpected("ListOffsets", answer.map_or(0, |answer| answer.error_code));
                }
            }
        }
        Ok(())
    }

    fn seek(&mut self) {
        if self.rng.percent(SEEK_PERCENT) {
            let index = self.rng.index(self.places.len());
            let place = &mut self.places[index];
            let (start, next) = (place.log_start.max(0), place.next.max(0));
            let to = self
                .rng
                .between(start.min(next).cast_unsigned(), next.cast_unsigned());
            place.next = to.cast_signed();
        }
    }

    fn unexpected(&mut self, what: &str, code: i16) {
        let topic = &self.topic.name;
        self.context
            .unexpected(format!("{what} of {topic}: {}", error_name(code)));
        self.gave_up = true;
    }
}
