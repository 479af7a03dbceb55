//! The macro with which `serde_avro_fast` declares the methods of a serializer that only fail.

#[macro_export]
macro_rules! serializer_unsupported {
    (err = ($e:expr); $($kind:tt)*) => { $($crate::serializer_unsupported! { $kind $e })* };
    (bool $e:expr) => { $crate::failing! { $e, serialize_bool(bool) } };
    (i8 $e:expr) => { $crate::failing! { $e, serialize_i8(i8) } };
    (i16 $e:expr) => { $crate::failing! { $e, serialize_i16(i16) } };
    (i32 $e:expr) => { $crate::failing! { $e, serialize_i32(i32) } };
    (i64 $e:expr) => { $crate::failing! { $e, serialize_i64(i64) } };
    (i128 $e:expr) => { $crate::failing! { $e, serialize_i128(i128) } };
    (u8 $e:expr) => { $crate::failing! { $e, serialize_u8(u8) } };
    (u16 $e:expr) => { $crate::failing! { $e, serialize_u16(u16) } };
    (u32 $e:expr) => { $crate::failing! { $e, serialize_u32(u32) } };
    (u64 $e:expr) => { $crate::failing! { $e, serialize_u64(u64) } };
    (u128 $e:expr) => { $crate::failing! { $e, serialize_u128(u128) } };
    (f32 $e:expr) => { $crate::failing! { $e, serialize_f32(f32) } };
    (f64 $e:expr) => { $crate::failing! { $e, serialize_f64(f64) } };
    (char $e:expr) => { $crate::failing! { $e, serialize_char(char) } };
    (str $e:expr) => { $crate::failing! { $e, serialize_str(&str) } };
    (bytes $e:expr) => { $crate::failing! { $e, serialize_bytes(&[u8]) } };
    (none $e:expr) => { $crate::failing! { $e, serialize_none() } };
    (some $e:expr) => { $crate::failing! { $e, serialize_some<T>(&T) } };
    (unit $e:expr) => { $crate::failing! { $e, serialize_unit() } };
    (unit_struct $e:expr) => { $crate::failing! { $e, serialize_unit_struct(&'static str) } };
    (unit_variant $e:expr) => { $crate::failing! {
        $e, serialize_unit_variant(&'static str, u32, &'static str)
    } };
    (newtype_struct $e:expr) => { $crate::failing! {
        $e, serialize_newtype_struct<T>(&'static str, &T)
    } };
    (newtype_variant $e:expr) => { $crate::failing! {
        $e, serialize_newtype_variant<T>(&'static str, u32, &'static str, &T)
    } };
    (seq $e:expr) => { $crate::failing! { $e, serialize_seq(Option<usize>) -> SerializeSeq } };
    (tuple $e:expr) => { $crate::failing! { $e, serialize_tuple(usize) -> SerializeTuple } };
    (tuple_struct $e:expr) => { $crate::failing! {
        $e, serialize_tuple_struct(&'static str, usize) -> SerializeTupleStruct
    } };
    (tuple_variant $e:expr) => { $crate::failing! {
        $e, serialize_tuple_variant(&'static str, u32, &'static str, usize) -> SerializeTupleVariant
    } };
    (map $e:expr) => { $crate::failing! { $e, serialize_map(Option<usize>) -> SerializeMap } };
    (struct $e:expr) => { $crate::failing! {
        $e, serialize_struct(&'static str, usize) -> SerializeStruct
    } };
    (struct_variant $e:expr) => { $crate::failing! {
        $e, serialize_struct_variant(&'static str, u32, &'static str, usize) -> SerializeStructVariant
    } };
}

#[macro_export]
macro_rules! failing {
    ($e:expr, $name:ident $(<$t:ident>)? ($($argument:ty),*)) => {
        fn $name $(<$t: ?Sized>)? (self, $(_: $argument),*) -> Result<Self::Ok, Self::Error> {
            Err($e)
        }
    };
    ($e:expr, $name:ident ($($argument:ty),*) -> $compound:ident) => {
        type $compound = ::serde::ser::Impossible<Self::Ok, Self::Error>;

        fn $name(self, $(_: $argument),*) -> Result<Self::$compound, Self::Error> {
            Err($e)
        }
    };
}
