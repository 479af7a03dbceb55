//! The checksums by which a follower and its leader compare their logs.

use types::Offset;

use super::handle::Log;
use crate::error::ReadError;

impl Log {
    /// Returns the CRC with which the batch that has the offset before `offset` was appended.
    /// Returns `None` if there is no such batch, and may do so if compaction has changed it.
    pub async fn checksum_before(&self, offset: Offset) -> Result<Option<u32>, ReadError> {
        if let Some(checksum) = self.known_checksum_before(offset) {
            return Ok(Some(checksum));
        }
        let truncations = self.core.state.borrow().truncations;
        let batch = self.batch_before(offset).await?;
        let checksum = batch.map(|it| it.crc).filter(|&crc| crc != 0);
        let mut state = self.core.state.borrow_mut();
        if state.truncations == truncations && state.offsets.end() == offset {
            state.last_checksum = checksum;
        }
        Ok(checksum)
    }

    /// Returns [`Log::checksum_before`] if that needs no read.
    pub fn known_checksum_before(&self, offset: Offset) -> Option<u32> {
        let state = self.core.state.borrow();
        let is_last = state.offsets.end() == offset && state.offsets.start() < offset;
        state.last_checksum.filter(|_| is_last)
    }
}
