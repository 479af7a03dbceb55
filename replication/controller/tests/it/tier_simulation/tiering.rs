//! The broker's tasks for tiered storage: uploads, retention, local deletion, sweeps and claims.

use controller::Request;
use tier::{
    Attempt, ClaimName, Commit, Directory, Fate, Key, LastBatch, Object, Retention, Tier, Verdict,
};
use types::{ByteCount, LeaderEpoch, Offset, OffsetRange, TimestampMs};

use super::log::{Batches, Epochs, Log, at};
use super::store::Stored;
use super::world::{Message, Role, World, node_id};
use crate::cluster::P0;

impl World {
    fn request(&self, index: usize, commit: Commit) -> Box<Request> {
        let node = node_id(index);
        Box::new(Request::AdvanceTiers {
            node,
            epoch: self.image_of(index).broker(node).unwrap().epoch,
            commits: vec![(P0, commit)],
        })
    }

    fn attempt(&mut self, leader_epoch: LeaderEpoch) -> Attempt {
        Attempt {
            leader_epoch,
            random: u32::try_from(self.rng.bits() >> 32).unwrap(),
            page_length: self.page_length,
        }
    }

    fn put(&mut self, index: usize, object: &Object, batches: Batches, epochs: Epochs) {
        let entries = object.directory.entries_from(Offset::ZERO);
        self.counts.pages += u64::from(entries.iter().any(|it| it.is_page));
        let stored = Stored {
            batches,
            directory: object.directory.to_bytes(),
            start: object.commit.start,
            last_batch: object.last_batch,
            epochs,
        };
        let commit = self.request(index, object.commit);
        self.send_to_store(Message::Put(object.key, Box::new(stored), Some(commit)));
    }

    pub(super) fn upload(&mut self, index: usize) {
        self.delete_records(index, 0);
        let (tier, log) = (self.tier_of(index), &self.nodes[index].log);
        let from = tier.end().get();
        let stable = log.batches.range(from..log.high_watermark.max(from));
        let mut batches = Batches::new();
        batches.extend(stable.take(1 + self.rng.below(6)));
        if !batches.is_empty() && self.leader(index).is_some_and(|it| it.is_swept) {
            self.upload_batches(index, batches);
        }
    }

    fn upload_batches(&mut self, index: usize, batches: Batches) {
        let (tier, node) = (self.tier_of(index), &self.nodes[index]);
        let parent = tier.root().map(|it| self.store.directory(it.key));
        if !node.has_claim || !tier.may_upload(at(node.log.start)) || parent == Some(None) {
            return;
        }
        let summary = batches
            .last_key_value()
            .map(|(&offset, last)| tier::Batches {
                end: at(offset + 1),
                size: ByteCount(batches.values().map(|it| it.size()).sum()),
                max_timestamp: TimestampMs(last.timestamp),
                last: LastBatch {
                    epoch: last.epoch,
                    crc: last.value,
                },
            });
        let mut epochs = node.log.epochs.clone();
        let epoch = self.leader(index).unwrap().epoch;
        let attempt = self.attempt(epoch);
        let object = tier.next_object(parent.flatten().as_ref(), summary, attempt);
        epochs.retain(|&offset, _| offset < object.key.end.get());
        self.put(index, &object, batches, epochs);
    }

    pub(super) fn adopt(&mut self, index: usize, epoch: LeaderEpoch) {
        let (tier, node) = (self.tier_of(index), &mut self.nodes[index]);
        if !node.has_claim {
            return;
        }
        if node.adoption.is_none_or(|it| it.0 != epoch) {
            let mut adoption = tier::Adoption::new(tier, epoch);
            for &key in self.store.objects.keys() {
                adoption.add(key);
            }
            node.adoption = Some((epoch, adoption));
        }
        let (adoption, local_start) = (node.adoption.unwrap().1, at(node.log.start));
        let Some(parent) = adoption.parent() else {
            let commit = adoption.without_objects(local_start);
            let request = commit.map(|it| self.request(index, it));
            self.in_flight.extend(request.map(Message::Commit));
            return;
        };
        let Some(stored) = self.store.objects.get(&parent).cloned() else {
            return;
        };
        let (directory, attempt) = (self.store.directory(parent).unwrap(), self.attempt(epoch));
        let object = adoption.object(&directory, stored.start, stored.last_batch, attempt);
        self.counts.adoptions += 1;
        self.put(index, &object, Batches::new(), stored.epochs);
    }

    pub(super) fn delete_records(&mut self, index: usize, to: i64) {
        let Some(epoch) = self.leader(index).map(|it| it.epoch) else {
            return;
        };
        self.truth.requested = self.truth.requested.max(to);
        let local_start = at(self.nodes[index].log.start);
        let commit = self.tier_of(index).start_commit(at(to), local_start, epoch);
        let request = commit.map(|it| self.request(index, it));
        self.in_flight.extend(request.map(Message::Commit));
    }

    pub(super) fn trim(&mut self, index: usize) {
        let back = i64::try_from(self.rng.below(12)).unwrap();
        let to = (self.nodes[index].log.high_watermark - back).max(0);
        self.delete_records(index, to);
    }

