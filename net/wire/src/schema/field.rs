//! Field descriptors, which record the name, wire type, versions and location of each field.

/// An inclusive range of versions. It is empty if `min` is greater than `max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    pub min: i16,
    /// `i16::MAX` means that there is no upper bound.
    pub max: i16,
}

impl Versions {
    /// The empty range.
    pub const NONE: Self = Self { min: 1, max: 0 };

    pub const fn contains(self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }
}

/// The location of a field within its structure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// The field directly follows the previous one.
    Ordered {
        /// See [`Location::is_ignorable`].
        ignorable: bool,
    },
    /// The field is in the tagged section at the end of the structure.
    Tagged {
        tag: u32,
        /// See [`Location::is_ignorable`].
        ignorable: bool,
    },
}

impl Location {
    pub const fn tag(self) -> Option<u32> {
        match self {
            Self::Ordered { .. } => None,
            Self::Tagged { tag, .. } => Some(tag),
        }
    }

    /// Returns whether versions without the field silently drop its value instead of failing to
    /// encode.
    pub const fn is_ignorable(self) -> bool {
        match self {
            Self::Ordered { ignorable } | Self::Tagged { ignorable, .. } => ignorable,
        }
    }
}

/// The wire type of a value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Bool,
    Int8,
    Int16,
    Uint16,
    Int32,
    Int64,
    Float64,
    /// Sixteen raw bytes.
    Uuid,
    /// Length-prefixed UTF-8.
    String,
    /// Length-prefixed bytes, used for record batches and opaque client data.
    Bytes,
    Array {
        /// The element type.
        of: &'static Self,
    },
    Structure {
        fields: &'static [Field],
    },
}

/// The descriptor of one field.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// The field name in snake case.
    pub name: &'static str,
    pub kind: Kind,
    /// The versions in which the field exists.
    pub versions: Versions,
    /// The versions in which the field is nullable.
    pub null: Versions,
    pub location: Location,
    /// The source text of the default. Empty if the default is zero, empty or null.
    pub default: &'static str,
}

/// Converts `[3+]`, `[0-12]` or `[0]` into [`Versions`], ignoring any modifiers after the range.
macro_rules! versions {
    () => {
        $crate::schema::Versions::NONE
    };
    ([$min:literal + $($word:tt)*]) => {
        $crate::schema::Versions {
            min: $min,
            max: i16::MAX,
        }
    };
    ([$min:literal - $max:literal $($word:tt)*]) => {
        $crate::schema::Versions {
            min: $min,
            max: $max,
        }
    };
    ([$only:literal]) => {
        $crate::schema::Versions {
            min: $only,
            max: $only,
        }
    };
}
pub(crate) use versions;

/// Converts the modifiers after a version range into a [`Location`].
macro_rules! location {
    ([$min:literal + $($word:tt)*]) => {
        $crate::schema::location!($($word)*)
    };
    ([$min:literal - $max:literal $($word:tt)*]) => {
        $crate::schema::location!($($word)*)
    };
    ([$only:literal]) => {
        $crate::schema::location!()
    };
    () => {
        $crate::schema::Location::Ordered { ignorable: false }
    };
    (ignorable) => {
        $crate::schema::Location::Ordered { ignorable: true }
    };
    (tag $tag:literal) => {
        $crate::schema::Location::Tagged { tag: $tag, ignorable: false }
    };
    (tag $tag:literal ignorable) => {
        $crate::schema::Location::Tagged { tag: $tag, ignorable: true }
    };
}
pub(crate) use location;
