//! The macro that generates a struct and its codec from the schema notation.

/// Declares one structure of a message. See the `schema` module for the notation.
macro_rules! message {
    (
        $(#[$meta:meta])*
        pub struct $name:ident {
            $(
                $(#[$field_meta:meta])*
                pub $field:ident: $type:ty [$($versions:tt)*]
                $(null $null:tt)? $(default ($default:expr))?
            ),* $(,)?
        }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name {
            $($(#[$field_meta])* pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self {
                    $($field: $crate::schema::default_of!($($default)?),)*
                }
            }
        }

        const _: () = {
            use $crate::primitive::{Layout, Reader, Writer};
            use $crate::schema::{self, Field, Structure, Value};

            /// One descriptor constant per field, named after the field.
            #[expect(non_upper_case_globals, reason = "named after the fields they describe")]
            impl $name {
                $(
                    const $field: Field = Field {
                        name: stringify!($field),
                        kind: <$type as Value>::KIND,
                        versions: schema::versions!([$($versions)*]),
                        null: schema::versions!($($null)?),
                        location: schema::location!([$($versions)*]),
                        default: stringify!($($default)?),
                    };
                )*
            }

            impl Structure for $name {
                const FIELDS: &'static [Field] = &[$(Self::$field),*];

                fn fields_size_min(layout: Layout) -> usize {
                    let mut size = usize::from(layout.flexible);
                    $(
                        let field = const { &Self::$field };
                        if field.location.tag().is_none() && field.versions.contains(layout.version) {
                            size += <$type as Value>::size_min(layout);
                        }
                    )*
                    size
                }

                fn decode_fields(
                    reader: &mut Reader<'_>,
                    layout: Layout,
                ) -> Result<Self, $crate::Malformed> {
                    let mut value = Self::default();
                    $(
                        let field = const { &Self::$field };
                        if field.location.tag().is_none() {
                            schema::decode_field(&mut value.$field, field, reader, layout)?;
                        }
                    )*
                    if layout.flexible {
                        reader.tagged_fields(|tag, reader| {
                            $(
                                let field = const { &Self::$field };
                                if field.location.tag() == Some(tag) {
                                    let target = &mut value.$field;
                                    schema::decode_tagged(target, field, reader, layout)?;
                                    return Ok(true);
                                }
                            )*
                            let _unknown = (tag, reader);
                            Ok(false)
                        })?;
                    }
                    Ok(value)
                }

                fn encode_fields(
                    &self,
                    writer: &mut Writer,
                    layout: Layout,
                ) -> Result<(), $crate::Unencodable> {
                    let default = Self::default();
                    let mut tagged_count = 0;
                    $(
                        let field = const { &Self::$field };
                        let (value, unset) = (&self.$field, &default.$field);
                        if field.location.tag().is_none() {
                            schema::encode_field(value, unset, field, writer, layout)?;
                        } else if schema::is_written(value, unset, field, layout)? {
                            tagged_count += 1;
                        }
                    )*
                    if !layout.flexible {
                        return Ok(());
                    }
                    writer.varint(tagged_count);
                    $(
                        let field = const { &Self::$field };
                        let (value, unset) = (&self.$field, &default.$field);
                        if let Some(tag) = field.location.tag()
                            && schema::is_written(value, unset, field, layout)?
                        {
                            schema::encode_tagged(value, field, tag, writer, layout)?;
                        }
                    )*
                    Ok(())
                }
            }
        };
    };
}
pub(crate) use message;

/// Expands to the declared default, or to the type's `Default` if none is declared.
macro_rules! default_of {
    () => {
        Default::default()
    };
    ($default:expr) => {
        $default
    };
}
pub(crate) use default_of;
