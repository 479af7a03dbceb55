//! The objects of tiered storage: batches as the log has them, followed by a footer.
//!
//! This module does no I/O. docs/formats/remote_object.md describes the format.

mod footer;
mod new_object;
#[cfg(test)]
mod tests;

pub use footer::{Block, FOOTER_READ_SIZE, Footer, FooterError, LastBatch, Section};
pub(crate) use new_object::NewBlock;
pub use new_object::NewObject;
