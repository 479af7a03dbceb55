//! Finds lasting cost changes in a history of comparisons and renders them as HTML.

mod changes;
mod page;
mod series;

pub(crate) use page::page;
pub(crate) use series::read;
