//! The broker's side of mirroring, driven with raw requests instead of a copier.

mod limits;
mod lone;
