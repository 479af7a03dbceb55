//! The leader side of a simulated broker, which serves produce and fetch requests.

use replica::{Acknowledgement, FetchResponse, LeaderMarks, Relation};

use crate::simulation::disk::{Entry, Record, offset, to_index};
use crate::simulation::messages::{Message, SentFetch, index};
use crate::simulation::process::{Parked, Role};
use crate::simulation::world::{CLIENT, CONTROLLER, World};
use crate::support::calm;

/// The time for which a leader delays a fetch when it has nothing new to send.
const FETCH_WAIT_MS: u64 = 60;
/// The maximum number of records in a response.
const RESPONSE_RECORDS_MAX: usize = 64;

impl World {
    pub(crate) fn drive_leader(&mut self, node: usize) {
        let now = self.now();
        let process = &mut self.nodes[node].process;
        let Role::Leader(leader) = &mut process.role else {
            return;
        };
        if let Some(proposal) = leader.poll(&calm, now).cloned() {
            self.send(node, CONTROLLER, Message::Alter(proposal));
        }
        for follower in 0..self.count {
            self.complete_parked(node, follower);
        }
    }

    /// Completes a parked fetch if there are new records, the leader's marks have changed, or it
    /// has timed out.
    fn complete_parked(&mut self, node: usize, follower: usize) {
        let process = &mut self.nodes[node].process;
        let (Some(parked), Role::Leader(leader)) = (process.parked[follower], &process.role) else {
            return;
        };
        let marks = leader.marks();
        let from = to_index(parked.sent.fetch.offset);
        let sent = process.sent_marks[follower];
        let high_watermark = marks.high_watermark;
        let known = sent.map(|sent| LeaderMarks {
            high_watermark,
            ..sent
        });
        let known = if self.kind.keeps_fetches { known } else { sent };
        let has_news = known != Some(marks) || from < process.log.end();
        if has_news || parked.until <= self.now_ms {
            process.parked[follower] = None;
            process.sent_marks[follower] = Some(marks);
            let records = process
                .log
                .range(from, from + RESPONSE_RECORDS_MAX)
                .to_vec();
            self.respond(node, parked.sent, Relation::Matches, records);
        } else if sent != Some(marks) {
            process.sent_marks[follower] = Some(marks);
            let message = Message::HighWatermark(parked.sent, high_watermark);
            self.send(node, follower, message);
        }
    }

    fn respond(
        &mut self,
        node: usize,
        sent: SentFetch,
        relation: Relation,
        mut records: Vec<Record>,
    ) {
        let Role::Leader(leader) = &self.nodes[node].process.role else {
            return;
        };
        let stays_open = self.kind.streams
            && !records.is_empty()
            && leader.may_stream_to(sent.by.node)
            && self.rng.permille(950);
        let leader = leader.marks();
        let end = offset(to_index(sent.fetch.offset) + records.len());
        let records_end = records.last().map(|_| end);
        if stays_open {
            let until = self.now_ms + FETCH_WAIT_MS;
            let mut parked = Parked { sent, until };
            parked.sent.fetch.offset = end;
            self.nodes[node].process.parked[index(sent.by.node)] = Some(parked);
        }
        if let Some(&last) = records.last()
            && self.kind.alters_records
            && self.rng.permille(5)
        {
            // A record without a value stands for the gap before a damaged base offset.
            records.insert(records.len() - 1, Record { value: 0, ..last });
        }
        let message = Message::Fetched {
            sent,
            response: FetchResponse {
                relation,
                leader,
                records_end,
                stays_open,
            },
            records,
        };
        self.send(node, index(sent.by.node), message);
    }

    pub(crate) fn on_fetch(&mut self, node: usize, sent: SentFetch) {
        let now = self.now();
        let until = self.now_ms + FETCH_WAIT_MS;
        let (fetch, follower) = (&sent.fetch, index(sent.by.node));
        let process = &mut self.nodes[node].process;
        let Role::Leader(leader) = &mut process.role else {
            return self.send(node, follower, Message::FetchRefused(sent));
        };
        let known = fetch
            .last_epoch
            .and_then(|epoch| process.log.epoch_end(epoch));
        let checksum = process.log.checksum_before(fetch.offset);
        match leader.fetched(sent.by, fetch, known, checksum, now) {
            Err(_) => self.send(node, follower, Message::FetchRefused(sent)),
            Ok(Relation::Matches) => {
                if fetch.wants_records {
                    process.parked[follower] = Some(Parked { sent, until });
                }
            }
            Ok(relation) => self.respond(node, sent, relation, Vec::new()),
        }
        self.drive(node);
    }

    pub(crate) fn on_produce(&mut self, node: usize, value: u64) {
        let process = &mut self.nodes[node].process;
        let Role::Leader(leader) = &process.role else {
            return;
        };
        if !leader.has_enough_replicas() {
            return;
        }
        let epoch = leader.epoch();
        process.produces.push((process.log.end() + 1, value));
        self.write(node, Entry::Append(Record { value, epoch }));
        self.update_log(node);
        self.drive(node);
    }

    /// Acknowledges the produce requests whose records are committed.
    pub(crate) fn acknowledge(&mut self, node: usize) {
        let process = &mut self.nodes[node].process;
        let Role::Leader(leader) = &process.role else {
            return;
        };
        let is_committed =
            |end: usize| leader.acknowledgement(offset(end)) == Acknowledgement::Committed;
        let committed = process
            .produces
            .partition_point(|&(end, _)| is_committed(end));
        let committed: Vec<_> = process.produces.drain(..committed).collect();
        for (end, value) in committed {
            self.check_acknowledged(node, end - 1, value);
            self.send(node, CLIENT, Message::Produced { value });
        }
    }

    /// Deletes a random prefix of the committed records if `node` is the leader.
    pub(crate) fn delete_records(&mut self, node: usize) {
        let process = &self.nodes[node].process;
        let (start, high_watermark) = (process.log.start, to_index(process.high_watermark()));
        if !process.is_leader() || start >= high_watermark {
            return;
        }
        let to = start + self.rng.below(high_watermark - start);
        self.invariants.deleted(to);
        self.write(node, Entry::DeleteTo(to));
        self.update_log(node);
        self.drive(node);
    }
}
