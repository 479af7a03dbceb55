//! Converts the fields of records to their validated types.

use std::str::FromStr;

use types::primitive;

/// The input is truncated or contains an invalid value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error(transparent)]
    Encoding(#[from] primitive::Malformed),
    /// The named field has an invalid value.
    #[error("malformed {0}")]
    Field(&'static str),
}

pub(crate) fn parsed<T: FromStr>(text: &str) -> Result<T, Malformed> {
    text.parse().map_err(|_| Malformed::Field("string"))
}
