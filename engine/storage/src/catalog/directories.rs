//! The `directories` file in the first data directory, which lists the node's other directories.
//!
//! An unmounted disk looks like a new, empty directory. To keep the two apart, no directory is
//! initialized while one that is listed here is missing.
//!
//! The format is described in docs/formats/data_directory.md.

use std::path::Path;

use types::ByteCount;

use super::list;
use crate::disk::{copies, fs};
use crate::error::Error;
use crate::log_id::Identity;

const FILE_NAME: &str = "directories";

const MAGIC: [u8; 8] = *b"rrdirs\n\0";

/// Far more than the largest configuration needs.
const FILE_SIZE_MAX: ByteCount = ByteCount::kib(4);

/// Reads the IDs of the other directories. Returns `None` if the file was never written or has been
/// removed.
pub(super) async fn read(first: &Path) -> Result<Option<Vec<Identity>>, Error> {
    let path = first.join(FILE_NAME);
    if !fs::exists(&path).await? {
        return Ok(None);
    }
    copies::read(&path, FILE_SIZE_MAX, parse).await.map(Some)
}

/// Durably writes the IDs of the other directories.
pub(super) async fn write(first: &Path, others: &[Identity]) -> Result<(), Error> {
    let path = first.join(FILE_NAME);
    copies::write(&path, &to_bytes(others)).await
}

fn to_bytes(others: &[Identity]) -> Vec<u8> {
    let ids: Vec<_> = others.iter().map(|id| id.0).collect();
    list::encode(MAGIC, &ids)
}

fn parse(bytes: &[u8], path: &Path) -> Result<Vec<Identity>, Error> {
    let ids = list::decode(MAGIC, bytes).map_err(|error| error.in_file(path))?;
    Ok(ids.iter().copied().map(Identity).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two() -> Vec<Identity> {
        vec![Identity([1; 16]), Identity([2; 16])]
    }

    #[test]
    fn the_list_round_trips_and_corruption_is_rejected() {
        let path = Path::new("");
        assert_eq!(parse(&to_bytes(&[]), path).unwrap(), []);
        let mut bytes = to_bytes(&two());
        assert_eq!(parse(&bytes, path).unwrap(), two());
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(parse(&bytes, path).is_err(), "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        for length in 0..bytes.len() {
            assert!(parse(&bytes[..length], path).is_err());
        }
    }

    #[test]
    fn the_golden_list_is_read() {
        let golden_bytes = crate::golden::golden("directories_v1.bin", &to_bytes(&two()));
        assert_eq!(parse(&golden_bytes, Path::new("")).unwrap(), two());
    }

    #[test]
    fn a_newer_version_is_reported_before_the_checksum_is_checked() {
        let mut bytes = to_bytes(&two());
        bytes[8] = 2;
        let found = parse(&bytes, Path::new(""));
        assert!(matches!(found, Err(Error::NewerFormat { found: 2, .. })));
    }
}
