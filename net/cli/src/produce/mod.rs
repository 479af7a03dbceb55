//! `riverrun produce`: writes input lines to a topic as records.
//!
//! ```text
//!  file or standard input ─► reader thread ─► blocks of whole lines ─► session ─► client
//!                                                (bounded queue)          ▲          │
//!                                                                         └ outcomes ┘
//! ```
//!
//! Input is read on a separate thread, so that lines typed at a terminal are sent while the command
//! waits for the next one. The session does the I/O, and [`course`] decides when it stops reading,
//! how long it waits and whether it commits.

mod args;
mod blocks;
mod command;
mod course;
mod parser;
mod session;
mod written;

pub(crate) use args::Produce;
pub(crate) use command::run;
