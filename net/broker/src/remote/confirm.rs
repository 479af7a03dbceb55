//! Finds the part of a log that the store has, before a restart or a deletion gives it up.

use storage::Log;
use types::{Offset, OffsetRange, TimestampMs};

use super::error::RemoteError;
use super::objects::Objects;
use crate::mutants::{Mutant, is_on};

/// The number of failed downloads after which an object confirms nothing.
const ATTEMPTS_MAX: u32 = 8;

/// The tiered records of a log whose objects cannot be read.
#[derive(Default)]
pub(crate) struct LastCopies(Vec<OffsetRange>);

impl LastCopies {
    fn push(&mut self, start: Offset, end: Offset) {
        match self.0.last_mut() {
            Some(last) if last.end == start => last.end = end,
            _ => self.0.push(OffsetRange { start, end }),
        }
    }

    /// Returns the offsets from the first of these records to the last.
    pub(crate) fn span(&self) -> Option<OffsetRange> {
        let start = self.0.first()?.start;
        let end = self.0.last()?.end;
        Some(OffsetRange { start, end })
    }

    pub(crate) async fn set_aside(&self, log: &Log) -> Result<(), storage::Error> {
        let partition = log.id().partition;
        for &OffsetRange { start, end } in &self.0 {
            let directory = log.set_aside_between(start, end).await?;
            tracing::warn!(%partition, %start, %end, directory = %directory.display(), "backed up tiered records whose objects cannot be read");
        }
        Ok(())
    }
}

impl Objects {
    /// Checks the objects of the records that `log` has below `until`, with one download each.
    /// Fails in an outage, during which the whole log would have to be copied.
    pub(crate) async fn last_copies(
        &self,
        log: &Log,
        until: Offset,
    ) -> Result<LastCopies, RemoteError> {
        let until = until.min(self.tier.get().end());
        // A read may have found a damaged block in an object whose footer is intact.
        let damaged = self.lost_offset();
        let mut copies = LastCopies::default();
        let mut next = Offset::ZERO;
        let mut attempts = 0;
        loop {
            next = next.max(self.tier.get().start_or_zero());
            // The offsets of an offline log may be unknown.
            if log.check_online().is_ok() {
                next = next.max(log.positions().start);
            }
            if next >= until {
                return Ok(copies);
            }
            attempts += 1;
            if attempts >= ATTEMPTS_MAX {
                self.remote.check_downloads().await?;
            }
            match self.check_stored(next).await {
                Ok(end) if damaged.is_none_or(|it| !(next..end).contains(&it)) => {
                    next = end;
                    attempts = 0;
                }
                Err(RemoteError::Unavailable(_)) if attempts < ATTEMPTS_MAX => {}
                // The object has expired meanwhile.
                _ if next < self.tier.get().start_or_zero() => {}
                _ => {
                    let end = self.end_of_entry(next).await.filter(|&it| it > next);
                    let end = end.map_or(until, |it| it.min(until));
                    copies.push(next, end);
                    next = end;
                }
            }
        }
    }

    /// Returns the end of the object with `offset`, or that of its page if that cannot be read.
    async fn end_of_entry(&self, offset: Offset) -> Option<Offset> {
        let mut entry = self.tier.get().root()?;
        while entry.is_page {
            let Ok(directory) = self.directory(entry).await else {
                break;
            };
            entry = directory.find(offset, TimestampMs(i64::MIN))?;
        }
        Some(entry.key.end)
    }

    /// Checks that the store still has the object with `offset`, and returns that object's end.
    pub(crate) async fn check_stored(&self, offset: Offset) -> Result<Offset, RemoteError> {
        let entry = self
            .find(offset..offset.advance(1), TimestampMs(i64::MIN))
            .await?;
        match self.download_index(entry.key).await {
            Ok(index) if (index.footer.first..index.footer.end).contains(&offset) => {
                Ok(index.footer.end)
            }
            Ok(_) => Err(RemoteError::Gap(offset)),
            Err(error) => {
                if error.is_lost() {
                    self.report(entry.key, error.clone());
                }
                Err(error)
            }
        }
    }

    /// Returns the end of the last object whose last batch is in `log` too, or else the start of
    /// `log`. Histories that have diverged never meet again, so the earlier records are the same.
    ///
    /// This downloads one footer for each object that it passes, which costs less than the copy.
    pub(crate) async fn confirmed_end(&self, log: &Log) -> Result<Offset, RemoteError> {
        let local = log.positions();
        if is_on(Mutant::RestartKeepsNoCopy) {
            return Ok(local.high_watermark);
        }
        let is_in_both = |&it: &Offset| it >= local.start.max(self.tier.get().start_or_zero());
        let mut end = local.end.min(self.tier.get().end());
        while let Some(last) = Offset::new(end.get() - 1).filter(is_in_both) {
            let head = self.tier.get().head;
            let index = match self.find(last..end, TimestampMs(i64::MIN)).await {
                Ok(entry) => match self.index(entry.key).await {
                    Err(_) if self.is_unreadable(entry.key) => break,
                    index => index,
                },
                Err(_) if head.is_some_and(|it| self.is_unreadable(it.key)) => break,
                Err(error) => Err(error),
            };
            let footer = match index {
                Err(error) if error.is_lost() => break,
                index => index?.footer,
            };
            // A batch that cannot be read confirms nothing.
            let own = log.batch_before(footer.end).await.ok().flatten();
            if own.is_some() && own == footer.last_batch {
                return Ok(footer.end);
            }
            end = footer.first.min(last);
        }
        Ok(local.start)
    }
}
