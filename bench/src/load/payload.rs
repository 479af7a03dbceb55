//! The contents of record values.

use std::fs::File;
use std::io::Read;
use std::sync::Arc;

use perf::statistics::Random;

use crate::error::Error;
use crate::units::{as_f64, count};
use crate::workload::Workload;

/// A source of values.
#[derive(Clone, Debug)]
pub(crate) enum Payload {
    /// Every value has the same bytes.
    Fixed(Vec<u8>),
    /// Each record of a batch has one of these values, chosen at random.
    Chosen(Arc<[Vec<u8>]>),
    /// Values start with a share of random bytes and end with zeros. They repeat after `pool`
    /// values, or never if that is 0.
    Random { ratio: f64, pool: u64 },
}

impl Payload {
    /// Values that neither a codec nor a file system can compress.
    pub(crate) const NOISE: Self = Self::Random {
        ratio: 1.0,
        pool: 0,
    };

    /// Fails if the workload's payload file is unreadable or does not have the size of a value.
    pub(crate) fn of(workload: &Workload) -> Result<Self, Error> {
        if !workload.values.is_empty() {
            return Ok(Self::Chosen(Arc::clone(&workload.values)));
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

    /// Writes the value of the `index`-th record of a batch. Only a chosen value changes the length
    /// of `value`.
    pub(crate) fn fill(&self, index: u64, value: &mut Vec<u8>) {
        let (ratio, pool) = match self {
            Self::Fixed(bytes) => return value.copy_from_slice(bytes),
            Self::Chosen(all) => return value.clone_from(&all[Random(index).below(all.len())]),
            Self::Random { ratio, pool } => (*ratio, *pool),
        };
        let mut random = Random(Random(index.checked_rem(pool).unwrap_or(index)).bits());
        let length = as_f64(count(value.len())) * ratio;
        for (at, eight) in (0..).step_by(8).zip(value.chunks_mut(8)) {
            let noise = if as_f64(at) < length {
                random.bits()
            } else {
                0
            };
            eight.copy_from_slice(&noise.to_le_bytes()[..eight.len()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_partly_random_and_repeat_after_the_pool() {
        let value = |index| {
            let mut value = vec![1; 64];
            Payload::Random {
                ratio: 0.5,
                pool: 3,
            }
            .fill(index, &mut value);
            value
        };
        assert!(value(1)[24..32] != [0; 8] && value(1)[32..] == [0; 32]);
        assert!(value(1) == value(4) && value(1) != value(2));
    }
}
