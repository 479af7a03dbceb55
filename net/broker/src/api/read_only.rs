//! The APIs that the console may use on behalf of a user.

use wire::api::ApiKey;

/// Returns whether an API only reads.
pub(crate) fn is_read_only(key: ApiKey) -> bool {
    let name = key.api().name;
    name.starts_with("List")
        || name.contains("Describe")
        || matches!(
            key,
            ApiKey::ApiVersions
                | ApiKey::Metadata
                | ApiKey::Fetch
                | ApiKey::OffsetFetch
                | ApiKey::FindCoordinator
        )
}
