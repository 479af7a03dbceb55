//! The result of a comparison and its text, Markdown and JSON forms.

mod markdown;
mod result;
mod text;

pub(crate) use markdown::markdown;
pub(crate) use result::{
    Change, Comparison, Cost, Decided, FigureComparison, Kind, Machine, Scenario,
};
pub(crate) use text::{number, percent, text, title};
