//! Compression of batch bodies.
//!
//! | codec | bits | body format |
//! |---|---|---|
//! | none | 0 | records |
//! | gzip | 1 | gzip members (RFC 1952) |
//! | snappy | 2 | blocks in snappy-java framing, or one raw block |
//! | lz4 | 3 | an LZ4 frame of independent blocks |
//! | zstd | 4 | zstd frames (RFC 8878) |
//!
//! The sender controls how far a body expands, so decoders are bounded. They yield at most
//! [`DECOMPRESSED_SIZE_MAX`] bytes and buffer only one window or block, unless the caller needs the
//! whole body and uses [`decompress`].

mod blocks;
mod decode;
mod encode;
mod lz4;
mod one_block;
mod snappy;

pub use decode::{DECOMPRESSED_SIZE_MAX, DecompressError, ZSTD_WINDOW_SIZE_MAX, decompress};

pub(crate) use decode::Decoder;
pub(crate) use encode::compress;
pub(crate) use one_block::with_one_block;
