//! Deletes the objects of a partition that have expired, or that can never be committed.

use std::rc::Rc;
use std::time::Duration;

use runtime::Permit;
use tier::{Directory, Key, Verdict};
use types::{LeaderEpoch, Monotonic, Offset};

use super::driver::Driver;
use crate::remote::{RemoteError, borrowed};
use crate::shard::log_event;

/// The interval between sweeps without a cause. They find uploads that have arrived late.
const SWEEP_INTERVAL: Duration = Duration::from_hours(24);

/// A sweep that has left objects behind is repeated after this many task intervals.
const RETRY_INTERVALS: u32 = 10;

/// The number of deletions in one sweep, during which the partition uploads nothing.
const DELETIONS_MAX: usize = 100;

const LOST_COMMITS: &str = "the object store has later objects than the metadata, so nothing is \
    uploaded: if the cluster was started from backups, run `riverrun recover-quorum`";

/// The state of a leader's sweeps. The first one is due at once.
#[derive(Default)]
pub(super) struct Sweeps {
    /// Whether a whole listing has shown that the metadata has lost no commits.
    pub(super) allows_uploads: bool,
    /// Whether one has also shown no earlier upload that a recovery could prefer to this leader's.
    pub(super) allows_records: bool,
    /// Whether some garbage can be deleted only after another commit.
    pub(super) needs_object: bool,
    /// The time of the next sweep of all objects, if it is not due yet.
    next: Option<Monotonic>,
    /// The time of the latest sweep, and the log start offset that it knew.
    latest: Option<(Monotonic, Offset)>,
    rest: Rest,
}

/// The expired objects that a sweep has left because of [`DELETIONS_MAX`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Rest {
    #[default]
    None,
    /// They wait until no upload is due, or for one task interval.
    Waiting,
    Due,
}

impl Sweeps {
    /// Makes a sweep due if an upload has left an orphan, or has passed one.
    pub(super) fn on_upload(&mut self, is_committed: bool) {
        if std::mem::take(&mut self.needs_object) || !is_committed {
            self.next = None;
        }
    }

    /// Makes a sweep due if the last one has reached its limit, and returns whether it has.
    pub(super) fn on_idle(&mut self) -> bool {
        let is_waiting = self.rest == Rest::Waiting;
        if is_waiting {
            self.rest = Rest::Due;
        }
        is_waiting
    }
}

/// The results of one sweep.
#[derive(Default)]
struct Findings {
    needs_object: bool,
    has_lost_commits: bool,
    /// Whether a request has failed, or the sweep lacks the shard's turn. It then only lists.
    is_incomplete: bool,
    /// The number of objects to delete, including those beyond [`DELETIONS_MAX`].
    garbage: usize,
    deleted: usize,
    /// The head's directory, and that of the latest page.
    directories: Vec<Rc<Directory>>,
}

impl Driver {
    /// Sweeps all objects if that is due, or else the first ones if the log start offset has moved.
    /// Returns whether the sweep is still due because another partition has the shard's turn.
    pub(super) async fn sweep_if_due(
        &self,
        epoch: LeaderEpoch,
        sweeps: &mut Sweeps,
        turn: Option<Permit>,
    ) -> bool {
        let (now, start) = (runtime::now(), self.tier().start_or_zero());
        let is_whole = sweeps.next.is_none_or(|next| next <= now);
        let has_expired = sweeps.latest.is_some_and(|(at, known)| {
            (known < start || sweeps.rest == Rest::Waiting) && now.since(at) >= self.interval()
        });
        if !self.may_write(epoch) || (!is_whole && !has_expired && sweeps.rest != Rest::Due) {
            return false;
        }
        let turn = turn.or_else(|| self.shard.remote.sweeps.try_acquire(1));
        if turn.is_none() && sweeps.allows_records {
            return true;
        }
        // Uploads never wait for the sweeps of other partitions. A listing is enough to allow them.
        let mut findings = Findings {
            is_incomplete: turn.is_none(),
            ..Findings::default()
        };
        let swept = self.sweep(epoch, is_whole, &mut findings).await;
        if findings.deleted > 0 {
            let id = self.partition.id();
            log_event!(info, self.shard.events.deletions, None, id, "deleted objects from the object store", {
                topic = self.shard.topic_name(id.topic),
                partition = %id.partition,
                count = findings.deleted,
                reason = "they were below the log start offset, or were never committed"
            });
        }
        match swept {
            Ok(()) => self.conclude(sweeps, &findings, (start, is_whole)),
            Err(error) => {
                self.note("sweep", &error);
                if !sweeps.allows_uploads {
                    self.tiered.record_upload_failure(error.to_string());
                }
            }
        }
        false
    }

