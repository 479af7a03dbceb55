//! Tests of the transaction coordinator and the rules of a partition's leader.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "tests and their helpers fail by panicking"
)]

mod carried;
mod ending;
mod init;
mod leader;
mod limits;
mod records;
mod recovery;
mod restores;
mod sequences;
mod simulation;
mod support;
