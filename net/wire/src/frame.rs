//! Length-prefixed frames, represented as lists of buffers.
//!
//! A large response is never assembled into one buffer. This crate encodes the protocol fields, and
//! the records stay in payloads of the caller's own type, such as memory or a file range. Only
//! their sizes are needed here.

use bytes::Bytes;

use crate::Unencodable;
use crate::api::Api;
use crate::header::{RequestHeader, ResponseHeader};
use crate::primitive::{Text, Writer};
use crate::schema::{Call, Message};

/// The size of a frame's length prefix, in bytes.
pub const LENGTH_SIZE: usize = 4;

/// The largest value of the int32 length prefix.
const FRAME_LENGTH_MAX: usize = 2_147_483_647;

/// One piece of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part<P> {
    /// Bytes encoded by this crate.
    Bytes(Bytes),
    /// A payload supplied by the caller, with its size in bytes.
    Payload(P, usize),
}

impl<P> Part<P> {
    /// Returns the size of this part on the wire.
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Payload(_, size) => *size,
        }
    }
}

/// Encodes the length prefix and response header for a body of `body_size` bytes. The length
/// includes the header. Fails if it does not fit in an int32.
pub fn response_head(
    api: &Api,
    version: i16,
    header: ResponseHeader,
    body_size: usize,
) -> Result<Bytes, Unencodable> {
    let header_size = ResponseHeader::size_bytes(api, version);
    let mut writer = Writer::with_capacity(LENGTH_SIZE + header_size);
    writer.int32(frame_length(header_size.saturating_add(body_size))?);
    header.encode(&mut writer, api, version);
    Ok(writer.into_bytes())
}

/// Encodes a complete response frame, including its length prefix. Intended for small responses and
/// tests.
pub fn response<M: Message>(
    header: ResponseHeader,
    message: &M,
    version: i16,
) -> Result<Vec<Bytes>, Unencodable> {
    let body = message.encode(version)?;
    let head = response_head(M::KEY.api(), version, header, body.size())?;
    let mut parts = vec![head];
    parts.extend(body.into_parts());
    Ok(parts)
}

/// Encodes a complete request frame, including its length prefix. Records larger than a few KiB are
/// returned as separate buffers instead of being copied.
pub fn request<C: Call>(
    message: &C,
    version: i16,
    correlation_id: i32,
    client_id: Option<&Text>,
) -> Result<Vec<Bytes>, Unencodable> {
    let header = RequestHeader {
        key: C::KEY,
        version,
        correlation_id,
        client_id: client_id.cloned(),
    };
    let mut writer = Writer::new();
    header.encode(&mut writer)?;
    message.encode_into(&mut writer, version)?;
    let length = frame_length(writer.size())?;
    let mut parts = vec![Bytes::copy_from_slice(&length.to_be_bytes())];
    parts.extend(writer.into_parts());
    Ok(parts)
}

fn frame_length(size: usize) -> Result<i32, Unencodable> {
    i32::try_from(size).map_err(|_| Unencodable::TooLong {
        size,
        size_max: FRAME_LENGTH_MAX,
    })
}
