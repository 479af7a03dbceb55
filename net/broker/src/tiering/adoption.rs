//! Verifies a tier after a recovery of the quorum, which may have lost its latest commits.

use storage::NewObject;
use tier::{Adoption, Key, LastBatch};
use types::LeaderEpoch;

use super::driver::Driver;
use crate::remote::RemoteError;

impl Driver {
    /// Returns once the tier is verified.
    pub(super) async fn verify(&self, epoch: LeaderEpoch) {
        while !self.tier().is_verified {
            self.await_claim().await;
            let adopted = self.adopt(epoch).await;
            let describe = |error| format!("it waits for its objects after a recovery: {error}");
            self.set_obstacle(adopted.err().map(describe));
            if !self.tier().is_verified {
                self.back_off().await;
            }
        }
    }

    async fn await_claim(&self) {
        let is_claimed = |(): &()| self.shard.remote.is_claimed();
        self.tiered.changed.wait_until(is_claimed).await;
    }

    /// Lists the objects, and commits an empty one that follows the newest. After its first upload,
    /// this returns only with success, because the epoch must not use another listing.
    async fn adopt(&self, epoch: LeaderEpoch) -> Result<(), RemoteError> {
        let (tier, objects) = (self.tier(), self.objects());
        if tier.is_verified {
            return Ok(());
        }
        let (mut adoption, mut pages) = (Adoption::new(tier, epoch), objects.list());
        while let Some(keys) = pages.next_page(Key::parse).await? {
            for key in keys {
                adoption.add(key);
            }
        }
        let Some(parent) = adoption.parent() else {
            if let Some(head) = tier.head {
                return Err(RemoteError::Missing(objects.name(head.key)));
            }
            if let Some(commit) = adoption.without_objects(self.log().positions().start) {
                self.commit(commit).await;
            }
            return Ok(());
        };
        let (index, state) = (objects.index(parent).await?, objects.state(parent).await?);
        let last_batch = (index.footer.last_batch).map(|it| LastBatch {
            epoch: it.epoch,
            crc: it.crc,
        });
        loop {
            self.await_claim().await;
            let (start, attempt) = (index.footer.log_start, self.attempt(epoch));
            let object = adoption.object(&index.directory, start, last_batch, attempt);
            let content = NewObject::empty(object.key.end, state.clone());
            match objects.put(content, &object).await {
                Ok(()) => self.commit(object.commit).await,
                Err(error) => self.note("adoption", &error),
            }
            if self.tier().is_verified {
                return Ok(());
            }
            self.back_off().await;
        }
    }
}
