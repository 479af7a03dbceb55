//! Decides how a direct read goes on after it has returned fewer bytes than were asked for. That
//! does not prove the end of the file: see read(2). This module does no I/O.

use std::io;

use types::{BLOCK_SIZE, ByteCount};

/// The progress of a read of `len` bytes at `position`.
#[derive(Debug)]
pub(crate) struct ReadProgress {
    position: u64,
    len: usize,
    done: usize,
    /// Whether the last call has returned less than a block.
    is_stuck: bool,
}

impl ReadProgress {
    pub(crate) fn new(position: u64, len: usize) -> Self {
        Self {
            position,
            len,
            done: 0,
            is_stuck: false,
        }
    }

    /// Returns the number of bytes that the next call skips.
    pub(crate) fn done(&self) -> usize {
        self.done
    }

    /// Takes the result of a call, and returns the length of the whole read if that is complete. It
    /// asks for the file's size only after a short result.
    pub(crate) fn advance(
        &mut self,
        count: usize,
        file_size: impl FnOnce() -> io::Result<u64>,
    ) -> io::Result<Option<usize>> {
        let filled = self.done + count;
        let end = self.position + ByteCount::from(filled).0;
        if filled >= self.len || count == 0 || end >= file_size()? {
            return Ok(Some(filled));
        }
        // Direct I/O must resume at a block boundary, unless the file system keeps returning less.
        let partial = ByteCount(end % BLOCK_SIZE).as_usize();
        if partial < count {
            self.done = filled - partial;
        } else if self.is_stuck {
            self.done = filled;
        }
        self.is_stuck = partial >= count;
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads 12 KiB of a file in calls of at most `count_max` bytes. Returns the start of each
    /// call, and the result.
    fn read(size: usize, count_max: usize) -> (Vec<usize>, usize) {
        let mut progress = ReadProgress::new(0, 12_288);
        let mut starts = Vec::new();
        loop {
            starts.push(progress.done());
            let count = count_max.min(size.min(12_288) - progress.done());
            let advanced = progress.advance(count, || Ok(ByteCount::from(size).0));
            if let Some(filled) = advanced.unwrap() {
                return (starts, filled);
            }
        }
    }

    #[test]
    fn a_short_read_resumes_at_a_block_boundary() {
        assert_eq!(read(20_000, 4096), (vec![0, 4096, 8192], 12_288));
        assert_eq!(read(20_000, 6000), (vec![0, 4096, 8192], 12_288));
        assert_eq!(read(9_000, 8192), (vec![0, 8192], 9_000));
    }

    #[test]
    fn the_end_of_the_file_takes_no_further_call() {
        for size in [0, 100, 4096, 5000, 12_288] {
            assert_eq!(read(size, usize::MAX), (vec![0], size));
        }
    }

    #[test]
    fn results_below_a_block_still_complete_the_read() {
        assert_eq!(read(3000, 1024), (vec![0, 0, 1024, 2048], 3000));
        for count_max in [1, 512, 1000, 4095] {
            assert_eq!(read(20_000, count_max).1, 12_288);
        }
    }
}
