//! Generates message bodies from the field descriptors, with an encoder that is independent of the
//! crate's own.
//!
//! Values are drawn from a byte string of entropy, so property tests can shrink a case by
//! truncating it.

use bytes::Bytes;
use wire::primitive::Layout;
use wire::schema::{Field, Kind};

use crate::served::Served;

/// A generated body and the positions of its length fields.
#[derive(Debug)]
pub(crate) struct Sample {
    pub(crate) body: Bytes,
    pub(crate) lengths: Vec<Length>,
    /// The number of values that could be encoded as null but are not nullable in this version.
    pub(crate) never_null_count: usize,
}

/// The position and encoding of a length or count in a body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Length {
    pub(crate) start: usize,
    pub(crate) size: usize,
    pub(crate) form: Form,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Varint,
    Int16,
    Int32,
}

/// A deliberate deviation from the canonical encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quirk {
    None,
    /// Every flexible structure ends with unknown tagged fields that are unordered and include a
    /// duplicate.
    UnknownTags,
    /// Every known tagged field has an incorrect size prefix.
    WrongTagSizes,
    /// Each U+FFFD is replaced with an invalid UTF-8 byte.
    InvalidUtf8,
    /// True is encoded as 0xff instead of 1.
    NonOneTrue,
    /// Null is encoded as the length -2.
    NullAsMinusTwo,
    /// The non-nullable value with this index is encoded as null.
    ForbiddenNull(usize),
}

/// The quirks that do not change the decoded value.
pub(crate) const HARMLESS: [Quirk; 5] = [
    Quirk::UnknownTags,
    Quirk::WrongTagSizes,
    Quirk::InvalidUtf8,
    Quirk::NonOneTrue,
    Quirk::NullAsMinusTwo,
];

/// The tags that [`Quirk::UnknownTags`] adds.
const UNKNOWN_TAGS: [u32; 3] = [1000, 1000, 999];

/// Generates a canonical body, drawing every choice from `entropy`.
pub(crate) fn sample(message: &Served, version: i16, entropy: &[u8]) -> Sample {
    quirky(message, version, entropy, Quirk::None)
}