    /// Plans the next sweep after one that began with the log start offset `start`.
    fn conclude(
        &self,
        sweeps: &mut Sweeps,
        findings: &Findings,
        (start, is_whole): (Offset, bool),
    ) {
        let now = runtime::now();
        sweeps.latest = Some((now, start));
        let has_rest = findings.garbage > DELETIONS_MAX;
        sweeps.rest = if has_rest && !findings.is_incomplete {
            Rest::Waiting
        } else {
            Rest::None
        };
        sweeps.needs_object |= findings.needs_object;
        if is_whole || findings.has_lost_commits {
            sweeps.next = Some(now.after(SWEEP_INTERVAL));
            sweeps.allows_uploads = !findings.has_lost_commits;
            sweeps.allows_records |= !findings.needs_object;
            sweeps.allows_records &= sweeps.allows_uploads;
            self.set_obstacle(findings.has_lost_commits.then(|| LOST_COMMITS.to_owned()));
        }
        // Only a sweep of all objects finds the remaining orphans.
        if findings.is_incomplete || findings.has_lost_commits || (is_whole && has_rest) {
            let retry = now.after(self.interval().saturating_mul(RETRY_INTERVALS));
            sweeps.next = sweeps.next.min(Some(retry));
        }
    }

    /// Expired objects come first in a listing, so unless `is_whole`, it ends at one that is kept.
    async fn sweep(
        &self,
        epoch: LeaderEpoch,
        is_whole: bool,
        findings: &mut Findings,
    ) -> Result<(), RemoteError> {
        let mut pages = self.objects().list();
        while let Some(keys) = pages.next_page(Key::parse).await? {
            for key in keys {
                let verdict = self.judge(key, findings).await;
                findings.garbage += usize::from(verdict == Verdict::Delete);
                let is_at_limit = findings.garbage > DELETIONS_MAX;
                if !is_whole && (verdict == Verdict::Keep || is_at_limit) {
                    return Ok(());
                }
                match verdict {
                    Verdict::Overtake => findings.needs_object = true,
                    Verdict::Unknown => findings.has_lost_commits = true,
                    Verdict::Delete if !is_at_limit => {
                        let name = self.objects().name(key);
                        findings.is_incomplete = findings.is_incomplete
                            || !self.may_write(epoch)
                            || self.shard.remote.delete(&name).await.is_err();
                        findings.deleted += usize::from(!findings.is_incomplete);
                    }
                    Verdict::Keep | Verdict::Needs(_) | Verdict::Delete => {}
                }
                runtime::yield_if_due().await;
            }
        }
        Ok(())
    }

    /// Decides about an object. The result still needs a directory only if that cannot be read.
    async fn judge(&self, key: Key, findings: &mut Findings) -> Verdict {
        loop {
            let tier = self.tier();
            let page = match tier.judge(key, &borrowed(&findings.directories)) {
                Verdict::Needs(page) if !findings.is_incomplete => page,
                verdict => return verdict,
            };
            let is_head = |it: &Rc<Directory>| tier.head.is_some_and(|head| head.key == it.key());
            findings.directories.retain(is_head);
            match self.objects().directory(page).await {
                Ok(directory) => findings.directories.push(directory),
                Err(_) => findings.is_incomplete = true,
            }
        }
    }
}
