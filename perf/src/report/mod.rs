//! The result of a comparison and its text, Markdown and JSON forms.

mod markdown;
mod result;
mod summary;
mod text;
mod words;

pub(crate) use markdown::markdown;
pub(crate) use result::{
    Change, Comparison, Cost, Decided, FigureComparison, Generator, Kind, Machine, Scenario,
};
pub(crate) use summary::{Allowance, Outcome, Report};
pub(crate) use text::{table, text};
pub(crate) use words::{amount, counted, percent, title};
