//! The encoding of snapshots, including corrupt input.

use share::Snapshot;
use types::LeaderEpoch;

use crate::support::{offset, range};

const GOLDEN: &[u8] = include_bytes!("../golden/two_runs.snapshot");

#[test]
fn the_golden_snapshot_is_read_and_written_unchanged() {
    let (snapshot, far) = (Snapshot::from_bytes(GOLDEN).unwrap(), 1 << 32);
    assert_eq!(snapshot.epoch(), LeaderEpoch::new(3));
    assert_eq!(
        (snapshot.start(), snapshot.end()),
        (offset(300), offset(far + 1_000))
    );
    let runs = [(range(300, 302), 4), (range(far + 307, far + 507), 0)];
    assert_eq!((snapshot.runs(), snapshot.unfinished()), (runs.into(), 202));
    assert_eq!(snapshot.as_bytes(), GOLDEN);
}

/// The record around a snapshot has its length.
#[test]
fn a_truncation_is_refused_unless_it_is_between_runs() {
    let is_read = |it: &usize| Snapshot::from_bytes(&GOLDEN[..*it]).is_ok();
    assert_eq!(
        (0..GOLDEN.len()).filter(is_read).collect::<Vec<_>>(),
        [12, 17]
    );
}

#[test]
fn every_bit_flip_gives_an_error_or_a_snapshot() {
    for bit in 0..GOLDEN.len() * 8 {
        let mut flipped = GOLDEN.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        if let Ok(snapshot) = Snapshot::from_bytes(&flipped) {
            assert!(snapshot.runs().iter().all(|it| it.0.end <= snapshot.end()));
            assert_eq!(Snapshot::from_bytes(snapshot.as_bytes()), Ok(snapshot));
        }
    }
}

#[test]
fn too_many_unfinished_records_are_refused() {
    let with_count = |low| Snapshot::from_bytes(&[&GOLDEN[..12], &[0, 0, low, 0x4e, 0]].concat());
    assert_eq!(with_count(0x90).unwrap().unfinished(), 10_000);
    assert!(with_count(0x91).is_err());
}
