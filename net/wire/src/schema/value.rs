//! Maps Rust types to wire types.
//!
//! | Rust | wire |
//! |---|---|
//! | `bool` | one byte, zero is false |
//! | `i8` `i16` `u16` `i32` `i64` | big-endian integers |
//! | `Float64` | float64, big-endian |
//! | `TopicId`, `[u8; 16]` | uuid |
//! | `String` | string |
//! | `Bytes` | bytes or records, sharing the frame |
//! | `Vec<T>` | array |
//! | `Option<T>` | nullable `T` |
//! | a structure | its fields in order |

use bytes::Bytes;
use types::ids::TopicId;

use crate::primitive::{Float64, Layout, Reader, Writer};
use crate::schema::field::{Field, Kind};
use crate::{Malformed, Unencodable};

/// A type that can be encoded on the wire.
pub trait Value: Sized {
    const KIND: Kind;

    /// Returns the minimum encoded size, in bytes.
    fn size_min(layout: Layout) -> usize;

    fn decode(reader: &mut Reader<'_>, layout: Layout) -> Result<Self, Malformed>;

    fn encode(&self, writer: &mut Writer, layout: Layout) -> Result<(), Unencodable>;

    fn is_null(&self) -> bool {
        false
    }
}

/// A type whose wire encoding can represent null.
pub trait Nullable: Value {
    fn decode_nullable(reader: &mut Reader<'_>, layout: Layout) -> Result<Option<Self>, Malformed>;

    fn encode_nullable(
        value: Option<&Self>,
        writer: &mut Writer,
        layout: Layout,
    ) -> Result<(), Unencodable>;

    /// Returns the minimum encoded size of the nullable form, in bytes.
    fn nullable_size_min(layout: Layout) -> usize {
        Self::size_min(layout)
    }
}

/// A sequence of fields. The `message!` macro implements this trait.
pub trait Structure: Default + PartialEq {
    /// The field descriptors, in declaration order.
    const FIELDS: &'static [Field];

    /// Returns the minimum encoded size of all fields, in bytes.
    fn fields_size_min(layout: Layout) -> usize;

    /// Decodes the fields that exist in the layout's version.
    fn decode_fields(reader: &mut Reader<'_>, layout: Layout) -> Result<Self, Malformed>;

    /// Encodes the fields that exist in the layout's version.
    fn encode_fields(&self, writer: &mut Writer, layout: Layout) -> Result<(), Unencodable>;
}

impl<T: Structure> Value for T {
    const KIND: Kind = Kind::Structure { fields: T::FIELDS };

    fn size_min(layout: Layout) -> usize {
        T::fields_size_min(layout)
    }

    fn decode(reader: &mut Reader<'_>, layout: Layout) -> Result<Self, Malformed> {
        T::decode_fields(reader, layout)
    }

    fn encode(&self, writer: &mut Writer, layout: Layout) -> Result<(), Unencodable> {
        self.encode_fields(writer, layout)
    }
}

impl<T: Structure> Nullable for T {
    fn decode_nullable(reader: &mut Reader<'_>, layout: Layout) -> Result<Option<Self>, Malformed> {
        if reader.int8()? < 0 {
            Ok(None)
        } else {
            T::decode_fields(reader, layout).map(Some)
        }
    }

    fn encode_nullable(
        value: Option<&Self>,
        writer: &mut Writer,
        layout: Layout,
    ) -> Result<(), Unencodable> {
        match value {
            None => writer.int8(-1),
            Some(value) => {
                writer.int8(1);
                value.encode_fields(writer, layout)?;
            }
        }
        Ok(())
    }

    fn nullable_size_min(_: Layout) -> usize {
        1
    }
}

/// Takes each type with its kind, its size, and its conversions from and to bytes.
macro_rules! fixed_size_values {
    ($($type:ty, $kind:ident, $size:literal, $from_bytes:expr, $to_bytes:expr;)*) => {
        $(impl Value for $type {
            const KIND: Kind = Kind::$kind;

            fn size_min(_: Layout) -> usize {
                $size
            }

            fn decode(reader: &mut Reader<'_>, _: Layout) -> Result<Self, Malformed> {
                reader.array::<$size>().map($from_bytes)
            }

            fn encode(&self, writer: &mut Writer, _: Layout) -> Result<(), Unencodable> {
                let to_bytes: fn(Self) -> [u8; $size] = $to_bytes;
                writer.bytes(&to_bytes(*self));
                Ok(())
            }
        })*
    };
}

fixed_size_values! {
    bool, Bool, 1, |[byte]| byte != 0, |it| [it.into()];
    i8, Int8, 1, Self::from_be_bytes, Self::to_be_bytes;
    i16, Int16, 2, Self::from_be_bytes, Self::to_be_bytes;
    u16, Uint16, 2, Self::from_be_bytes, Self::to_be_bytes;
    i32, Int32, 4, Self::from_be_bytes, Self::to_be_bytes;
    i64, Int64, 8, Self::from_be_bytes, Self::to_be_bytes;
    Float64, Float64, 8, |it| Self(f64::from_be_bytes(it)), |it| it.0.to_be_bytes();
    [u8; 16], Uuid, 16, |it| it, |it| it;
    TopicId, Uuid, 16, Self, |it| it.0;
}

impl Value for String {
    const KIND: Kind = Kind::String;

