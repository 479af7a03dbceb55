//! Finds the part of a log that the store has, before a restart or a deletion gives it up.

use storage::Log;
use types::{Offset, TimestampMs};

use super::error::RemoteError;
use super::objects::Objects;
use crate::mutants::{Mutant, is_on};

/// The number of failed downloads after which an object confirms nothing.
const ATTEMPTS_MAX: u32 = 8;

impl Objects {
    /// Returns the first offset of `log` whose object cannot be read, or else `until`.
    pub(crate) async fn first_unstored(&self, log: &Log, until: Offset) -> Offset {
        let mut next = log.positions().start;
        let mut attempts = 0;
        loop {
            next = next.max(self.tier.get().start_or_zero());
            if next >= until.min(self.tier.get().end()) {
                return until;
            }
            attempts += 1;
            match self.check_stored(next).await {
                Ok(end) => {
                    next = end;
                    attempts = 0;
                }
                Err(RemoteError::Unavailable(_)) if attempts < ATTEMPTS_MAX => {}
                Err(_) => return next,
            }
        }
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
