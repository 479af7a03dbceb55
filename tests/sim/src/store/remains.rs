//! Finds the batches that are left in the journals and the spools of a disk.

use std::path::PathBuf;
use std::time::Duration;

use runtime::sim::NodeHandle;

/// The time after which no journal and no spool may have a batch (docs/disks.md).
pub(super) const ERASURE_TIME: Duration = Duration::from_mins(3);

/// The end of the header of a batch with one record and without a producer.
const HEADER_END: [u8; 18] = *b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\x01";

/// The distance from a batch's checksum to those bytes.
const CRC_DISTANCE: usize = 26;

/// Returns the file and the checksum of each such batch.
pub(super) fn batches(node: &NodeHandle) -> Vec<(PathBuf, u32)> {
    let mut found = Vec::new();
    for (path, _) in node.files() {
        if !path.to_string_lossy().contains("/journal-") {
            continue;
        }
        let content = node.content(&path);
        for window in content.windows(CRC_DISTANCE + HEADER_END.len()) {
            if window[CRC_DISTANCE] == HEADER_END[0] && window.ends_with(&HEADER_END) {
                let crc = window.first_chunk().expect("the window begins with it");
                found.push((path.clone(), u32::from_be_bytes(*crc)));
            }
        }
    }
    found
}
