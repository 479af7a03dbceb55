//! The course of a combined run: the features start, episodes follow, and audits end it.

use client::admin::ConfigResource;
use mirror::Side;

use super::features::{Episode, Feature};
use super::operator::LOCAL_RETENTION;
use super::run::{Combined, RECOVERY};
use crate::checkers::{Checked, fail};
use crate::harness::driver::Driver;
use crate::outcome::{Outcome, Verbosity};
use crate::scenarios::mirror::plan::{COMPACTED, Ending, PLAIN, TRIMMED};

/// The topics that last for the whole run.
const TOPICS: [&str; 3] = [PLAIN, COMPACTED, TRIMMED];

/// Executes a combined run, which ends at its first violation.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut run = Combined::new(seed);
    let checked = run.run_stages().map_err(|it| run.explain(it));
    let mut outcome = run.outcome(checked, verbosity);
    for bucket in run.buckets.values() {
        for (sum, count) in outcome
            .tally
            .tiers
            .0
            .iter_mut()
            .zip(bucket.census.counts().0)
        {
            *sum += count;
        }
    }
    outcome
}

impl Combined {
    fn run_stages(&mut self) -> Checked {
        self.trace(&format!("{:?} {:?}", self.features, self.state.plan));
        self.enter("the start");
        self.begin()?;
        self.enable_tiering()?;
        let has_queue = self.features.has(Feature::ShareGroups);
        let queue = has_queue
            .then(|| self.start_queue("earliest"))
            .transpose()?;
        let mut rng = self.rng.fork();
        for episode in self.features.episodes(&self.state.plan, &mut rng) {
            self.enter(&format!("{episode:?}"));
            self.play(episode)?;
            self.check_recovery()?;
        }
        for bucket in self.buckets.values() {
            bucket.calm(self.simulation().now());
        }
        if let Some(queue) = queue {
            self.enter("the audit of the queue");
            self.audit_queue(&queue, 0)?;
        }
        // An unclean election comes last, because it may stop mirrors and uploads for good.
        if self.state.plan.loses_records {
            self.enter("an unclean election");
            self.lose_records()?;
        }
        if self.features.has(Feature::Mirroring) {
            self.end_mirrors()?;
        }
        self.audit_replicas()?;
        if self.features.can_lose_marker() {
            self.enter("the loss of a marker");
            self.lose_marker()?;
        }
        Ok(())
    }

    /// Returns the clusters that have the topics.
    fn sides(&self) -> Vec<Side> {
        let mut sides = vec![Side::Source];
        sides.extend(
            self.features
                .has(Feature::Mirroring)
                .then_some(Side::Target),
        );
        sides
    }

    fn enable_tiering(&mut self) -> Checked {
        for side in self.sides() {
            self.expect("a topic does not get its configs", |run| {
                TOPICS
                    .iter()
                    .all(|it| run.state.site(side).config(it, "segment.ms").is_some())
            })?;
        }
        for side in self.features.tiered_sides() {
            for topic in [PLAIN, TRIMMED] {
                let topic = ConfigResource::Topic(topic.to_owned());
                self.alter(side, &topic, "remote.storage.enable", Some("true"))?;
                let retention = self.rng.percent(70).then_some("1");
                self.alter(side, &topic, LOCAL_RETENTION, retention)?;
            }
        }
        Side::BOTH.into_iter().try_for_each(|it| self.heal(it))
    }

    fn play(&mut self, episode: Episode) -> Checked {
        match episode {
            Episode::Fault => {
                self.inject_fault()?;
                self.heal(Side::Source)?;
                self.add_fault_or_move(Side::Source)
            }
            Episode::Lies(side) => self.tell_lies(side),
            Episode::LostObject(side) => self.lose_object(side),
            Episode::ForbiddenObject(side) => self.forbid_object(side),
            Episode::FullDisks(side) => self.fill_disks(side),
            Episode::FullSharePool => self.fill_share_pool(),
            Episode::LostJob => self.lose_job(),
            Episode::RefusedPermission => self.refuse_permission(),
            Episode::RefusedConfigs => self.refuse_configs(),
            Episode::OfflinePartition => self.lose_partition(),
        }
    }

    fn check_recovery(&mut self) -> Checked {
        for side in self.sides() {
            if let Some(failure) = self.cluster(side).failures().pop() {
                return fail(RECOVERY, failure);
            }
            self.probe(side, RECOVERY)?;
            self.heal(side)?;
        }
        Ok(())
    }

    fn end_mirrors(&mut self) -> Checked {
        let ending = self.state.plan.ending;
        self.enter(&format!("{ending:?}"));
        match ending {
            Ending::Standby => return self.settle(),
            Ending::Promote if !self.promote()? => return Ok(()),
            Ending::Promote => {}
            Ending::Force => self.force()?,
        }
        self.audit_promoted()
    }

    fn audit_replicas(&mut self) -> Checked {
        self.enter("the audit of the replicas");
        self.kill_copier(0);
        self.state.is_quiet.set(true);
        for side in self.sides() {
            self.heal(side)?;
            self.await_repairs(self.cluster(side))?;
            self.close(side)?;
            for key in self.state.site(side).partitions() {
                if TOPICS.contains(&key.0.as_str()) {
                    self.compare_replicas(side, &key)?;
                }
            }
        }
        Ok(())
    }
}