/// Generates the same body as [`sample`], with a quirk applied.
pub(crate) fn quirky(message: &Served, version: i16, entropy: &[u8], quirk: Quirk) -> Sample {
    let mut generator = Generator {
        entropy,
        layout: message.layout(version),
        quirk,
        body: Vec::new(),
        lengths: Vec::new(),
        never_null_count: 0,
        plain: true,
    };
    generator.structure(message.fields);
    Sample {
        body: Bytes::from(generator.body),
        lengths: generator.lengths,
        never_null_count: generator.never_null_count,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Null {
    Allowed,
    Forbidden,
    /// Null is allowed, but is avoided because a tagged field at its default is not written.
    Avoided,
}

impl Null {
    fn of(field: &Field, version: i16) -> Self {
        match (field.null.contains(version), field.location.tag()) {
            (false, _) => Self::Forbidden,
            (true, None) => Self::Allowed,
            (true, Some(_)) => Self::Avoided,
        }
    }
}

struct Generator<'a> {
    entropy: &'a [u8],
    layout: Layout,
    quirk: Quirk,
    body: Vec<u8>,
    lengths: Vec<Length>,
    never_null_count: usize,
    /// False inside a tagged field, where default values must be avoided because they are not
    /// written.
    plain: bool,
}

impl Generator<'_> {
    /// Draws a byte. Once the entropy runs out it returns zeros, which produce null, empty and
    /// false values.
    fn draw(&mut self) -> u8 {
        let (byte, rest) = self.entropy.split_first().unwrap_or((&0, &[]));
        self.entropy = rest;
        *byte
    }

    fn structure(&mut self, fields: &[Field]) {
        let version = self.layout.version;
        let present = |field: &&Field| field.versions.contains(version);
        let (tagged, ordered): (Vec<&Field>, Vec<&Field>) = fields
            .iter()
            .filter(present)
            .partition(|field| field.location.tag().is_some());
        for field in ordered {
            self.value(field.kind, Null::of(field, version));
        }
        if !self.layout.flexible {
            return;
        }
        let chosen: Vec<&Field> = tagged
            .into_iter()
            .filter(|_| self.draw() % 2 == 1)
            .collect();
        let unknown: &[u32] = match self.quirk {
            Quirk::UnknownTags => &UNKNOWN_TAGS,
            _ => &[],
        };
        let count = chosen.len() + unknown.len();
        self.length(Form::Varint, i64::try_from(count).unwrap());
        for &tag in unknown {
            self.varint(tag);
            self.varint(3);
            self.body.extend(b"???");
        }
        for field in chosen {
            self.tagged_field(field);
        }
    }

    fn tagged_field(&mut self, field: &Field) {
        self.varint(field.location.tag().unwrap());
        let (outer, lengths) = (std::mem::take(&mut self.body), self.lengths.len());
        let plain = std::mem::replace(&mut self.plain, false);
        self.value(field.kind, Null::of(field, self.layout.version));
        self.plain = plain;
        let inner = std::mem::replace(&mut self.body, outer);
        let wrong = u32::from(self.quirk == Quirk::WrongTagSizes);
        self.varint(u32::try_from(inner.len()).unwrap() + wrong);
        for length in &mut self.lengths[lengths..] {
            length.start += self.body.len();
        }
        self.body.extend(inner);
    }

    fn value(&mut self, kind: Kind, nullability: Null) {
        let null = self.is_null(kind, nullability);
        match kind {
            Kind::Bool => {
                let truth = if self.quirk == Quirk::NonOneTrue {
                    0xff
                } else {
                    1
                };
                let is_true = self.draw() % 2 == 1 || !self.plain;
                self.body.push(if is_true { truth } else { 0 });
            }
            Kind::Int8 => self.number(1),
            Kind::Int16 | Kind::Uint16 => self.number(2),
            Kind::Int32 => self.number(4),
            Kind::Int64 | Kind::Float64 => self.number(8),
            Kind::Uuid => self.number(16),
            Kind::String => self.string(null),
            Kind::Bytes => self.bytes(null),
            Kind::Array { of } => self.array(*of, null),
            Kind::Structure { fields } if nullability != Null::Forbidden => {
                self.body.push(if null { 0xff } else { 1 });
                if !null {
                    self.structure(fields);
                }
            }
            Kind::Structure { fields } => self.structure(fields),
        }
    }

    fn is_null(&mut self, kind: Kind, nullability: Null) -> bool {
        let has_null = matches!(kind, Kind::String | Kind::Bytes | Kind::Array { .. });
        match nullability {
            Null::Allowed => self.draw().is_multiple_of(4),
            Null::Forbidden if has_null => {
                self.never_null_count += 1;
                self.quirk == Quirk::ForbiddenNull(self.never_null_count - 1)
            }
            Null::Forbidden | Null::Avoided => false,
        }
    }

    /// Writes an integer. Inside a tagged field it is positive, so that it differs from the
    /// default.
    fn number(&mut self, size: usize) {
        let mut bytes: Vec<u8> = (0..size).map(|_| self.draw()).collect();
        if !self.plain {
            bytes[0] &= 0x3f;
            bytes[size - 1] |= 1;
        }
        self.body.extend(bytes);
    }

    fn string(&mut self, null: bool) {
        let mut text = Vec::new();
        for _ in 0..self.count(7) {
            match self.character() {
                char::REPLACEMENT_CHARACTER if self.quirk == Quirk::InvalidUtf8 => text.push(0xff),
                character => text.extend(character.to_string().as_bytes()),
            }
        }
        let form = self.form(Form::Int16);
        self.length_or_null(form, (!null).then_some(text.len()));
        if !null {
            self.body.extend(text);
        }
    }

    fn character(&mut self) -> char {
        match self.draw() {
            byte @ 0x20..=0x7e => char::from(byte),
            byte @ 0x80.. => char::from_u32(0x400 + u32::from(byte)).unwrap(),
            _ => char::REPLACEMENT_CHARACTER,
        }
    }

    fn bytes(&mut self, null: bool) {
        let bytes: Vec<u8> = (0..self.count(15)).map(|_| self.draw()).collect();
        let form = self.form(Form::Int32);
        self.length_or_null(form, (!null).then_some(bytes.len()));
        if !null {
            self.body.extend(bytes);
        }
    }

    fn array(&mut self, of: Kind, null: bool) {
        let count = self.count(3);
        let form = self.form(Form::Int32);
        self.length_or_null(form, (!null).then_some(count));
        for _ in 0..if null { 0 } else { count } {
            self.value(of, Null::Forbidden);
        }
    }

    fn count(&mut self, max: u8) -> usize {
        let count = self.draw() % (max + 1);
        usize::from(if self.plain { count } else { count.max(1) })
    }

    fn form(&self, classic: Form) -> Form {
        if self.layout.flexible {
            Form::Varint
        } else {
            classic
        }
    }

    fn length_or_null(&mut self, form: Form, length: Option<usize>) {
        let null = if self.quirk == Quirk::NullAsMinusTwo {
            -2
        } else {
            -1
        };
        let length = length.map_or(null, |length| i64::try_from(length).unwrap());
        let shift = i64::from(form == Form::Varint);
        self.length(form, length + shift);
    }

    fn length(&mut self, form: Form, value: i64) {
        let start = self.body.len();
        match form {
            Form::Varint => self.varint(i32::try_from(value).unwrap().cast_unsigned()),
            Form::Int16 => self
                .body
                .extend(i16::try_from(value).unwrap().to_be_bytes()),
            Form::Int32 => self
                .body
                .extend(i32::try_from(value).unwrap().to_be_bytes()),
        }
        self.lengths.push(Length {
            start,
            size: self.body.len() - start,
            form,
        });
    }

    fn varint(&mut self, value: u32) {
        // Base 128, least significant digit first, with the top bit set on all but the last.
        let digits = (1..5).take_while(|digit| value >> (7 * digit) > 0).count() + 1;
        for digit in 0..digits {
            let bits = u8::try_from((value >> (7 * digit)) & 0x7f).unwrap();
            let more = digit + 1 < digits;
            self.body.push(if more { bits | 0x80 } else { bits });
        }
    }
}

/// Returns fixed entropy that makes every array non-empty and no value null.
pub(crate) fn rich_entropy() -> Vec<u8> {
    (0..4096_u32)
        .map(|step| u8::try_from((step * 7919 + 13) % 251).unwrap() | 1)
        .collect()
}
