//! The accounts into which a shard's memory budget is divided. Each kind of use has its own account
//! and wait queue, so that one cannot starve another.
//!
//! | account | holds | limit | reserved |
//! |---|---|---|---|
//! | tiny frames | the first few tiny requests of each connection, which never wait | | |
//! | control frames | requests other than Produce, Fetch and ListOffsets | 1/4 | 1/32 |
//! | produce frames | Produce requests, until their batches are appended | 1/2 | |
//! | stalled frames | Produce requests of connections whose appends have had to wait | 1/4 | |
//! | small produce frames | small Produce requests of other connections, while larger ones wait | 1/32 | |
//! | fetch and lookup frames | Fetch and ListOffsets requests | 1/16 each | |
//! | large frames | requests above [`SMALL_FRAME_MAX`] that have arrived or arrive fast | 1/4 | |
//! | arriving large frames | the other requests of that size | 1/4 | |
//! | arriving frames | smaller requests, until they have arrived | 3/16 | |
//! | light and heavy work | decoded requests other than Produce and Fetch | 1/32 and 1/8 | 1/32 (light) |
//! | light and heavy fetch work | decoded Fetch requests | 1/32 and 1/8 | |
//! | produce work | decoded Produce requests | 1/16 | |
//! | control responses | responses other than Fetch that are being built or written | 1/4 | 1/16 |
//! | fetch responses | Fetch responses that are being built or written | 1/2 | |
//! | queued responses | responses queued behind others on their connection | | |
//!
//! No other account can use a reserved share, so heartbeats and metadata never wait for data.

use types::ByteCount;
use types::limits::BATCH_SIZE_MAX_DEFAULT;
use wire::api::ApiKey;

/// The size limit for small frames. It is large enough for a Produce request with one full batch.
const SMALL_FRAME_MAX: ByteCount = ByteCount::mib(2);

const _: () = assert!(BATCH_SIZE_MAX_DEFAULT.0 < SMALL_FRAME_MAX.0);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Account {
    TinyFrames,
    ControlFrames,
    ProduceFrames,
    StalledFrames,
    SmallProduceFrames,
    FetchFrames,
    LookupFrames,
    LargeFrames,
    ArrivingLargeFrames,
    ArrivingFrames,
    LightWork,
    HeavyWork,
    LightFetchWork,
    HeavyFetchWork,
    ProduceWork,
    ControlResponses,
    FetchResponses,
    QueuedResponses,
}

impl Account {
    /// All accounts in declaration order, so that an account is its own index.
    pub(crate) const ALL: [Self; 18] = [
        Self::TinyFrames,
        Self::ControlFrames,
        Self::ProduceFrames,
        Self::StalledFrames,
        Self::SmallProduceFrames,
        Self::FetchFrames,
        Self::LookupFrames,
        Self::LargeFrames,
        Self::ArrivingLargeFrames,
        Self::ArrivingFrames,
        Self::LightWork,
        Self::HeavyWork,
        Self::LightFetchWork,
        Self::HeavyFetchWork,
        Self::ProduceWork,
        Self::ControlResponses,
        Self::FetchResponses,
        Self::QueuedResponses,
    ];

    /// Returns whether [`Self::of_frame`] depends on the key for a frame of this length.
    pub(crate) fn depends_on_key(length: ByteCount) -> bool {
        (ByteCount::from(size_of::<i16>())..=SMALL_FRAME_MAX).contains(&length)
    }

    /// Chooses the account for a frame. `key` is `None` if the API key is unknown.
    pub(crate) fn of_frame(length: ByteCount, key: Option<ApiKey>) -> Self {
        match key {
            _ if length > SMALL_FRAME_MAX => Self::LargeFrames,
            Some(ApiKey::Produce | ApiKey::MirrorAppend) => Self::ProduceFrames,
            Some(ApiKey::Fetch | ApiKey::ShareFetch) => Self::FetchFrames,
            Some(ApiKey::ListOffsets) => Self::LookupFrames,
            _ => Self::ControlFrames,
        }
    }

    pub(crate) fn of_response(key: ApiKey) -> Self {
        if matches!(key, ApiKey::Fetch | ApiKey::ShareFetch) {
            Self::FetchResponses
        } else {
            Self::ControlResponses
        }
    }

    /// Returns the account's limit in a budget of `total` bytes.
    pub(crate) fn held_max(self, total: u64) -> u64 {
        match self {
            // They are a fixed cost per connection, which does not count against the total.
            Self::TinyFrames => 0,
            Self::ProduceFrames | Self::FetchResponses | Self::QueuedResponses => total / 2,
            Self::ControlFrames
            | Self::StalledFrames
            | Self::LargeFrames
            | Self::ArrivingLargeFrames
            | Self::ControlResponses => total / 4,
            Self::HeavyWork | Self::HeavyFetchWork => total / 8,
            // This is the most that leaves memory for Produce frames beside slow senders of large
            // frames, slow readers and the reserved shares.
            Self::ArrivingFrames => total / 16 * 3,
            Self::FetchFrames | Self::LookupFrames | Self::ProduceWork => total / 16,
            Self::LightWork | Self::LightFetchWork | Self::SmallProduceFrames => total / 32,
        }
    }

    /// Returns the part of a budget of `total` bytes that only this account can use.
    pub(crate) fn reserved(self, total: u64) -> u64 {
        match self {
            Self::ControlFrames | Self::LightWork => total / 32,
            Self::ControlResponses => total / 16,
            _ => 0,
        }
    }

    pub(crate) fn holds_frames(self) -> bool {
        matches!(
            self,
            Self::TinyFrames
                | Self::ControlFrames
                | Self::ProduceFrames
                | Self::StalledFrames
                | Self::SmallProduceFrames
                | Self::FetchFrames
                | Self::LookupFrames
                | Self::LargeFrames
                | Self::ArrivingLargeFrames
                | Self::ArrivingFrames
        )
    }

    pub(crate) fn holds_responses(self) -> bool {
        matches!(
            self,
            Self::ControlResponses | Self::FetchResponses | Self::QueuedResponses
        )
    }
}
