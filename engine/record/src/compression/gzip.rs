//! Reads concatenated gzip members.

use std::io::{self, Read};

use flate2::bufread::GzDecoder;

/// The first bytes of a gzip member: the magic number and the deflate method.
const MEMBER_START: [u8; 3] = [0x1f, 0x8b, 8];

/// Decodes concatenated gzip members.
///
/// As in Java's `GZIPInputStream`, trailing bytes that do not start another member are ignored.
#[derive(Debug)]
pub(crate) struct MemberReader<'a> {
    member: GzDecoder<&'a [u8]>,
    ended: bool,
}

impl<'a> MemberReader<'a> {
    pub(crate) fn new(body: &'a [u8]) -> Self {
        Self {
            member: GzDecoder::new(body),
            ended: false,
        }
    }
}

impl Read for MemberReader<'_> {
    fn read(&mut self, target: &mut [u8]) -> io::Result<usize> {
        while !self.ended && !target.is_empty() {
            let count = self.member.read(target)?;
            if count > 0 {
                return Ok(count);
            }
            let behind = *self.member.get_ref();
            if behind.starts_with(&MEMBER_START) {
                self.member = GzDecoder::new(behind);
            } else {
                self.ended = true;
            }
        }
        Ok(0)
    }
}
