//! Counts the values of a Protobuf message before the library builds it, because two bytes on the
//! wire can take a kilobyte of memory.

use prost_reflect::prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{Kind, MessageDescriptor};

use crate::failure::Failure;

const VALUES_MAX: usize = 1_000_000;

/// A message or a group takes about as much memory as this many other values.
const VALUES_PER_MESSAGE: usize = 5;

/// The library's own limit.
const DEPTH_MAX: usize = 100;

/// Fails if the message is too large, or is not valid.
pub(super) fn check_size(kind: &MessageDescriptor, mut data: &[u8]) -> Result<(), Failure> {
    count(Some(kind), &mut data, 0, &mut 0)
}

/// Adds the values up to the end of the data or of a group to `total`. The type of a group is
/// unknown if the schema lacks its field.
fn count(
    message: Option<&MessageDescriptor>,
    data: &mut &[u8],
    depth: usize,
    total: &mut usize,
) -> Result<(), Failure> {
    if depth > DEPTH_MAX {
        return Err(format!("the message has more than {DEPTH_MAX} levels of nesting").into());
    }
    while !data.is_empty() {
        let (number, wire_type) = decode_key(data)?;
        let kind = message.and_then(|it| {
            let field = it.get_field(number).map(|it| it.kind());
            field.or_else(|| Some(it.get_extension(number)?.kind()))
        });
        let nested = kind.as_ref().and_then(Kind::as_message);
        let values = match wire_type {
            WireType::EndGroup => return Ok(()),
            WireType::Varint => decode_varint(data).map(|_| 1)?,
            WireType::ThirtyTwoBit => take(data, 4).map(|_| 1)?,
            WireType::SixtyFourBit => take(data, 8).map(|_| 1)?,
            WireType::StartGroup => {
                count(nested, data, depth + 1, total)?;
                VALUES_PER_MESSAGE
            }
            WireType::LengthDelimited => {
                let size = decode_varint(data)?;
                let mut content = take(data, size.try_into()?)?;
                match &kind {
                    Some(Kind::Message(_)) => {
                        count(nested, &mut content, depth + 1, total)?;
                        VALUES_PER_MESSAGE
                    }
                    None | Some(Kind::String | Kind::Bytes) => 1,
                    Some(Kind::Float | Kind::Fixed32 | Kind::Sfixed32) => content.len() / 4,
                    Some(Kind::Double | Kind::Fixed64 | Kind::Sfixed64) => content.len() / 8,
                    Some(_) => content.iter().filter(|&&it| it < 0x80).count(),
                }
            }
        };
        *total += values;
        if *total > VALUES_MAX {
            let note = format!("a nested message counts as {VALUES_PER_MESSAGE}");
            return Err(format!("the message has more than {VALUES_MAX} values; {note}").into());
        }
    }
    Ok(())
}

fn take<'a>(data: &mut &'a [u8], size: usize) -> Result<&'a [u8], Failure> {
    Ok((data.split_off(..size)).ok_or("there are fewer bytes than a field needs")?)
}
