//! Finds lasting cost changes in a history of comparisons and renders them as HTML or for Otava.

mod changes;
mod otava;
mod page;
mod series;

pub(crate) use otava::otava;
pub(crate) use page::page;
pub(crate) use series::{Origin, read};
