//! The reasons why tiered records cannot be read or written.

use types::Offset;

/// A failed request to the object store, or an object that cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RemoteError {
    /// The request may succeed if it is repeated.
    #[error(transparent)]
    Unavailable(object_store::Error),
    #[error("object {0} is missing")]
    Missing(String),
    #[error("object {name} cannot be read: {reason}")]
    Damaged { name: String, reason: String },
    #[error("offset {0} is neither in the object store nor on this node's disk")]
    Gap(Offset),
    #[error("the topic is tiered, but remote.log.storage.system.enable is false on this node")]
    Disabled,
}

impl RemoteError {
    pub(super) fn damaged(name: &str, reason: impl std::fmt::Display) -> Self {
        let (name, reason) = (name.to_owned(), reason.to_string());
        Self::Damaged { name, reason }
    }

    /// Returns whether the store works, but one object is unusable.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Damaged { .. })
    }
}
