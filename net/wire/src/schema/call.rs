//! The traits for top-level messages, which tie a request and its response to an API.

use bytes::Bytes;
use types::limits;
use types::size::ByteCount;

use crate::api::{Api, ApiKey};
use crate::primitive::{Layout, Reader, Writer};
use crate::schema::value::Structure;
use crate::{Malformed, Unencodable};

/// The maximum body size. It leaves room for the header, which the frame's int32 length includes.
const BODY_SIZE_MAX: usize = 2_147_483_647 - 65_536;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Request,
    Response,
}

impl Direction {
    /// Returns the memory limit for the arrays of one decoded message.
    pub const fn memory_max(self) -> ByteCount {
        match self {
            Self::Request => limits::REQUEST_DECODED_SIZE_MAX,
            Self::Response => limits::RESPONSE_DECODED_SIZE_MAX,
        }
    }
}

/// The top-level structure of a request or response body.
pub trait Message: Structure {
    const KEY: ApiKey;

    const DIRECTION: Direction;

    /// Returns whether the body starts with the int32 throttle time in this version, so that it can
    /// be patched in after encoding. Only ApiVersions and Produce have it in another position
    /// (KIP-219).
    fn begins_with_throttle(version: i16) -> bool {
        let mut ordered = Self::FIELDS
            .iter()
            .filter(|field| field.location.tag().is_none());
        let first = ordered.find(|field| field.versions.contains(version));
        first.is_some_and(|field| field.name == "throttle_time_ms")
    }

    /// Decodes a body and ignores trailing bytes. Strings and arrays are allocated, but byte
    /// strings share the frame. Fails if the body is malformed or the version is not supported.
    fn decode(body: &Bytes, version: i16) -> Result<Self, Malformed> {
        let mut reader = Reader::new(body, Self::DIRECTION.memory_max());
        let layout = layout(Self::KEY.api(), version)
            .ok_or_else(|| reader.malformed("a supported version"))?;
        Self::decode_fields(&mut reader, layout)
    }

    /// Encodes a body. Fails if the version cannot represent it or it is too large for a frame.
    fn encode(&self, version: i16) -> Result<Writer, Unencodable> {
        encode_body(self, Writer::new(), version)
    }

    /// Like [`Self::encode`], but downgrades error codes that the version does not define. The
    /// broker uses this for its responses.
    fn encode_response(&self, version: i16) -> Result<Writer, Unencodable> {
        encode_body(self, Writer::new().for_response(Self::KEY), version)
    }

    /// Appends a body to `writer`. Fails if the version cannot represent it, which leaves a partial
    /// body in the writer.
    fn encode_into(&self, writer: &mut Writer, version: i16) -> Result<(), Unencodable> {
        let api = Self::KEY.api();
        let layout = layout(api, version).ok_or(Unencodable::NoVersion {
            message: api.name,
            version,
        })?;
        self.encode_fields(writer, layout)
    }
}

fn encode_body<M: Message>(
    message: &M,
    mut writer: Writer,
    version: i16,
) -> Result<Writer, Unencodable> {
    message.encode_into(&mut writer, version)?;
    if writer.size() > BODY_SIZE_MAX {
        return Err(Unencodable::TooLong {
            size: writer.size(),
            size_max: BODY_SIZE_MAX,
        });
    }
    Ok(writer)
}

/// A request with its associated response type.
pub trait Call: Message {
    type Response: Message;
}

/// Returns the layout of an API version, or `None` if the version is not supported.
pub(crate) fn layout(api: &Api, version: i16) -> Option<Layout> {
    api.served.contains(version).then(|| Layout {
        version,
        flexible: api.is_flexible(version),
    })
}

/// Declares the `Request` and `Response` of the current module as the messages of an API.
macro_rules! call {
    ($key:ident) => {
        impl $crate::schema::Message for Request {
            const KEY: $crate::api::ApiKey = $crate::api::ApiKey::$key;
            const DIRECTION: $crate::schema::Direction = $crate::schema::Direction::Request;
        }

        impl $crate::schema::Message for Response {
            const KEY: $crate::api::ApiKey = $crate::api::ApiKey::$key;
            const DIRECTION: $crate::schema::Direction = $crate::schema::Direction::Response;
        }

        impl $crate::schema::Call for Request {
            type Response = Response;
        }
    };
}
pub(crate) use call;
