//! Request and response headers.
//!
//! The first eight bytes of a request header are the same in every version:
//!
//! | field | type | header version |
//! |---|---|---|
//! | API key | int16 | 1, 2 |
//! | API version | int16 | 1, 2 |
//! | correlation ID | int32 | 1, 2 |
//! | client ID | nullable string with an int16 length | 1, 2 (never compact) |
//! | tagged fields | | 2 |
//!
//! Flexible API versions use header version 2, and all others use version 1. A response header is
//! the correlation ID, followed by tagged fields in flexible versions. ApiVersions responses never
//! have tagged fields in the header, because clients must parse them before they know the broker's
//! versions (KIP-511).

use bytes::Bytes;
use types::size::ByteCount;

use crate::api::{Api, ApiKey};
use crate::primitive::{Reader, Text, Writer};
use crate::{Malformed, Unencodable};

/// The header of a request with a supported API key and version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    pub key: ApiKey,
    /// The API version, which determines the format of the header, request and response.
    pub version: i16,
    /// Echoed in the response so that the client can match it to the request.
    pub correlation_id: i32,
    pub client_id: Option<Text>,
}

/// The reason that a request header was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The header cannot be parsed. The connection should be closed.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The API is not supported. The connection should be closed.
    #[error("API key {key} is not supported{}", missing_feature(*.key))]
    UnknownKey { key: i16 },
    /// The version is not supported. ApiVersions gets a version 0 response with
    /// `UNSUPPORTED_VERSION`. For any other API, the connection should be closed.
    #[error("{key} version {version} is not supported")]
    UnknownVersion {
        key: ApiKey,
        version: i16,
        correlation_id: i32,
    },
}

/// Names the feature of Kafka to which an unsupported API belongs.
fn missing_feature(key: i16) -> &'static str {
    match key {
        71 | 72 => ": there are no client metrics",
        88 | 89 | 93 => ": there are no Streams groups; use group.protocol=classic",
        94 => ": use `riverrun cluster remove` in place of UnregisterController",
        _ => "",
    }
}

impl RequestHeader {
    /// Splits a frame, without its length prefix, into header and body. The client ID and the body
    /// share the frame's memory.
    pub fn parse(frame: &Bytes) -> Result<(Self, Bytes), HeaderError> {
        let mut reader = Reader::new(frame, ByteCount::ZERO);
        let (number, version) = (reader.int16()?, reader.int16()?);
        let correlation_id = reader.int32()?;
        let key = ApiKey::from_wire(number).ok_or(HeaderError::UnknownKey { key: number })?;
        let api = key.api();
        if !api.served.contains(version) {
            return Err(HeaderError::UnknownVersion {
                key,
                version,
                correlation_id,
            });
        }
        let client_id = reader.nullable_text(false)?;
        reader.skip_tagged_fields(api.is_flexible(version))?;
        let header = Self {
            key,
            version,
            correlation_id,
            client_id,
        };
        Ok((header, frame.slice(reader.at_bytes()..)))
    }

    /// Encodes the header. Fails if the client ID is longer than 32,767 bytes.
    pub fn encode(&self, writer: &mut Writer) -> Result<(), Unencodable> {
        writer.int16(self.key.wire());
        writer.int16(self.version);
        writer.int32(self.correlation_id);
        writer.nullable_string(self.client_id.as_deref(), false)?;
        writer.no_tagged_fields(self.key.api().is_flexible(self.version));
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseHeader {
    pub correlation_id: i32,
}

impl ResponseHeader {
    /// Returns whether the response header ends with tagged fields in this API version.
    pub const fn is_flexible(api: &Api, version: i16) -> bool {
        !matches!(api.key, ApiKey::ApiVersions) && api.is_flexible(version)
    }

    /// Returns the size of the header that [`Self::encode`] writes.
    pub const fn size_bytes(api: &Api, version: i16) -> usize {
        if Self::is_flexible(api, version) {
            5
        } else {
            4
        }
    }

    /// Splits a frame, without its length prefix, into header and body.
    pub fn parse(frame: &Bytes, api: &Api, version: i16) -> Result<(Self, Bytes), Malformed> {
        let mut reader = Reader::new(frame, ByteCount::ZERO);
        let correlation_id = reader.int32()?;
        reader.skip_tagged_fields(Self::is_flexible(api, version))?;
        Ok((Self { correlation_id }, frame.slice(reader.at_bytes()..)))
    }

    pub fn encode(self, writer: &mut Writer, api: &Api, version: i16) {
        writer.int32(self.correlation_id);
        writer.no_tagged_fields(Self::is_flexible(api, version));
    }
}