    /// Applies random retention limits, with as many directories as happen to be cached.
    pub(super) fn expire(&mut self, index: usize) {
        let (tier, mut loaded) = (self.tier_of(index), Vec::new());
        if self.leader(index).is_none() {
            return;
        }
        for _ in 0..self.rng.below(4) {
            let entries = tier.entries(&loaded.iter().collect::<Vec<&Directory>>());
            let page = entries.first().filter(|it| it.is_page);
            loaded.extend(page.and_then(|it| self.store.directory(it.key)));
        }
        let size_max = self.rng.percent(60).then(|| self.rng.between(1, 80));
        let age = i64::try_from(self.rng.below(600)).unwrap();
        let oldest = self.rng.percent(60).then(|| i64::from(self.clock) - age);
        let log = &self.nodes[index].log;
        let retention = Retention {
            recent_from: None,
            oldest: oldest.map(TimestampMs),
            size_max: size_max.map(ByteCount),
            untiered: ByteCount(log.size_from(tier.end().get())),
            expired: expired(log, size_max, oldest),
            tiered_end: tier.end(),
        };
        let to = tier.retained_from(&retention, &loaded.iter().collect::<Vec<_>>());
        if to > tier.start_or_zero() {
            self.counts.expiries += 1;
            self.check_retention(index, to.get(), &retention);
            self.delete_records(index, to.get());
        }
    }

    pub(super) fn delete_local(&mut self, index: usize) {
        // A sole replica compares checksums first.
        let is_compared = !self.is_sole() || self.leader(index).is_some();
        let (tier, node) = (self.tier_of(index), &mut self.nodes[index]);
        let high_watermark = at(node.log.high_watermark);
        let limit = if node.has_claim && is_compared {
            tier.evictable_below(&node.log.compared_with(&tier, false), high_watermark)
        } else {
            tier.deleted_below(high_watermark)
        };
        let kept = self.rng.choose(&[0, 0, 3, 20]);
        node.log.delete_prefix(limit.get() - kept);
    }

    pub(super) fn sweep(&mut self, index: usize) {
        if self.leader(index).is_none() || !self.nodes[index].has_claim {
            return;
        }
        let (tier, mut loaded) = (self.tier_of(index), Vec::new());
        let (mut overtakes, mut is_behind) = (false, false);
        for key in self.store.objects.keys().copied().collect::<Vec<_>>() {
            match self.judge(&tier, key, &mut loaded) {
                Verdict::Keep | Verdict::Needs(_) => {}
                Verdict::Delete => self.send_to_store(Message::Delete(key)),
                Verdict::Overtake => overtakes = true,
                Verdict::Unknown => is_behind = true,
            }
        }
        let is_false_alarm = is_behind && self.is_up_to_date(index);
        assert!(
            !is_false_alarm,
            "a leader reports commits that were not lost"
        );
        if let Role::Leader(leader) = &mut self.nodes[index].role {
            leader.is_swept |= !overtakes && !is_behind;
        }
        if overtakes && !is_behind {
            self.upload_batches(index, Batches::new());
        }
    }

    fn judge(&self, tier: &Tier, key: Key, loaded: &mut Vec<Directory>) -> Verdict {
        loop {
            let verdict = tier.judge(key, &loaded.iter().collect::<Vec<_>>());
            let Verdict::Needs(page) = verdict else {
                return verdict;
            };
            let Some(directory) = self.store.directory(page.key) else {
                return verdict;
            };
            // The head's directory and one page's are enough.
            loaded.truncate(1);
            loaded.push(directory);
        }
    }

    pub(super) fn check_claim(&mut self, index: usize) {
        let claim = self.image_of(index).claim();
        self.nodes[index].has_claim = claim.is_among(&self.store.claims);
    }

    /// Runs the periodic task of the controller's node.
    pub(super) fn renew_claim(&mut self, _: usize) {
        let image = self.harness.image().clone();
        let (claim, listed) = (image.claim(), self.store.claims.clone());
        if let Some(number) = claim.next(&listed, image.revision(), || image.may_move_claim()) {
            let nonce = self.clock;
            let name = ClaimName { number, nonce };
            self.store.claims.push(name);
            self.send_to_store(Message::Claim(claim, name));
        }
        for name in self.store.others.clone() {
            if claim.is_among(&listed) && image.tier_fate(name) == Fate::Retired {
                self.send_to_store(Message::DeleteTier(name));
            }
        }
    }
}

/// Returns the records that retention would delete from an untiered log.
fn expired(log: &Log, size_max: Option<u64>, oldest: Option<i64>) -> OffsetRange {
    let is_expired = |&offset: &i64| {
        size_max.is_some_and(|max| log.size_from(offset + 1) >= max)
            || oldest.is_some_and(|oldest| log.batches[&offset].timestamp < oldest)
    };
    let last = (log.start..log.high_watermark)
        .take_while(is_expired)
        .last();
    OffsetRange {
        start: at(log.start),
        end: at(last.map_or(log.start, |offset| offset + 1)),
    }
}
