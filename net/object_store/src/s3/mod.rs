//! A blocking client for S3's REST API, with Signature Version 4.

mod bucket;
mod checksums;
mod connections;
mod cursor;
mod redirect;
mod responses;
mod signer;
mod versions;

pub(crate) use bucket::Bucket;
pub use responses::interpret_simulated;
#[cfg(test)]
pub(crate) use signer::Signer;
