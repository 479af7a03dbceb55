//! The broker's side of mirroring, driven with raw requests instead of a copier.

mod cluster;
mod limits;
mod lone;
pub(crate) mod requests;
