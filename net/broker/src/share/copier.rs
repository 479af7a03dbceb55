//! The task that copies the dead letters of one share-partition. It runs only while there are some.
//!
//! Comments refer to the rules of docs/decisions/0083-dead-letter-topics.md by their numbers.

use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Payer, Queue, race};
use share::{DeadLetter, Fate, STORE_WAIT_MAX, Ticket};
use types::{Offset, OffsetRange, TopicPartition};

use super::buffer::Buffer;
use super::led::Led;
use super::letters::{DECOMPRESSED_SIZE, Envelope, pack};
use super::service::Shares;
use super::target::{self, Target};
use crate::admin::auto_create::create_for_dead_letters;
use crate::api::error_text;
use crate::mutants::shares::{Mutant, is_on};
use crate::partition::Isolation;
use crate::shard::{READ_TIME_MAX, log_event};

/// The number of dead letters in one batch.
const LETTERS_MAX: usize = 1_000;

/// The pause after a failed attempt. It doubles up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The time for which a group must lack a dead-letter topic before its marked records are given up.
/// A new leader may not have all the metadata of its predecessor yet.
const GIVE_UP_DELAY: Duration = Duration::from_secs(5);

/// A source batch is decompressed again for each batch of dead letters and after each failure.
/// A shard does that for a user at this rate, because no quota covers it.
const REPEAT_BYTES_PER_SECOND: u64 = 64 << 20;

struct Copier {
    shares: Rc<Shares>,
    led: Rc<Led>,
    /// The records that cannot be copied although others can, and the reason for the last of them.
    passed: BTreeSet<Offset>,
    passed_reason: String,
    /// The revision of the metadata and the log start offset for which `passed` is valid.
    passed_at: (u64, Offset),
    letters_max: usize,
    /// The time that the last attempt costs the group's owner.
    debt: Duration,
}

/// A small batch is free if it finishes a record, so that blocked groups seldom delay working ones.
fn debt(decompressed: usize, has_finished: bool) -> Duration {
    if has_finished && decompressed <= DECOMPRESSED_SIZE {
        return Duration::ZERO;
    }
    Duration::from_micros(decompressed as u64 * 1_000_000 / REPEAT_BYTES_PER_SECOND)
}

/// Starts the task unless it is running.
pub(super) fn start(shares: &Rc<Shares>, led: &Rc<Led>) {
    if led.is_copying.replace(true) {
        return;
    }
    let copier = Copier {
        shares: Rc::clone(shares),
        led: Rc::clone(led),
        passed: BTreeSet::new(),
        passed_reason: String::new(),
        passed_at: (0, Offset::ZERO),
        letters_max: LETTERS_MAX,
        debt: Duration::ZERO,
    };
    let led = Rc::clone(led);
    shares.shard.tasks.spawn(Queue::Latency, async move {
        let ended = led.called.wait_until(|()| led.end.get().is_some());
        race(ended, Box::pin(copier.run())).await;
        led.is_blocked.set(false);
        led.is_copying.set(false);
    });
}

impl Copier {
    async fn run(mut self) {
        let (led, mut backoff) = (Rc::clone(&self.led), BACKOFF_MIN);
        while led.machine.borrow().has_dead_letters() {
            self.pace().await;
            let result = self.attempt().await;
            (led.is_blocked).set(result.is_err() || !self.passed.is_empty());
            let Err(reason) = result else {
                backoff = BACKOFF_MIN;
                continue;
            };
            if backoff == BACKOFF_MAX {
                let (group, id) = (runtime::loggable(led.group.as_str()), led.partition.id());
                log_event!(warn, led.shard.events.requests, None, (group, id.topic), "a share group cannot copy its dead letters", {
                    group,
                    topic = led.shard.topic_name(id.topic),
                    partition = %id.partition,
                    reason
                });
            }
            runtime::sleep(backoff).await;
            backoff = (2 * backoff).min(BACKOFF_MAX);
        }
    }

    async fn pace(&mut self) {
        let time = std::mem::take(&mut self.debt);
        if time.is_zero() {
            return;
        }
        let (now, owner) = (
            runtime::now(),
            target::owner(&self.led.shard, &self.led.group),
        );
        let until = {
            let mut repeats = self.shares.repeats.borrow_mut();
            repeats.retain(|_, until| *until > now);
            let until = repeats.entry(owner).or_insert(now);
            *until = until.after(time);
            *until
        };
        runtime::sleep_until(until).await;
    }

