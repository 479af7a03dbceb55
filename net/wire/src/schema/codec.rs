//! The rules of reading and writing one field: when it is there, and when it may be left out.

use crate::primitive::{Layout, Reader, Writer};
use crate::schema::field::{Field, Kind};
use crate::schema::value::Value;
use crate::{Malformed, Unencodable};

/// Reads one field into `place` if the version has it.
#[inline]
pub(crate) fn decode_field<T: Value>(
    place: &mut T,
    field: &Field,
    reader: &mut Reader<'_>,
    layout: Layout,
) -> Result<(), Malformed> {
    if !field.versions.contains(layout.version) {
        return Ok(());
    }
    *place = T::decode(reader, layout)?;
    if place.is_null() && !field.null.contains(layout.version) {
        return Err(reader.malformed("a value, not null"));
    }
    Ok(())
}

/// Reads a tagged field whose tag was met.
///
/// *Errors*: [`Malformed`] also if the tag is one of other versions alone, as in Kafka: only a tag that
/// no version knows is skipped.
pub(crate) fn decode_tagged<T: Value>(
    place: &mut T,
    field: &Field,
    reader: &mut Reader<'_>,
    layout: Layout,
) -> Result<(), Malformed> {
    if !field.versions.contains(layout.version) {
        return Err(reader.malformed("a tag of this version"));
    }
    decode_field(place, field, reader, layout)
}

/// Writes one ordered field if the version has it.
///
/// *Errors*: [`Unencodable::NoField`] if the version lacks it and it is neither ignorable nor at
/// its default; [`Unencodable::Null`] if it is null where that is forbidden.
#[inline]
pub(crate) fn encode_field<T: Value + PartialEq>(
    value: &T,
    default: &T,
    field: &Field,
    writer: &mut Writer,
    layout: Layout,
) -> Result<(), Unencodable> {
    if !field.versions.contains(layout.version) {
        return left_out(value, default, field, layout);
    }
    refuse_null(value, field, layout)?;
    value.encode(writer, layout)?;
    if matches!(T::KIND, Kind::Int16) && field.name == "error_code" {
        writer.adapt_error_code(layout.version);
    }
    Ok(())
}

/// Returns whether a tagged field is to be written: the version has it, and it is not at its
/// default.
///
/// *Errors*: as [`encode_field`].
pub(crate) fn is_written<T: Value + PartialEq>(
    value: &T,
    default: &T,
    field: &Field,
    layout: Layout,
) -> Result<bool, Unencodable> {
    if field.versions.contains(layout.version) {
        Ok(value != default)
    } else {
        left_out(value, default, field, layout).map(|()| false)
    }
}

/// Writes one tagged field.
pub(crate) fn encode_tagged<T: Value>(
    value: &T,
    field: &Field,
    tag: u32,
    writer: &mut Writer,
    layout: Layout,
) -> Result<(), Unencodable> {
    refuse_null(value, field, layout)?;
    let mut inner = Writer::new();
    value.encode(&mut inner, layout)?;
    writer.tagged_field(tag, inner)
}

fn left_out<T: PartialEq>(
    value: &T,
    default: &T,
    field: &Field,
    layout: Layout,
) -> Result<(), Unencodable> {
    if field.place.is_ignorable() || value == default {
        return Ok(());
    }
    Err(Unencodable::NoField {
        field: field.name,
        version: layout.version,
    })
}

fn refuse_null<T: Value>(value: &T, field: &Field, layout: Layout) -> Result<(), Unencodable> {
    if value.is_null() && !field.null.contains(layout.version) {
        return Err(Unencodable::Null {
            field: field.name,
            version: layout.version,
        });
    }
    Ok(())
}
