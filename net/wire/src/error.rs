//! Encoding errors.

/// The value cannot be encoded in the requested version.
///
/// In a client, this means that the broker is too old for the request. In the broker, it is a bug
/// in a handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unencodable {
    #[error("{message} has no version {version}")]
    NoVersion {
        /// The name of the API.
        message: &'static str,
        version: i16,
    },
    /// A field has a non-default value but does not exist in this version.
    #[error("version {version} has no {field}")]
    NoField { field: &'static str, version: i16 },
    /// A field is null but is not nullable in this version.
    #[error("{field} cannot be null in version {version}")]
    Null { field: &'static str, version: i16 },
    /// A string, array or message is too long for its length field.
    #[error("a length of {size} exceeds the maximum of {size_max}")]
    TooLong {
        /// The size in bytes or elements.
        size: usize,
        size_max: usize,
    },
}
