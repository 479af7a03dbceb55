//! Fuzzes the footers of tiered objects. Their checksums are corrected, so that the input reaches
//! the checks behind them.

#![no_main]

use libfuzzer_sys::fuzz_target;
use storage::Footer;

const KEY: &str = "key";

fuzz_target!(|input: (&[u8], [u8; 40], &[u8], &[u8])| {
    let (raw, fields, blocks, aborted) = input;
    drop(Footer::decode(KEY, raw));

    // The fields reach from the log start offset to the size and checksum of the state.
    let mut trailer = fields.to_vec();
    let sections = [blocks, aborted, &[], KEY.as_bytes()];
    for section in sections {
        trailer.extend(u32::try_from(section.len()).unwrap().to_le_bytes());
        trailer.extend(crc32c::crc32c(section).to_le_bytes());
    }
    trailer.extend(b"rrobject\x01\0\0\0");
    trailer.extend(crc32c::crc32c(&trailer).to_le_bytes());
    let Ok(footer) = Footer::decode(KEY, &[sections.concat(), trailer].concat()) else {
        return;
    };
    let (mut next, mut position) = (footer.first, 0);
    for (index, block) in footer.blocks.iter().enumerate() {
        assert_eq!((block.first, block.section.position), (next, position));
        assert_eq!(footer.block_at(next), Some(index));
        (next, position) = (block.end, position + block.section.size);
    }
    assert_eq!((next, position), (footer.end, footer.size().0));
    assert_eq!(footer.block_at(next), None);
    drop(footer.aborted(footer.first, footer.end));
});
