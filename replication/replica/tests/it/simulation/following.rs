//! The follower side of a simulated broker, which sends fetches and executes steps.

use replica::{EpochEnd, Fetch, FetchResponse, Relation, Step};
use types::Offset;

use crate::simulation::disk::{Entry, Record, entry_of, offset, to_index};
use crate::simulation::messages::{Event, Message, SentFetch, index};
use crate::simulation::process::Role;
use crate::simulation::world::World;

impl World {
    pub(crate) fn drive_follower(&mut self, node: usize) {
        self.inherit(node);
        let now = self.now();
        let generation = self.nodes[node].generation;
        let process = &mut self.nodes[node].process;
        let broker = process.metadata.map(|metadata| metadata.broker(node));
        let Role::Follower(follower) = &mut process.role else {
            return;
        };
        if let (Some(by), Some(mut fetch)) = (broker, follower.poll(now))
            && let Some(leader) = follower.leader()
        {
            if follower.needs_checksum() {
                fetch.last_checksum = process.log.checksum_before(fetch.offset);
            }
            self.send(
                node,
                index(leader),
                Message::Fetch(SentFetch {
                    by,
                    generation,
                    fetch,
                }),
            );
        }
    }

    /// Applies the leader's log start offset and epoch to the local log.
    fn inherit(&mut self, node: usize) {
        let process = &self.nodes[node].process;
        let Role::Follower(follower) = &process.role else {
            return;
        };
        let inherited_state = follower.inherited_state();
        let start = to_index(inherited_state.log_start);
        let deletes = start > process.log.start;
        if deletes {
            self.write(node, Entry::DeleteTo(start));
        }
        if let Some(begun) = inherited_state.epoch {
            self.write(node, Entry::Epoch(begun.epoch, to_index(begun.start)));
        }
        if deletes || inherited_state.epoch.is_some() {
            self.update_log(node);
        }
    }

    pub(crate) fn on_fetched(
        &mut self,
        node: usize,
        fetch: &Fetch,
        response: &FetchResponse,
        records: &[Record],
    ) {
        let end = offset(to_index(fetch.offset) + records.len());
        if let Some(&Record { epoch, .. }) = records.last()
            && !response.may_end_with(fetch, EpochEnd { epoch, end })
        {
            return self.on_fetch_refused(node, fetch);
        }
        let now = self.now();
        let process = &mut self.nodes[node].process;
        let Role::Follower(follower) = &mut process.role else {
            return;
        };
        let leader = &response.leader;
        let step = match response.relation {
            Relation::Matches => {
                if fetch.leader_epoch == follower.epoch() {
                    process.matched_epoch = fetch.leader_epoch;
                }
                match response.stream_end() {
                    Some(end) => follower.streamed(fetch, leader, end, now),
                    None => follower.matched(fetch, leader, now),
                }
            }
            Relation::Diverges(theirs) => {
                let ours = process.log.epoch_end(theirs.epoch);
                let end = offset(process.log.end());
                let ours = ours.map_or(end, |ours| ours.end);
                let step = follower.diverged(fetch, leader, theirs, ours, now);
                step.unwrap_or_else(|halted| panic!("halted: {halted}"))
            }
            Relation::Conflicts => {
                let step = follower.conflicted(fetch, leader);
                step.unwrap_or_else(|halted| panic!("halted: {halted}"))
            }
            Relation::StartsLater => follower.out_of_range(fetch, leader, now),
        };
        match step {
            None => {}
            Some(Step::Append) => {
                for &record in records {
                    self.write(node, Entry::Append(record));
                }
                self.step_completed(node);
                if response.stays_open && self.rng.permille(5) {
                    self.misjudge_report(node, fetch, response);
                }
            }
            Some(_) => {
                let it = &mut self.nodes[node];
                it.process.step = step;
                let (generation, slow_ms) = (it.generation, it.slow_ms);
                let delay = self.rng.between(1, 4) + slow_ms;
                self.after(delay, Event::Truncated { node, generation });
            }
        }
        self.drive(node);
    }

    /// Tells a follower in a stream that its log diverges, as the response to an outdated report
    /// might. Only a new fetch shows whether it does.
    fn misjudge_report(&mut self, node: usize, fetch: &Fetch, streamed: &FetchResponse) {
        let response = FetchResponse {
            relation: Relation::Diverges(EpochEnd {
                epoch: fetch.leader_epoch,
                end: fetch.log_start,
            }),
            leader: streamed.leader,
            records_end: None,
            stays_open: false,
        };
        self.on_fetched(node, fetch, &response, &[]);
    }

    pub(crate) fn on_high_watermark(&mut self, node: usize, fetch: &Fetch, high_watermark: Offset) {
        let now = self.now();
        if let Role::Follower(follower) = &mut self.nodes[node].process.role {
            follower.committed(fetch, high_watermark, now);
            self.drive(node);
        }
    }

    pub(crate) fn on_fetch_refused(&mut self, node: usize, fetch: &Fetch) {
        let now = self.now();
        if let Role::Follower(follower) = &mut self.nodes[node].process.role {
            follower.fetch_failed(fetch, now);
            self.drive(node);
        }
    }

    fn step_completed(&mut self, node: usize) {
        let (now, marks) = (self.now(), self.marks(node));
        if let Role::Follower(follower) = &mut self.nodes[node].process.role {
            follower.step_completed(marks, now);
        }
    }

    /// Completes a truncation or restart, which also syncs all earlier writes.
    pub(crate) fn on_truncated(&mut self, node: usize) {
        let it = &mut self.nodes[node];
        if it.paused_until > self.now_ms {
            let (generation, delay) = (it.generation, it.paused_until - self.now_ms);
            return self.after(delay, Event::Truncated { node, generation });
        }
        let entry = it.process.step.take().and_then(entry_of);
        self.write(node, entry.unwrap());
        let it = &mut self.nodes[node];
        it.disk.sync(it.disk.entry_count());
        it.process.truncations += 1;
        it.process.synced_end = it.process.log.end();
        self.step_completed(node);
        let process = &mut self.nodes[node].process;
        process.visible = process.visible.min(to_index(process.high_watermark()));
        self.update_role(node);
        self.drive(node);
    }
}
