//! Runs the comparison of `riverrun mirror verify` on one partition.

use client::admin::{OffsetQuery, PartitionKey};
use mirror::{Comparison, Side};
use types::{Offset, OffsetRange};

use super::caller::Caller;
use super::plan::COMPACTED;
use super::reader::{self, Contents};
use crate::harness::link::pause;

/// Returns the difference that the command would report for these logs, which must not change.
pub(super) async fn difference(
    callers: &mut [Caller; 2],
    key: &PartitionKey,
    [source, copy]: [&Contents; 2],
) -> Option<String> {
    if copy.end > source.end || copy.start > source.start || copy.last_stable < source.last_stable {
        return Some("the logs have different bounds".to_owned());
    }
    let offset = |it: i64| Offset::new(it).expect("offsets are not negative");
    let range = OffsetRange {
        start: offset(source.start),
        end: offset(source.last_stable.max(source.start)),
    };
    let keys_max = callers[0].rng.pick(&[1, 3, 100]);
    let mut comparison = Comparison::new(range, key.0 == COMPACTED, keys_max);
    loop {
        match comparison.advance() {
            Ok(true) => return None,
            Ok(false) => {}
            Err(difference) => return Some(difference.to_string()),
        }
        for (side, caller) in Side::BOTH.into_iter().zip(&mut *callers) {
            let Some(from) = comparison.wanted(side) else {
                continue;
            };
            let log = caller.site().log(key)?;
            if let Some(response) = reader::fetch(caller, key, log, from.get(), true).await {
                if let Err(difference) = comparison.handle_fetch(side, response) {
                    return Some(difference.to_string());
                }
            } else if let Some(start) =
                reader::list_offset(caller, key, OffsetQuery::Beginning).await
            {
                comparison.skip_to(offset(start));
            } else {
                pause(&mut caller.rng, 10, 50).await;
            }
        }
    }
}
