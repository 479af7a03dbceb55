//! Messages to bytes and back.

use bytes::Bytes;
use types::limits::REQUEST_DECODED_SIZE_MAX;

use crate::primitive::{Layout, Reader, Writer};
use crate::schema::Structure;
use crate::{Malformed, Unencodable};

/// Encodes an inter-node message. Fails if the version cannot represent it.
pub fn encode<M: Structure>(message: &M, version: i16) -> Result<Writer, Unencodable> {
    let mut writer = Writer::new();
    write(&mut writer, message, version)?;
    Ok(writer)
}

/// Appends an encoded message to `writer`.
pub(super) fn write<M: Structure>(
    writer: &mut Writer,
    message: &M,
    version: i16,
) -> Result<(), Unencodable> {
    message.encode_fields(writer, layout(version))
}

/// Decodes an inter-node message and also returns the bytes that follow it.
pub fn decode<M: Structure>(body: &Bytes, version: i16) -> Result<(M, Bytes), Malformed> {
    let mut reader = Reader::new(body, REQUEST_DECODED_SIZE_MAX);
    let message = M::decode_fields(&mut reader, layout(version))?;
    Ok((message, body.slice(reader.at_bytes()..)))
}

fn layout(version: i16) -> Layout {
    Layout {
        version,
        flexible: true,
    }
}
