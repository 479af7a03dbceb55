//! The errors of a store, and what an operator can do about them.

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
                "check remote.storage.endpoint, the network, and for HTTPS \
                 remote.storage.truststore.location"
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
            Self::Unavailable => "check the health of the store",
            Self::Rejected => "check the settings of the bucket",
        }
    }
}
