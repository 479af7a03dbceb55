//! Encodes and decodes a single field according to its versions, nullability and default.

use crate::primitive::{Layout, Reader, Writer};
use crate::schema::field::{Field, Kind};
use crate::schema::value::Value;
use crate::{Malformed, Unencodable};

/// Decodes a field into `target` if the field exists in this version.
#[inline]
pub(crate) fn decode_field<T: Value>(
    target: &mut T,
    field: &Field,
    reader: &mut Reader<'_>,
    layout: Layout,
) -> Result<(), Malformed> {
    if !field.versions.contains(layout.version) {
        return Ok(());
    }
    *target = T::decode(reader, layout)?;
    if target.is_null() && !field.null.contains(layout.version) {
        return Err(reader.malformed("a value, not null"));
    }
    Ok(())
}

/// Decodes a tagged field after its tag has been read. As in Kafka, a tag that exists only in other
/// versions is an error, and only completely unknown tags are skipped.
pub(crate) fn decode_tagged<T: Value>(
    target: &mut T,
    field: &Field,
    reader: &mut Reader<'_>,
    layout: Layout,
) -> Result<(), Malformed> {
    if !field.versions.contains(layout.version) {
        return Err(reader.malformed("a tag defined in this version"));
    }
    decode_field(target, field, reader, layout)
}

/// Encodes an untagged field if it exists in this version.
///
/// Fails if the version lacks the field and the value is neither ignorable nor the default, or if
/// the value is null where the version forbids that.
#[inline]
pub(crate) fn encode_field<T: Value + PartialEq>(
    value: &T,
    default: &T,
    field: &Field,
    writer: &mut Writer,
    layout: Layout,
) -> Result<(), Unencodable> {
    if !field.versions.contains(layout.version) {
        return check_omitted(value, default, field, layout);
    }
    check_null(value, field, layout)?;
    value.encode(writer, layout)?;
    if matches!(T::KIND, Kind::Int16) && field.name == "error_code" {
        writer.adapt_error_code(layout.version);
    }
    Ok(())
}

/// Returns whether a tagged field must be written, which is when it exists in this version and
/// differs from its default. Fails like [`encode_field`].
pub(crate) fn is_written<T: Value + PartialEq>(
    value: &T,
    default: &T,
    field: &Field,
    layout: Layout,
) -> Result<bool, Unencodable> {
    if field.versions.contains(layout.version) {
        Ok(value != default)
    } else {
        check_omitted(value, default, field, layout).map(|()| false)
    }
}

pub(crate) fn encode_tagged<T: Value>(
    value: &T,
    field: &Field,
    tag: u32,
    writer: &mut Writer,
    layout: Layout,
) -> Result<(), Unencodable> {
    check_null(value, field, layout)?;
    let mut inner = Writer::new();
    value.encode(&mut inner, layout)?;
    writer.tagged_field(tag, inner)
}

fn check_omitted<T: PartialEq>(
    value: &T,
    default: &T,
    field: &Field,
    layout: Layout,
) -> Result<(), Unencodable> {
    if field.location.is_ignorable() || value == default {
        return Ok(());
    }
    Err(Unencodable::NoField {
        field: field.name,
        version: layout.version,
    })
}

fn check_null<T: Value>(value: &T, field: &Field, layout: Layout) -> Result<(), Unencodable> {
    if value.is_null() && !field.null.contains(layout.version) {
        return Err(Unencodable::Null {
            field: field.name,
            version: layout.version,
        });
    }
    Ok(())
}
