//! The errors of a store, and what an operator can do about them.

/// The number of characters of another service's text that are kept.
const QUOTED_LENGTH_MAX: usize = 300;

/// A request has not succeeded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The store works, but has no object with this key.
    #[error("the object does not exist")]
    Missing,
    /// A put or a deletion that has failed may still take effect, even much later.
    #[error("{text}")]
    Failed { cause: Cause, text: String },
}

/// The likely cause of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The server cannot be reached or trusted, or does not speak S3.
    Endpoint,
    Region,
    Bucket,
    Credentials,
    Permission,
    Clock,
    /// The directory cannot be used.
    Directory,
    /// The object is in a storage class that cannot be read directly.
    Archived,
    /// The store, or a gateway in front of it, does not accept objects of this size.
    TooLarge,
    /// The store is overloaded or has a fault of its own.
    Unavailable,
    /// The store has rejected the request for another reason.
    Rejected,
}

impl Error {
    pub fn failed(cause: Cause, text: impl Into<String>) -> Self {
        let text = text.into();
        Self::Failed { cause, text }
    }

    /// Returns `None` for a missing object.
    pub fn cause(&self) -> Option<Cause> {
        match self {
            Self::Missing => None,
            Self::Failed { cause, .. } => Some(*cause),
        }
    }
}

impl Cause {
    /// Says what to check.
    pub fn hint(self) -> &'static str {
        match self {
            Self::Endpoint => {
                "check remote.storage.endpoint, remote.storage.addressing, the network and any \
                 proxy, and for HTTPS remote.storage.truststore.location"
            }
            Self::Region => "set remote.storage.region to the region of the bucket",
            Self::Bucket => "create the bucket, or correct its name in remote.storage.url",
            Self::Credentials => {
                "check the credentials that remote.storage.credentials.source and \
                 remote.storage.credentials.file name"
            }
            Self::Permission => {
                "the credentials need the permissions s3:PutObject, s3:GetObject and s3:DeleteObject \
                 on the prefix, and s3:ListBucket on the bucket"
            }
            Self::Clock => "synchronize the clock of this machine",
            Self::Directory => {
                "check that the directory in remote.storage.url is mounted, writable and not full"
            }
            Self::Archived => "restore the object, and remove the rule that has archived it",
            Self::TooLarge => {
                "raise the limit on the size of a request in the store and in any gateway"
            }
            Self::Unavailable => "check the health of the store",
            Self::Rejected => "check the settings of the bucket",
        }
    }
}

/// Makes one short line of a text that has parts from another service. Invisible characters are
/// dropped, because they could control a terminal.
pub(crate) fn quoted(text: &str) -> String {
    let words = text.split_whitespace().flat_map(|word| [" ", word]).skip(1);
    let is_visible = |it: &char| *it == ' ' || it.is_ascii_graphic() || it.is_alphanumeric();
    let visible = words.flat_map(str::chars).filter(is_visible);
    visible.take(QUOTED_LENGTH_MAX).collect()
}
