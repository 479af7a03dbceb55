//! What release 0.1.0 kept beside the log of a coordinator in place of its beginning: the file `state`.
//!
//! Storage does not look inside. The file goes with its log, or when the log is whole again.

use std::io;
use std::path::PathBuf;

use types::ByteCount;

use super::handle::Log;
use crate::error::Error;
use crate::names::remove_if_there;

/// The largest `state` file that release 0.1.0 wrote.
const STATE_SIZE_MAX: ByteCount = ByteCount::mib(1024);

impl Log {
    fn state_path(&self) -> PathBuf {
        self.shared.layout.log(&self.core.id).join("state")
    }

    /// Returns the content of the `state` file, which release 0.1.0 stored in place of the prefix
    /// of a coordinator's log.
    ///
    /// The content is opaque to this crate. Fails if the log is offline, because it is then unknown
    /// whether the file exists.
    pub async fn kept_state(&self) -> Result<Option<Vec<u8>>, Error> {
        self.core.check_online()?;
        let path = self.state_path();
        match runtime::read_file(&path, STATE_SIZE_MAX).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io("read", path)(error)),
        }
    }

    /// Durably removes the `state` file, once the log is complete without it. After an error, the
    /// file may still exist at the next start.
    pub async fn remove_state(&self) -> Result<(), Error> {
        self.core.check_online()?;
        let path = self.state_path();
        let directory = self.shared.layout.log(&self.core.id);
        let remove = async || {
            remove_if_there(&path).await?;
            runtime::sync_dir(&directory).await
        };
        // On some file systems, a removal needs space before it frees any.
        let removed = self.shared.space.try_with_reserve(remove).await;
        removed.map_err(Error::io("removal", path))
    }
}
