//! Compares the replicas of one partition batch by batch, holding one piece of each at a time.

use std::collections::BTreeMap;
use std::ops::Range;

use types::NodeId;
use wire::messages::verify_replica::{Batch, REWRITTEN, Response};

/// A replica and its batch at some offset, if it has one.
type ReplicaBatch = (NodeId, Option<Batch>);

/// The result for one partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Comparison {
    /// The highest high watermark of any replica at the start. Later records are not checked.
    pub(super) end: i64,
    pub(super) batches: u64,
    /// The batches that compaction has removed from some replica, or has rewritten.
    pub(super) compacted: u64,
    /// The ranges that each replica cannot read, with the first cause in each.
    pub(super) damage: BTreeMap<NodeId, Vec<(Range<i64>, String)>>,
    /// The replicas that were not checked up to the end, with the reason.
    pub(super) unchecked: BTreeMap<NodeId, String>,
    pub(super) difference: Option<Difference>,
}

/// Intact batches on which the replicas disagree.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) count: u64,
    /// The base offset of the first one.
    pub(super) offset: i64,
    /// What each replica has at that offset.
    pub(super) copies: Vec<ReplicaBatch>,
}

impl Comparison {
    /// Checks the committed records. `verify` returns a replica's piece that starts at an offset.
    pub(super) fn of(
        replicas: &[NodeId],
        mut verify: impl FnMut(NodeId, i64) -> Result<Response, String>,
    ) -> Self {
        let mut result = Self::default();
        let mut pieces = BTreeMap::new();
        let mut previous = BTreeMap::new();
        for &node in replicas {
            pieces.extend(result.accept(node, verify(node, 0)));
        }
        let watermarks = pieces.values().map(|it| it.high_watermark);
        result.end = watermarks.max().unwrap_or(0);
        while let Some((next, node)) = pieces
            .iter()
            .map(|(&node, it)| (it.next_offset, node))
            .min()
        {
            result.compare_below(next.min(result.end), &mut pieces, &mut previous);
            if next >= result.end {
                break;
            }
            let piece = verify(node, next).and_then(|piece| {
                let end = result.end;
                let is_short = || format!("its log ends at offset {next} instead of {end}");
                (piece.next_offset > next)
                    .then_some(piece)
                    .ok_or_else(is_short)
            });
            pieces.remove(&node);
            pieces.extend(result.accept(node, piece));
        }
        result
    }

    /// Records the damage in a piece, or the reason why there is no piece.
    fn accept(
        &mut self,
        node: NodeId,
        piece: Result<Response, String>,
    ) -> Option<(NodeId, Response)> {
        let mut piece = match piece {
            Ok(piece) => piece,
            Err(reason) => {
                self.unchecked.insert(node, reason);
                return None;
            }
        };
        let damaged = piece.intact_end_offset..piece.next_offset;
        if !damaged.is_empty() {
            let known = self.damage.entry(node).or_default();
            match known.last_mut() {
                Some((last, _)) if last.end == damaged.start => last.end = damaged.end,
                _ => known.push((damaged, piece.error_message.take().unwrap_or_default())),
            }
        }
        Some((node, piece))
    }

    /// Compares and removes the batches that start below `until`, which every piece reaches.
    /// `previous` has each replica's last compared batch.
    fn compare_below(
        &mut self,
        until: i64,
        pieces: &mut BTreeMap<NodeId, Response>,
        previous: &mut BTreeMap<NodeId, Batch>,
    ) {
        let mut by_offset = BTreeMap::<i64, BTreeMap<NodeId, Batch>>::new();
        for (&node, piece) in pieces.iter_mut() {
            let count = piece.batches.partition_point(|it| it.base_offset < until);
            for batch in piece.batches.drain(..count) {
                let copies = by_offset.entry(batch.base_offset).or_default();
                copies.insert(node, batch);
            }
        }
        // A follower also has the gaps that it has copied from another replica.
        let uncompacted = pieces
            .values()
            .map(|it| it.uncompacted_start_offset)
            .max()
            .unwrap_or(0);
        for (offset, found) in by_offset {
            let mut copies = Vec::new();
            let mut is_compacted = found.values().any(|it| it.crc == REWRITTEN);
            for (&node, piece) in pieces.iter() {
                match found.get(&node) {
                    // Retention and tiering delete at different times on each replica.
                    None if !(piece.first_offset..piece.intact_end_offset).contains(&offset) => {}
                    None if offset < uncompacted && !is_moved(node, &found, previous) => {
                        is_compacted = true;
                    }
                    copy => copies.push((node, copy.cloned())),
                }
            }
            previous.extend(found);
            self.batches += 1;
            self.compacted += u64::from(is_compacted);
            let is_committed = |(node, _): &ReplicaBatch| offset < pieces[node].high_watermark;
            let (copies, uncommitted): (Vec<_>, Vec<_>) =
                copies.into_iter().partition(is_committed);
            let differs = |one: &ReplicaBatch| !copies.iter().all(|other| agree(one, other));
            // A former leader truncates such records by itself.
            for (node, _) in uncommitted.into_iter().filter(differs) {
                let reason = || format!("it is behind, and has yet to replace offset {offset}");
                self.unchecked.entry(node).or_insert_with(reason);
            }
            if copies.iter().any(differs) {
                let first = Difference {
                    count: 0,
                    offset,
                    copies,
                };
                self.difference.get_or_insert(first).count += 1;
            }
        }
    }
}

