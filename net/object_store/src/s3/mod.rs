//! A blocking client for S3's REST API, with Signature Version 4.

mod bucket;
mod connections;
mod responses;
mod signer;

pub(crate) use bucket::Bucket;
#[cfg(test)]
pub(crate) use signer::Signer;