    /// Copies one batch. Fails with the reason why it has made no progress.
    async fn attempt(&mut self) -> Result<(), String> {
        let led = Rc::clone(&self.led);
        let state = (led.shard.image().revision(), led.partition.start_offset());
        if std::mem::replace(&mut self.passed_at, state) != state {
            self.passed.clear();
        }
        let letters: Vec<DeadLetter> = {
            let machine = led.machine.borrow();
            let due = (machine.dead_letters()).filter(|it| !self.passed.contains(&it.offset));
            due.take(self.letters_max).collect()
        };
        // Until its mark is stored, another leader could deliver the record again (L2).
        let ticket = led.machine.borrow_mut().begin_copy(runtime::now());
        led.settle();
        let stored = led.stored(ticket, runtime::now().after(STORE_WAIT_MAX));
        (stored.await).map_err(|_| "the group's coordinator has not stored them")?;
        if letters.is_empty() {
            return Err(self.passed_reason.clone());
        }
        match target::find(&led)? {
            Target::None => {
                runtime::sleep(GIVE_UP_DELAY).await;
                if !led.config().limits.has_dead_letter_topic {
                    let give_up = |it: DeadLetter| (it.offset, Fate::GivenUp);
                    let fates: Vec<_> = led.machine.borrow().dead_letters().map(give_up).collect();
                    self.finish(ticket, &fates);
                }
                Ok(())
            }
            Target::Missing(name) => {
                let controller = &self.shares.coordinators.controller;
                let mut failures = create_for_dead_letters(&led.shard, controller, &name).await;
                Err(match failures.remove(&name) {
                    Some((code, text)) => {
                        let why = text.unwrap_or_else(|| code.name().to_owned());
                        format!("topic {name} cannot be created: {why}")
                    }
                    None => format!("topic {name} is being created"),
                })
            }
            Target::Found(id, envelope) => self.copy(ticket, letters, id, envelope).await,
        }
    }

    async fn copy(
        &mut self,
        ticket: Ticket,
        mut letters: Vec<DeadLetter>,
        target: TopicPartition,
        envelope: Envelope,
    ) -> Result<(), String> {
        let _permit = self.shares.copies.acquire(1).await;
        let mut batches = Vec::new();
        if envelope.copies_records || envelope.counts_hops {
            let end;
            (end, batches) = self.read(letters[0].offset).await?;
            letters.retain(|it| it.offset < end);
        }
        let packing = move || pack(&envelope, &letters, &batches);
        let payer = Payer::of(target::owner(&self.led.shard, &self.led.group));
        let packed = payer
            .scope(pin!(self.led.shard.blocking_work.run(packing)))
            .await;
        self.debt = debt(packed.decompressed, false);
        for (offset, why) in packed.refused {
            self.pass(offset, &why);
        }
        if is_on(Mutant::FinishedBeforeCopy) {
            self.finish(ticket, &packed.fates);
        }
        if let Some(batch) = packed.batch {
            let response = self.shares.append(target, batch).await;
            let is_committed = response.as_ref().is_some_and(|it| it.is_committed);
            self.shares.update_counts(&self.led, runtime::now(), |it| {
                it.writes += 1;
                it.failed_writes += u64::from(!is_committed);
            });
            let response = response.ok_or("the dead-letter topic's leader does not respond")?;
            match packed.fates[..] {
                _ if is_committed => {}
                // The target's leader has other limits than this node knows of.
                [(offset, _)] if response.is_too_large => {
                    self.pass(offset, &response.reason);
                    return Ok(());
                }
                _ if response.is_too_large => {
                    self.letters_max = packed.fates.len() / 2;
                    return Ok(());
                }
                _ => return Err(format!("in the dead-letter topic, {}", response.reason)),
            }
        }
        self.letters_max = (self.letters_max + 1).min(LETTERS_MAX);
        self.debt = debt(packed.decompressed, !packed.fates.is_empty());
        self.finish(ticket, &packed.fates);
        Ok(())
    }

    /// Returns an offset above `from`, and the batches of all records that the log has between them.
    async fn read(&self, from: Offset) -> Result<(Offset, Vec<(OffsetRange, Bytes)>), String> {
        let (shard, partition) = (&self.led.shard, &self.led.partition);
        if from < partition.start_offset() {
            return Ok((partition.start_offset(), Vec::new()));
        }
        let read = Buffer::read(Rc::clone(partition), from, Isolation::ReadUncommitted);
        let deadline = runtime::now().after(READ_TIME_MAX);
        let result = shard.read_from_disk(partition, deadline, Box::pin(read));
        let buffer = result.await.map_err(|it| error_text(&it))?;
        let buffer = buffer.ok_or("their records cannot be read yet")?;
        Ok((buffer.offsets.end, buffer.into_batches()))
    }

    /// Lets later dead letters go first, until the metadata changes (L4).
    fn pass(&mut self, offset: Offset, why: &str) {
        self.passed.insert(offset);
        self.passed_reason = format!("offset {offset} cannot be copied: {why}");
    }

    fn finish(&self, ticket: Ticket, fates: &[(Offset, Fate)]) {
        let now = runtime::now();
        (self.led.machine.borrow_mut()).finish_copy(now, ticket, fates);
        self.shares.count(&self.led, now);
        self.led.settle();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_batch_that_finishes_a_record_is_free() {
        assert_eq!(debt(4 << 20, true), Duration::ZERO);
        assert_eq!(debt(8 << 20, true), Duration::from_millis(125));
        assert_eq!(debt(512 << 10, false), Duration::from_micros(7_812));
    }
}