    fn size_min(layout: Layout) -> usize {
        if layout.flexible { 1 } else { 2 }
    }

    fn decode(reader: &mut Reader<'_>, layout: Layout) -> Result<Self, Malformed> {
        reader.string(layout.flexible).map(Self::from)
    }

    fn encode(&self, writer: &mut Writer, layout: Layout) -> Result<(), Unencodable> {
        writer.nullable_string(Some(self), layout.flexible)
    }
}

impl Nullable for String {
    fn decode_nullable(reader: &mut Reader<'_>, layout: Layout) -> Result<Option<Self>, Malformed> {
        let text = reader.nullable_string(layout.flexible)?;
        Ok(text.map(Self::from))
    }

    fn encode_nullable(
        value: Option<&Self>,
        writer: &mut Writer,
        layout: Layout,
    ) -> Result<(), Unencodable> {
        writer.nullable_string(value.map(Self::as_str), layout.flexible)
    }
}

impl Value for Bytes {
    const KIND: Kind = Kind::Bytes;

    fn size_min(layout: Layout) -> usize {
        if layout.flexible { 1 } else { 4 }
    }

    fn decode(reader: &mut Reader<'_>, layout: Layout) -> Result<Self, Malformed> {
        let bytes = reader.nullable_bytes(layout.flexible)?;
        bytes.ok_or_else(|| reader.malformed("bytes, not null"))
    }

    fn encode(&self, writer: &mut Writer, layout: Layout) -> Result<(), Unencodable> {
        writer.nullable_bytes(Some(self), layout.flexible)
    }
}

impl Nullable for Bytes {
    fn decode_nullable(reader: &mut Reader<'_>, layout: Layout) -> Result<Option<Self>, Malformed> {
        reader.nullable_bytes(layout.flexible)
    }

    fn encode_nullable(
        value: Option<&Self>,
        writer: &mut Writer,
        layout: Layout,
    ) -> Result<(), Unencodable> {
        writer.nullable_bytes(value, layout.flexible)
    }
}

impl<T: Value> Value for Vec<T> {
    const KIND: Kind = Kind::Array { of: &T::KIND };

    fn size_min(layout: Layout) -> usize {
        if layout.flexible { 1 } else { 4 }
    }

    fn decode(reader: &mut Reader<'_>, layout: Layout) -> Result<Self, Malformed> {
        let elements = Self::decode_nullable(reader, layout)?;
        elements.ok_or_else(|| reader.malformed("an array, not null"))
    }

    fn encode(&self, writer: &mut Writer, layout: Layout) -> Result<(), Unencodable> {
        Self::encode_nullable(Some(self), writer, layout)
    }
}

impl<T: Value> Nullable for Vec<T> {
    fn decode_nullable(reader: &mut Reader<'_>, layout: Layout) -> Result<Option<Self>, Malformed> {
        let Some(count) = reader.nullable_count(layout.flexible, T::size_min(layout))? else {
            return Ok(None);
        };
        reader.reserve::<T>(count)?;
        let mut elements = Self::with_capacity(count);
        for _ in 0..count {
            elements.push(T::decode(reader, layout)?);
        }
        Ok(Some(elements))
    }

    fn encode_nullable(
        value: Option<&Self>,
        writer: &mut Writer,
        layout: Layout,
    ) -> Result<(), Unencodable> {
        writer.nullable_count(value.map(Self::len), layout.flexible)?;
        for element in value.into_iter().flatten() {
            element.encode(writer, layout)?;
        }
        Ok(())
    }
}

impl<T: Nullable> Value for Option<T> {
    const KIND: Kind = T::KIND;

    fn size_min(layout: Layout) -> usize {
        T::nullable_size_min(layout)
    }

    fn decode(reader: &mut Reader<'_>, layout: Layout) -> Result<Self, Malformed> {
        T::decode_nullable(reader, layout)
    }

    fn encode(&self, writer: &mut Writer, layout: Layout) -> Result<(), Unencodable> {
        T::encode_nullable(self.as_ref(), writer, layout)
    }

    fn is_null(&self) -> bool {
        self.is_none()
    }
}
