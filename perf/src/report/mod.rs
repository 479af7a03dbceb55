//! The result of a comparison and its text, Markdown and JSON forms.

mod figures;
mod markdown;
mod result;
mod text;

pub(crate) use figures::{number, percent, title};
pub(crate) use markdown::markdown;
pub(crate) use result::{Change, Comparison, Cost, Kind, Machine, Ruling, Scenario, Told};
pub(crate) use text::text;
