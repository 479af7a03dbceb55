//! Reads input on a separate thread, in blocks of whole lines.

use std::io::{self, Read};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use types::ByteCount;
use types::limits::FRAME_SIZE_MAX;

/// The interval between checks for signals while idle.
pub(super) const IDLE_WAIT: Duration = Duration::from_millis(100);

/// The size of one read. A block is larger only if it contains part of a line from earlier reads.
const READ_SIZE: usize = 256 * 1024;

/// The maximum number of queued blocks.
const BLOCKS_MAX: usize = 8;

/// The maximum line length. No topic accepts a record of this size.
const LINE_SIZE_MAX: ByteCount = FRAME_SIZE_MAX;

/// The reason why reading stopped early.
#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    #[error("cannot read the input")]
    Read(#[from] io::Error),
    /// The line after the last block exceeds [`LINE_SIZE_MAX`].
    #[error("longer than {LINE_SIZE_MAX}: does the input contain newlines?")]
    LineTooLong,
}

/// The result of waiting for a block.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NextBlock {
    /// Whole lines, each ending in a newline except possibly the last line of the input.
    Block(Vec<u8>),
    /// No block arrived in time.
    Nothing,
    /// The input is exhausted.
    End,
}

/// The receiving end of the reader thread.
#[derive(Debug)]
pub(super) struct Blocks(Receiver<Result<Vec<u8>, InputError>>);

impl Blocks {
    /// Spawns the reader thread. It exits at the end of the input, or at the first block after
    /// `self` is dropped.
    pub(super) fn read(input: impl Read + Send + 'static) -> io::Result<Self> {
        let (sender, receiver) = sync_channel(BLOCKS_MAX);
        let builder = thread::Builder::new().name("produce-read".to_owned());
        builder.spawn(move || send_blocks(input, &sender))?;
        Ok(Self(receiver))
    }

    /// Waits up to `wait` for the next block.
    pub(super) fn next(&self, wait: Duration) -> Result<NextBlock, InputError> {
        match self.0.recv_timeout(wait) {
            Ok(block) => block.map(NextBlock::Block),
            Err(RecvTimeoutError::Timeout) => Ok(NextBlock::Nothing),
            Err(RecvTimeoutError::Disconnected) => Ok(NextBlock::End),
        }
    }
}

fn send_blocks(input: impl Read, blocks: &SyncSender<Result<Vec<u8>, InputError>>) {
    let mut splitter = Splitter {
        input,
        partial: Vec::new(),
        at_eof: false,
    };
    while let Some(block) = splitter.next_block().transpose() {
        let failed = block.is_err();
        // The send fails if the command has already ended.
        if blocks.send(block).is_err() || failed {
            return;
        }
    }
}

/// Splits input into blocks at newlines.
struct Splitter<R> {
    input: R,
    /// An incomplete line left over from the previous read.
    partial: Vec<u8>,
    /// Set at end of file. A terminal must not be read again after that, because the read would
    /// block.
    at_eof: bool,
}

impl<R: Read> Splitter<R> {
    /// Reads until at least one line is complete. Bytes after the last newline are kept for the
    /// next block.
    fn next_block(&mut self) -> Result<Option<Vec<u8>>, InputError> {
        let mut block = std::mem::take(&mut self.partial);
        while !self.at_eof {
            let known = block.len();
            block.resize(known + READ_SIZE, 0);
            let read = self.input.read(block.get_mut(known..).unwrap_or_default());
            let length = match &read {
                Ok(length) => *length,
                Err(_) => 0,
            };
            block.truncate(known + length);
            match read {
                Ok(length) => self.at_eof = length == 0,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
            let fresh = block.get(known..).unwrap_or_default();
            if let Some(newline) = fresh.iter().rposition(|&byte| byte == b'\n') {
                self.partial = block.split_off(known + newline + 1);
                return Ok(Some(block));
            }
            if ByteCount::of(&block) > LINE_SIZE_MAX {
                return Err(InputError::LineTooLong);
            }
        }
        Ok((!block.is_empty()).then_some(block))
    }
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    /// Returns one piece per read. An empty piece simulates `EINTR`.
    struct Pieces(Vec<Vec<u8>>);

    impl Read for Pieces {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let Some(piece) = self.0.pop() else {
                return Ok(0);
            };
            if piece.is_empty() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            buffer[..piece.len()].copy_from_slice(&piece);
            Ok(piece.len())
        }
    }

    fn all(input: impl Read + Send + 'static) -> Result<Vec<Vec<u8>>, InputError> {
        let blocks = Blocks::read(input).unwrap();
        let mut taken = Vec::new();
        loop {
            match blocks.next(Duration::from_mins(1))? {
                NextBlock::Block(block) => taken.push(block),
                NextBlock::Nothing => panic!("the reading thread is stuck"),
                NextBlock::End => return Ok(taken),
            }
        }
    }

    #[test]
    fn a_complete_line_is_delivered_immediately() {
        let typed = ["last", "two\n", "one\n"].map(|text| text.as_bytes().to_vec());
        let blocks = all(Pieces(typed.to_vec())).unwrap();
        assert_eq!(blocks, [&b"one\n"[..], b"two\n", b"last"]);
    }

    #[test]
    fn a_file_without_newlines_is_not_read_into_memory() {
        let error = all(io::repeat(b'x')).unwrap_err();
        assert!(matches!(error, InputError::LineTooLong), "{error}");
    }

    proptest! {
        #[test]
        fn blocks_split_the_input_after_newlines(
            pieces in prop::collection::vec("[a\n]{0,5}".prop_map(String::into_bytes), 0..20),
        ) {
            let input: Vec<u8> = pieces.iter().rev().flatten().copied().collect();
            let blocks = all(Pieces(pieces)).unwrap();
            prop_assert_eq!(blocks.concat(), input);
            let lasts = blocks.iter().rev().skip(1);
            prop_assert!(lasts.into_iter().all(|block| block.ends_with(b"\n")));
            prop_assert!(blocks.iter().all(|block| !block.is_empty()));
        }
    }
}
