//! Parses input lines into records and checks their size.

use broker::causes::with_causes;
use record::Header;
use types::ByteCount;

use super::args::Produce;
use super::blocks::{Blocks, IDLE_WAIT, InputError, NextBlock};
use crate::args::RecordFormat;
use crate::escapes::Separator;
use crate::failure::Failure;
use crate::interrupt::{Interrupt, Stopped};
use crate::json_record::{self, InputRecord};

#[derive(Clone, Copy)]
pub(super) struct LineParser<'a> {
    pub(super) args: &'a Produce,
    /// The topic's `max.message.bytes`, if known.
    pub(super) batch_size_max: Option<ByteCount>,
    /// The number of the topic's partitions when the command started.
    pub(super) partition_count: usize,
}

/// A record exceeds the topic's `max.message.bytes`.
#[derive(Debug, thiserror::Error)]
#[error(
    "the record is {} bytes, but the batch limit of {topic} is {}; to allow more: \
     riverrun topic alter {topic} --config max.message.bytes=N", size.0, max.0
)]
pub(super) struct RecordTooLarge {
    size: ByteCount,
    max: ByteCount,
    topic: String,
}

impl<'a> LineParser<'a> {
    /// Returns the headers that are added to every record.
    pub(super) fn headers(&self) -> Vec<Header<'a>> {
        let headers = self.args.headers.iter().map(|header| Header {
            key: header.key.as_bytes(),
            value: Some(header.value.as_bytes()),
        });
        headers.collect()
    }

    /// Splits a plain line into key and value.
    pub(super) fn plain<'l>(
        &self,
        line: &'l [u8],
    ) -> Result<(Option<&'l [u8]>, &'l [u8]), RecordTooLarge> {
        let separator = self.args.key_separator.as_ref().map(Separator::as_bytes);
        let (key, value) = separator
            .and_then(|separator| split_at_separator(line, separator))
            .map_or((None, line), |(key, value)| (Some(key), value));
        self.check_size(key, Some(value))?;
        Ok((key, value))
    }

    /// Parses a line of JSON. Returns `None` if the line is blank.
    pub(super) fn json(&self, line: &[u8]) -> Result<Option<InputRecord>, Failure> {
        let typed = json_record::parse(line)?;
        if let Some(typed) = &typed {
            self.check_size(typed.key.as_deref(), typed.value.as_deref())?;
            self.kept_partition(typed)?;
        }
        Ok(typed)
    }

    /// Returns the partition that `--keep-partitions` demands for a record.
    pub(super) fn kept_partition(&self, record: &InputRecord) -> Result<Option<i32>, Failure> {
        let Some(given) = (record.partition.as_ref()).filter(|_| self.args.keep_partitions) else {
            return Ok(None);
        };
        let Some(index @ 0..) = given.as_i64().and_then(|it| i32::try_from(it).ok()) else {
            return Err("with --keep-partitions, partition must be a whole number from 0".into());
        };
        let (topic, count) = (&self.args.topic, self.partition_count);
        if usize::try_from(index)? >= count {
            return Err(format!(
                "{topic} has no partition {index}: it has {count}, numbered from 0; to add more: \
                 riverrun topic alter {topic} --partitions N"
            )
            .into());
        }
        Ok(Some(index))
    }

    /// Parses the whole input and discards the records, so that errors are reported before anything
    /// is sent. Fails at the first invalid line or on a signal.
    pub(super) fn check_all(&self, blocks: &Blocks, interrupt: &Interrupt) -> Result<(), Failure> {
        let mut number = 0_u64;
        let at = |number: u64, cause: Failure| -> Failure {
            let cause = with_causes(cause.as_ref());
            format!("line {}: {cause}; nothing was written", number + 1).into()
        };
        loop {
            if interrupt.is_requested() {
                return Err(Stopped.into());
            }
            let next = blocks.next(IDLE_WAIT);
            let block = match next.map_err(|fault: InputError| at(number, fault.into()))? {
                NextBlock::Block(block) => block,
                NextBlock::Nothing => continue,
                NextBlock::End => return Ok(()),
            };
            for line in lines(&block) {
                let checked = match self.args.format {
                    RecordFormat::Lines => self.plain(line).map(drop).map_err(Failure::from),
                    RecordFormat::Json => self.json(line).map(drop),
                };
                checked.map_err(|cause| at(number, cause))?;
                number += 1;
            }
        }
    }

    /// Rejects a record that the broker would certainly reject as too large.
    fn check_size(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<(), RecordTooLarge> {
        let size = |bytes: Option<&[u8]>| bytes.map_or(0, |bytes| ByteCount::of(bytes).0);
        let key = key.or_else(|| self.args.key.as_deref().map(str::as_bytes));
        let size = ByteCount(size(key) + size(value));
        match self.batch_size_max {
            // The compressed size is not known yet, so compressed records are not checked.
            Some(max) if size > max && !self.args.is_compressed() => Err(RecordTooLarge {
                size,
                max,
                topic: self.args.topic.clone(),
            }),
            _ => Ok(()),
        }
    }
}

/// Returns the lines of a block without their newlines.
pub(super) fn lines(block: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = block.split_inclusive(|&byte| byte == b'\n');
    lines.map(|line| line.strip_suffix(b"\n").unwrap_or(line))
}

/// Splits a line at the first separator.
fn split_at_separator<'a>(line: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let position = line
        .windows(separator.len())
        .position(|window| window == separator)?;
    let (key, rest) = line.split_at_checked(position)?;
    Some((key, rest.strip_prefix(separator)?))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_line_is_split_at_the_first_separator() {
        assert_eq!(
            split_at_separator(b"k:v:w", b":"),
            Some((&b"k"[..], &b"v:w"[..]))
        );
        assert_eq!(
            split_at_separator(b"k=>v", b"=>"),
            Some((&b"k"[..], &b"v"[..]))
        );
        assert_eq!(split_at_separator(b":", b":"), Some((&b""[..], &b""[..])));
        assert_eq!(split_at_separator(b"=", b"=>"), None);
        assert_eq!(split_at_separator(b"", b":"), None);
    }
}
