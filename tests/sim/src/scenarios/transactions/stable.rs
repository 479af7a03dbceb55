//! Checks that no replica guesses a last stable offset.
//!
//! That offset follows from the log below the high watermark. A response with the same or a higher
//! high watermark than another therefore cannot have a lower one, whichever replica it comes from.

use std::collections::BTreeMap;

/// The offsets in a fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Offsets {
    pub(crate) log_start: i64,
    pub(crate) last_stable: i64,
    pub(crate) high_watermark: i64,
}

/// The highest last stable offset of one partition by high watermark. Both only ascend.
#[derive(Debug, Default)]
pub(crate) struct StableOffsets(BTreeMap<i64, i64>);

impl StableOffsets {
    pub(crate) fn check(&mut self, offsets: Offsets, is_compacted: bool) -> Result<(), String> {
        let Offsets {
            log_start,
            last_stable,
            high_watermark,
        } = offsets;
        // Replicas differ in what they know of a transaction whose first batches are deleted.
        if log_start > 0 && last_stable <= log_start {
            return Ok(());
        }
        // After a restart, the high watermark can fall back below offsets that were stable. A replica
        // that has compacted a whole transaction there no longer finds it open, but the others do.
        let has_fallen_back = (self.0.last_key_value()).is_some_and(|it| *it.1 > high_watermark);
        match self.0.range(..=high_watermark).next_back() {
            Some((below, &stable)) if stable > last_stable => Err(format!(
                "a response has {offsets:?}, but the last stable offset was already {stable} at \
                 the high watermark {below}"
            )),
            Some((_, &stable)) if stable == last_stable => Ok(()),
            _ if is_compacted && has_fallen_back => Ok(()),
            _ => {
                self.0
                    .retain(|&at, stable| at < high_watermark || *stable > last_stable);
                self.0.insert(high_watermark, last_stable);
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checker(is_compacted: bool) -> impl FnMut(i64, i64, i64) -> bool {
        let mut stable = StableOffsets::default();
        move |log_start, last_stable, high_watermark| {
            let offsets = Offsets {
                log_start,
                last_stable,
                high_watermark,
            };
            stable.check(offsets, is_compacted).is_ok()
        }
    }

    #[test]
    fn compacted_replicas_may_differ_only_about_offsets_that_were_stable() {
        for is_compacted in [false, true] {
            let mut is_valid = checker(is_compacted);
            assert!(is_valid(0, 38, 40) && is_valid(0, 41, 41) && is_valid(0, 40, 40));
            assert_eq!(is_valid(0, 38, 40), is_compacted);
            assert!(!is_valid(0, 37, 40));
            assert!(is_valid(0, 43, 43) && !is_valid(0, 41, 43));
        }
    }

    #[test]
    fn a_last_stable_offset_falls_only_with_its_high_watermark() {
        let mut is_valid = checker(false);
        assert!(is_valid(0, 7, 9));
        assert!(is_valid(0, 3, 6));
        assert!(!is_valid(0, 0, 9));
        assert!(!is_valid(0, 2, 7));
        assert!(is_valid(0, 7, 12));
        assert!(is_valid(5, 5, 12));
    }
}