/// Returns whether a replica lacks a batch because of a wrong base offset, which compaction never
/// changes: its previous batch overlaps this one, or is the same batch at another offset.
fn is_moved(
    node: NodeId,
    found: &BTreeMap<NodeId, Batch>,
    previous: &BTreeMap<NodeId, Batch>,
) -> bool {
    previous.get(&node).is_some_and(|last| {
        found.iter().any(|(other, batch)| {
            let is_same = last.crc == batch.crc && batch.crc != REWRITTEN;
            last.end_offset > batch.base_offset || (is_same && previous.get(other) != Some(last))
        })
    })
}

fn agree((_, one): &ReplicaBatch, (_, other): &ReplicaBatch) -> bool {
    let (Some(one), Some(other)) = (one, other) else {
        return one == other;
    };
    one.end_offset == other.end_offset
        && one.leader_epoch == other.leader_epoch
        && (one.crc == other.crc || one.crc == REWRITTEN || other.crc == REWRITTEN)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares logs with one character per offset. A letter is a batch, with a later epoch if it is
    /// a capital. `_` is deleted, `.` is a gap, `~` is rewritten, `!` is damaged and `?` is not
    /// committed. The pieces of each replica have another size.
    fn compare(logs: [&str; 3], uncompacted_start_offset: i64) -> Comparison {
        Comparison::of(&[0, 1, 2].map(NodeId), |node, offset| {
            let index = usize::try_from(node.0).unwrap();
            let log = || (0_i64..).zip(logs[index].bytes());
            let start = log().find(|it| it.1 != b'_').ok_or("it is down")?.0;
            let first_offset = offset.max(start);
            let mut piece = Response {
                high_watermark: log()
                    .take_while(|it| it.1 != b'?')
                    .count()
                    .try_into()
                    .unwrap(),
                uncompacted_start_offset,
                first_offset,
                intact_end_offset: first_offset,
                next_offset: first_offset,
                ..Default::default()
            };
            for (at, letter) in log().filter(|it| it.0 >= first_offset).take(index + 1) {
                piece.next_offset = at + 1;
                let crc = match letter {
                    b'!' => break,
                    b'.' => None,
                    b'~' => Some(REWRITTEN),
                    _ => Some(letter.to_ascii_lowercase().into()),
                };
                piece.intact_end_offset = at + 1;
                piece.batches.extend(crc.map(|crc| Batch {
                    base_offset: at,
                    end_offset: at + 1,
                    leader_epoch: letter.is_ascii_uppercase().into(),
                    crc,
                }));
            }
            Ok(piece)
        })
    }

    fn difference(logs: [&str; 3], uncompacted_start_offset: i64) -> Option<(i64, u64)> {
        let found = compare(logs, uncompacted_start_offset).difference;
        found.map(|it| (it.offset, it.count))
    }

    #[test]
    fn replicas_with_different_starts_and_the_same_gaps_agree() {
        let clean = Comparison {
            end: 7,
            batches: 6,
            ..Default::default()
        };
        assert_eq!(compare(["____e.g", "abcde.g", "_bcde.g"], 0), clean);
    }

    #[test]
    fn another_checksum_or_epoch_and_a_gap_are_found_at_every_offset_of_every_replica() {
        for (replica, at) in (0..3).flat_map(|replica| (0..7_u8).map(move |at| (replica, at))) {
            for wrong in ["b", "A", "."] {
                let mut logs = ["aaaaaaa"; 3];
                let mut changed = logs[replica].to_owned();
                changed.replace_range(usize::from(at)..=usize::from(at), wrong);
                logs[replica] = &changed;
                assert_eq!(difference(logs, 0), Some((at.into(), 1)), "{logs:?}");
            }
        }
    }

    #[test]
    fn compaction_excuses_only_the_copies_that_it_has_changed() {
        let compared = compare([".~cd", "abcd", "..cd"], 2);
        assert_eq!((compared.compacted, compared.difference), (2, None));
        assert_eq!(difference([".~cd", "abcd", "xycd"], 2), Some((0, 2)));
    }

    #[test]
    fn compaction_excuses_neither_a_later_gap_nor_a_moved_batch() {
        assert_eq!(difference([".b.d", "abcd", "abcd"], 2), Some((2, 1)));
        assert_eq!(difference(["a..d", "a..d", "..ad"], 4), Some((2, 1)));
        assert_eq!(difference(["a..d", "..ad", "..ad"], 4), Some((2, 1)));
        assert_eq!(difference(["aa.d", ".a.d", "a..d"], 0), Some((0, 2)));
        assert_eq!(difference(["aa.d", ".a.d", "...d"], 4), None);
    }

    #[test]
    fn a_replica_with_other_uncommitted_records_is_only_behind() {
        let compared = compare(["ab??", "abcd", "abcd"], 0);
        assert_eq!(compared.difference, None);
        assert!(compared.unchecked.into_keys().eq([NodeId(0)]));
    }

    #[test]
    fn damage_is_listed_and_the_rest_is_compared() {
        let logs = ["a!!d!f", "abcdef", "abcdex"];
        let damage = vec![(1..3, String::new()), (4..5, String::new())];
        assert_eq!(compare(logs, 0).damage, [(NodeId(0), damage)].into());
        assert_eq!(difference(logs, 0), Some((5, 1)));
    }

    #[test]
    fn a_replica_that_is_down_or_short_is_not_checked() {
        let compared = compare(["", "ab", "abcd"], 0);
        let reasons: Vec<_> = compared.unchecked.values().collect();
        assert_eq!(
            reasons,
            ["it is down", "its log ends at offset 2 instead of 4"]
        );
        assert_eq!((compared.batches, compared.difference), (4, None));
    }
}
