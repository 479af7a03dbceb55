//! The contents of record values.
//!
//! A random value is one block of noise, XORed with a word that differs for each record. That costs
//! about as much as a copy, and leaves no repeated string for a compressor to find.

use std::fs::File;
use std::io::Read;
use std::sync::Arc;

use perf::statistics::Random;

use super::numbers::{ceiling, position};
use super::stamp::WORD_SIZE;
use crate::error::Error;
use crate::units::{as_f64, count};
use crate::workload::{Lines, Workload};

/// A source of values.
#[derive(Clone, Debug)]
pub(crate) enum Payload {
    /// Every value has these bytes after its first word.
    Fixed(Vec<u8>),
    /// Each record has one of these values, chosen at random and without a stamp.
    Chosen(Arc<Lines>),
    /// Random letters from A to Z.
    Letters,
    /// Values start with a share of random bytes and end with zeros. After their first word, there
    /// are only `pool` different ones, unless that is 0.
    Random { ratio: f64, pool: u64 },
}

impl Payload {
    /// Fails if the workload's payload file is unreadable or does not have the size of a value.
    pub(crate) fn of(workload: &Workload) -> Result<Self, Error> {
        if let Some(lines) = &workload.lines {
            return Ok(Self::Chosen(Arc::clone(lines)));
        }
        if workload.letters {
            return Ok(Self::Letters);
        }
        let Some(path) = &workload.payload_file else {
            return Ok(Self::Random {
                ratio: workload.random_ratio,
                pool: workload.payload_pool.into(),
            });
        };
        let (size, mut bytes) = (workload.record_size.0.0, Vec::new());
        let read = File::open(path).and_then(|it| it.take(size + 1).read_to_end(&mut bytes));
        read.map_err(Error::file("read the payload file", path))?;
        if count(bytes.len()) != size {
            return Err(Error::Invalid(format!(
                "the payload file {} does not have the message size of {size} bytes",
                path.display()
            )));
        }
        Ok(Self::Fixed(bytes))
    }

    /// Returns the given bytes of a value, unless values are generated.
    pub(super) fn constant(&self, random: &mut Random) -> Option<&[u8]> {
        match self {
            Self::Fixed(bytes) => Some(bytes),
            Self::Chosen(lines) => Some(lines.get(lines.choose(random))),
            Self::Letters | Self::Random { .. } => None,
        }
    }

    /// Returns the number of bytes at the start of a value that [`Self::write`] must fill.
    pub(super) fn random_size(&self, size: usize) -> usize {
        match self {
            Self::Fixed(_) if size >= WORD_SIZE => WORD_SIZE,
            Self::Fixed(_) | Self::Chosen(_) => 0,
            Self::Letters => size,
            Self::Random { ratio, .. } => {
                let share = position(ceiling(as_f64(count(size)) * ratio));
                share.max(1).next_multiple_of(WORD_SIZE).min(size)
            }
        }
    }

    /// Returns whether flipping a bit of the word always flips the same bits of the value.
    pub(super) fn is_linear(&self) -> bool {
        !matches!(self, Self::Letters | Self::Random { pool: 1.., .. })
    }

    #[inline]
    pub(super) fn write(&self, noise: &Noise, word: u64, bytes: &mut [u8]) {
        match self {
            Self::Letters => noise.write(bytes, |it| letters(it ^ word)),
            Self::Random {
                pool: pool @ 1.., ..
            } => {
                let pooled = Random(word % pool).bits();
                noise.write(bytes, |it| it ^ pooled);
                if let Some(first) = bytes.first_chunk_mut() {
                    *first = word.to_le_bytes();
                }
            }
            _ => noise.write(bytes, |it| it ^ word),
        }
    }
}

/// Random words, which are the same in every run.
#[derive(Clone, Debug)]
pub(super) struct Noise(Arc<[u64]>);

impl Noise {
    pub(super) fn new(size: usize) -> Self {
        let mut random = Random(0);
        Self((0..=size / WORD_SIZE).map(|_| random.bits()).collect())
    }

    /// Fills `bytes` with the words, after passing each through `change`.
    #[inline]
    pub(super) fn write(&self, bytes: &mut [u8], change: impl Fn(u64) -> u64) {
        let last = change(self.0[bytes.len() / WORD_SIZE]).to_le_bytes();
        // Writing a whole word is cheaper than a copy of variable length.
        match bytes.last_chunk_mut() {
            Some(end) => *end = last,
            None => bytes.copy_from_slice(&last[..bytes.len()]),
        }
        for (target, &word) in bytes.as_chunks_mut().0.iter_mut().zip(self.0.iter()) {
            *target = change(word).to_le_bytes();
        }
    }
}

/// Scales each byte to a capital letter. Every other byte leaves room for its neighbour's product.
fn letters(word: u64) -> u64 {
    const EVEN: u64 = 0x00ff_00ff_00ff_00ff;
    let scale = |bytes: u64| (bytes & EVEN).wrapping_mul(26) & !EVEN;
    ((scale(word) >> 8) | scale(word >> 8)).wrapping_add(u64::from_le_bytes([b'A'; _]))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn value(payload: &Payload, word: u64, size: usize) -> Vec<u8> {
        let mut value = vec![0; size];
        payload.write(
            &Noise::new(size),
            word,
            &mut value[..payload.random_size(size)],
        );
        value
    }

    #[test]
    fn values_are_partly_random_and_repeat_after_the_pool_except_for_their_first_word() {
        let payload = Payload::Random {
            ratio: 0.5,
            pool: 3,
        };
        let [one, two, four] = [1, 2, 4].map(|it| value(&payload, it, 64));
        assert!(one[24..32] != [0; 8] && one[32..] == [0; 32]);
        assert!(one != four && one[8..] == four[8..] && one[8..] != two[8..]);
    }

    #[test]
    fn letters_are_those_from_a_to_z() {
        let seen = BTreeSet::from_iter(value(&Payload::Letters, 7, 1003));
        assert!(seen.into_iter().eq(b'A'..=b'Z'));
    }
}
