//! The four operations of a store, as its backends see them.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use types::ByteCount;

use crate::error::Error;

/// The time limit of a request.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// Executes a shard's requests. It may take forever, and its futures may be dropped at any time.
pub trait Backend {
    fn execute(
        &self,
        request: Request,
    ) -> Pin<Box<dyn Future<Output = Result<Response, Error>> + '_>>;
}

/// A call of the [`crate::Store`] method with the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Put {
        key: String,
        parts: Vec<Bytes>,
        /// The CRC-32C of all parts, which can save the store's client a hash of them.
        crc: Option<u32>,
    },
    Get {
        key: String,
        range: Range,
    },
    List {
        prefix: String,
        listing: Listing,
        token: Option<String>,
    },
    Delete {
        key: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The result of a put or a deletion.
    Done,
    Bytes(Bytes),
    Page(Page),
}

/// A part of an object. Its size is not zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Range {
    At {
        position: u64,
        size: u64,
    },
    /// This many of the last bytes.
    Last(u64),
}

/// The names that a listing returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listing {
    /// Every key with the prefix.
    Keys,
    /// The prefixes that are one level deeper, each with its final slash. Some stores keep a prefix
    /// after its last object has been deleted.
    Prefixes,
}

/// A part of a listing. It may be empty even if more follows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Each starts with the listing's prefix.
    pub names: Vec<String>,
    /// The token of the next page, unless this is the last.
    pub next: Option<String>,
}

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Put,
    Get,
    List,
    Delete,
}

impl Operation {
    pub const ALL: [Self; 4] = [Self::Put, Self::Get, Self::List, Self::Delete];

    /// Returns the name in metrics and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::List => "list",
            Self::Delete => "delete",
        }
    }
}

impl Request {
    pub fn operation(&self) -> Operation {
        match self {
            Self::Put { .. } => Operation::Put,
            Self::Get { .. } => Operation::Get,
            Self::List { .. } => Operation::List,
            Self::Delete { .. } => Operation::Delete,
        }
    }

    /// Returns the key or the prefix.
    pub fn name(&self) -> &str {
        match self {
            Self::Put { key, .. } | Self::Get { key, .. } | Self::Delete { key } => key,
            Self::List { prefix, .. } => prefix,
        }
    }

    /// Returns whether this is for something deeper than a claim, `<cluster ID>/claims/<name>`.
    pub(crate) fn is_in_tier(&self) -> bool {
        self.name().matches('/').count() > 2
    }

    /// Returns the size of the object that a put stores, and otherwise zero.
    pub(crate) fn payload_size(&self) -> u64 {
        match self {
            Self::Put { parts, .. } => parts.iter().map(|it| ByteCount::of(it).0).sum(),
            _ => 0,
        }
    }
}

impl Range {
    pub fn size(self) -> u64 {
        match self {
            Self::At { size, .. } | Self::Last(size) => size,
        }
    }

    /// Returns the positions that the range has in an object of `length` bytes.
    pub fn within(self, length: u64) -> std::ops::Range<u64> {
        match self {
            Self::At { position, size } => {
                position.min(length)..position.saturating_add(size).min(length)
            }
            Self::Last(size) => length.saturating_sub(size)..length,
        }
    }
}

/// Returns a name that no other thread or node chooses.
pub(crate) fn random_name() -> String {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).expect("the kernel has random numbers");
    format!("{:032x}", u128::from_le_bytes(bytes))
}
