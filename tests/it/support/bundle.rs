//! Reads the archive of `riverrun debug bundle`, because a small container has no `tar`.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

const BLOCK_SIZE: usize = 512;

/// Returns the content of each file in a gzipped tar archive, by its name.
pub(crate) fn read_bundle(path: &Path) -> BTreeMap<String, String> {
    let mut archive = Vec::new();
    let mut decoder = flate2::read::GzDecoder::new(std::fs::File::open(path).unwrap());
    decoder.read_to_end(&mut archive).unwrap();
    let mut files = BTreeMap::new();
    let mut rest = &archive[..];
    // A block of zeros ends the archive.
    while rest[0] != 0 {
        let (header, content) = rest.split_at(BLOCK_SIZE);
        let size = usize::from_str_radix(field(&header[124..136]), 8).unwrap();
        let text = String::from_utf8_lossy(&content[..size]).into_owned();
        let earlier = files.insert(field(&header[..100]).to_owned(), text);
        assert_eq!(earlier, None, "a name is repeated");
        rest = &content[size.next_multiple_of(BLOCK_SIZE)..];
    }
    files
}

fn field(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap().trim_matches(['\0', ' '])
}
