//! Verifies a tier after a recovery of the quorum, which may have lost its latest commits.

use std::rc::Rc;

use bytes::Bytes;
use storage::NewObject;
use tier::{Adoption, Directory, Key, LastBatch, Tier};
use types::{LeaderEpoch, Offset};

use super::driver::Driver;
use crate::remote::RemoteError;

#[derive(Debug, thiserror::Error)]
enum AdoptionError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(
        "an object has a later leader epoch than this leader; if that lasts, recover the quorum again"
    )]
    Deposed,
}

/// The contents of the adopted object's footer.
struct Parent {
    directory: Rc<Directory>,
    start: Offset,
    last_batch: Option<LastBatch>,
}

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
        let is_claimed = |(): &()| self.shard.remote.accepts_uploads();
        self.tiered.changed.wait_until(is_claimed).await;
    }

    /// Lists the objects, and commits an empty one that follows the newest. After its first upload,
    /// this returns only with success, because the epoch must not use another listing.
    async fn adopt(&self, epoch: LeaderEpoch) -> Result<(), AdoptionError> {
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
        if adoption.is_deposed() {
            return Err(AdoptionError::Deposed);
        }
        let Some(key) = adoption.parent() else {
            if let Some(head) = tier.head {
                return Err(RemoteError::Missing(objects.name(head.key)).into());
            }
            if let Some(commit) = adoption.without_objects(self.log().positions().start) {
                self.commit(commit).await;
            }
            return Ok(());
        };
        let parent = Box::pin(self.parent(&tier, key)).await?;
        let state = match objects.state(key).await {
            Err(error) if error.is_lost() => Bytes::new(),
            state => state?,
        };
        loop {
            self.await_claim().await;
            let attempt = self.attempt(epoch);
            let object =
                adoption.object(&parent.directory, parent.start, parent.last_batch, attempt);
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

    /// Reads the footer of `key`. The metadata can stand in for it only if that is the known head.
    async fn parent(&self, tier: &Tier, key: Key) -> Result<Parent, RemoteError> {
        let root = tier.root().filter(|it| it.key == key);
        let index = match (self.objects().index(key).await, root) {
            (Err(error), Some(root)) if error.is_lost() => {
                return Ok(Parent {
                    directory: self.objects().directory(root).await?,
                    start: tier.start_or_zero(),
                    last_batch: tier.head.and_then(|it| it.last_batch),
                });
            }
            (index, _) => index?,
        };
        Ok(Parent {
            start: index.footer.log_start,
            last_batch: (index.footer.last_batch).map(|it| LastBatch {
                epoch: it.epoch,
                crc: it.crc,
            }),
            directory: index.directory,
        })
    }
}
