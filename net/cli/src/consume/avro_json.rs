//! Prints JSON while the library decodes Avro, so that maps keep their order and memory is bounded.
//!
//! The library tells a visitor nothing about the schema except the names of fields. A type that
//! needs a [`Form`] is therefore wrapped in a record whose only field is named after that form.
//! Such a record has the same encoding as its field.

use std::fmt;
use std::io::Write as _;

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use num_bigint::{BigInt, Sign};
use serde::de::{DeserializeSeed, EnumAccess, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use types::ByteCount;

use super::json::{Bounded, serializer};

/// Precedes the name of each field of the writer's schema, so that none is taken for a form.
pub(super) const FIELD_PREFIX: char = '.';

/// The limit on a decimal's bytes and on its scale, because printing it takes quadratic time.
const DECIMAL_SIZE_MAX: usize = 1000;

/// How a value is printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Plain,
    /// Its keys are data instead of the names of fields.
    Map,
    /// A decimal with this scale.
    Decimal(u64),
    BigDecimal,
    Duration,
}

impl Form {
    pub(super) fn to_field_name(self) -> String {
        match self {
            Self::Plain => "plain".into(),
            Self::Map => "map".into(),
            Self::Decimal(scale) => scale.to_string(),
            Self::BigDecimal => "big-decimal".into(),
            Self::Duration => "duration".into(),
        }
    }

    fn from_field_name(name: &str) -> Self {
        match name {
            "map" => Self::Map,
            "big-decimal" => Self::BigDecimal,
            "duration" => Self::Duration,
            _ => name.parse().map_or(Self::Plain, Self::Decimal),
        }
    }
}

/// The JSON of a datum, in at most `SIZE_MAX` bytes.
pub(super) struct Json<const SIZE_MAX: u64>(pub(super) Vec<u8>);

impl<'de, const SIZE_MAX: u64> Deserialize<'de> for Json<SIZE_MAX> {
    fn deserialize<D: Deserializer<'de>>(datum: D) -> Result<Self, D::Error> {
        let mut output = serializer(ByteCount(SIZE_MAX)).into_inner();
        datum.deserialize_any(Printer {
            output: &mut output,
            separator: "",
            form: Form::Plain,
        })?;
        Ok(Self(output.bytes))
    }
}

struct Printer<'a> {
    output: &'a mut Bounded,
    /// Precedes the value, if there is one.
    separator: &'static str,
    form: Form,
}

impl Printer<'_> {
    fn inner(&mut self, separator: &'static str, form: Form) -> Printer<'_> {
        Printer {
            output: self.output,
            separator,
            form,
        }
    }

    fn write<E: Error>(&mut self, text: &str) -> Result<(), E> {
        self.output.write_all(text.as_bytes()).map_err(E::custom)
    }

    fn print<E: Error>(&mut self, value: impl Serialize) -> Result<(), E> {
        serde_json::to_writer(&mut *self.output, &value).map_err(E::custom)
    }
}

impl<'de> DeserializeSeed<'de> for Printer<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(mut self, value: D) -> Result<(), D::Error> {
        self.write::<D::Error>(self.separator)?;
        value.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Printer<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an Avro value")
    }

    fn visit_unit<E: Error>(mut self) -> Result<(), E> {
        self.write("null")
    }

    fn visit_bool<E: Error>(mut self, value: bool) -> Result<(), E> {
        self.print(value)
    }

    fn visit_i64<E: Error>(mut self, value: i64) -> Result<(), E> {
        self.print(value)
    }

    fn visit_f32<E: Error>(mut self, value: f32) -> Result<(), E> {
        self.print(value)
    }

    fn visit_f64<E: Error>(mut self, value: f64) -> Result<(), E> {
        self.print(value)
    }

    fn visit_str<E: Error>(mut self, value: &str) -> Result<(), E> {
        self.print(value)
    }

    fn visit_bytes<E: Error>(mut self, bytes: &[u8]) -> Result<(), E> {
        let text = match (self.form, bytes.as_chunks::<4>().0) {
            (Form::Decimal(scale), _) => {
                i64::try_from(scale).ok().and_then(|it| decimal(bytes, it))
            }
            (Form::BigDecimal, _) => big_decimal(bytes),
            (Form::Duration, &[months, days, ms]) => {
                let [months, days, ms] = [months, days, ms].map(u32::from_le_bytes);
                Some(format!(
                    r#"{{"months":{months},"days":{days},"milliseconds":{ms}}}"#
                ))
            }
            _ => return self.print(bytes),
        };
        let invalid = || {
            E::custom(format!(
                "a decimal is not valid, or its bytes or its scale exceed {DECIMAL_SIZE_MAX}"
            ))
        };
        self.write(&text.ok_or_else(invalid)?)
    }

    fn visit_enum<A: EnumAccess<'de>>(mut self, symbol: A) -> Result<(), A::Error> {
        symbol.variant_seed(self.inner("", Form::Plain)).map(drop)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        let mut separator = "[";
        while let Some(()) = items.next_element_seed(self.inner(separator, Form::Plain))? {
            separator = ",";
        }
        self.write(if separator == "," { "]" } else { "[]" })
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<(), A::Error> {
        let mut separator = "{";
        while let Some(key) = entries.next_key_seed(Key)? {
            let name = match key.strip_prefix(FIELD_PREFIX) {
                _ if self.form == Form::Map => key.as_str(),
                Some(name) => name,
                None => {
                    return entries.next_value_seed(self.inner("", Form::from_field_name(&key)));
                }
            };
            self.write::<A::Error>(separator)?;
            self.print::<A::Error>(name)?;
            entries.next_value_seed(self.inner(":", Form::Plain))?;
            separator = ",";
        }
        self.write(if separator == "," { "}" } else { "{}" })
    }
}

/// Reads a map's key or a field's name. The library does not offer the latter as a `String`.
struct Key;

impl<'de> DeserializeSeed<'de> for Key {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, key: D) -> Result<String, D::Error> {
        key.deserialize_identifier(self)
    }
}

impl Visitor<'_> for Key {
    type Value = String;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a key")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<String, E> {
        Ok(key.to_owned())
    }
}

/// The bytes are themselves Avro: the unscaled number as `bytes`, and then the scale.
fn big_decimal(mut bytes: &[u8]) -> Option<String> {
    let long = GenericDatumReader::builder(&Schema::Long).build().ok()?;
    let size: i64 = long.read_deser(&mut bytes).ok()?;
    let (unscaled, mut rest) = bytes.split_at_checked(size.try_into().ok()?)?;
    let scale: i64 = long.read_deser(&mut rest).ok()?;
    decimal(unscaled, scale).filter(|_| rest.is_empty())
}

/// Returns a JSON string such as `"2.56"`. A negative scale appends zeros.
fn decimal(unscaled: &[u8], scale: i64) -> Option<String> {
    let places = usize::try_from(scale.unsigned_abs()).ok()?;
    if places.max(unscaled.len()) > DECIMAL_SIZE_MAX {
        return None;
    }
    let mut number = BigInt::from_signed_bytes_be(unscaled);
    if scale < 0 {
        number *= BigInt::from(10).pow(places.try_into().ok()?);
    }
    let scale = if scale < 0 { 0 } else { places };
    let mut digits = format!("{:0width$}", number.magnitude(), width = scale + 1);
    if scale > 0 {
        digits.insert(digits.len() - scale, '.');
    }
    if number.sign() == Sign::Minus {
        digits.insert(0, '-');
    }
    Some(format!("\"{digits}\""))
}
