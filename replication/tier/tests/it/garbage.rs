//! Retention, sweeps, and the fate of whole tiers.

use tier::{Fate, Retention, TierId, TierName, Verdict};
use types::{ByteCount, OffsetRange, TimestampMs, TopicId};

use crate::support::{Partition, epoch, offset};

fn retention(size_max: Option<u64>, oldest: Option<i64>, untiered: u64) -> Retention {
    let (start, end) = (offset(0), offset(0));
    Retention {
        recent_from: None,
        oldest: oldest.map(TimestampMs),
        size_max: size_max.map(ByteCount),
        untiered: ByteCount(untiered),
        expired: OffsetRange { start, end },
        tiered_end: offset(0),
    }
}

#[test]
fn retention_is_exact_with_directories_and_keeps_more_without_them() {
    let mut partition = Partition::with_objects(8);
    partition.delete_below(15);
    let all = partition.directories();
    let head = [partition.directory(partition.key(80))];
    for (retention, want) in [
        (retention(None, None, 900), [15, 15, 15]),
        (retention(Some(651), None, 50), [15, 15, 15]),
        (retention(Some(650), None, 50), [20, 15, 15]),
        (retention(Some(251), None, 50), [30, 30, 15]),
        (retention(Some(150), None, 50), [70, 70, 15]),
        (retention(Some(50), None, 50), [80, 80, 80]),
        (retention(None, Some(20), 0), [15, 15, 15]),
        (retention(None, Some(21), 0), [20, 15, 15]),
        (retention(Some(650), Some(71), 50), [70, 70, 15]),
        (retention(None, Some(81), 0), [80, 80, 80]),
    ] {
        let loaded = [&all[..], &head[..], &[][..]];
        let got = loaded.map(|it| partition.tier.retained_from(&retention, it).get());
        assert_eq!(got, want, "{retention:?}");
    }
}

#[test]
fn local_records_expire_only_after_all_objects_and_a_gap_only_with_them() {
    let partition = Partition::with_objects(2);
    let retained = |oldest, start, end| {
        let mut retention = retention(None, Some(oldest), 100);
        (retention.expired.start, retention.expired.end) = (offset(start), offset(end));
        let loaded = partition.directories();
        partition.tier.retained_from(&retention, &loaded).get()
    };
    assert_eq!(retained(15, 20, 25), 10);
    assert_eq!(retained(26, 20, 25), 25);
    assert_eq!(retained(26, 25, 25), 20);
}

#[test]
pub(crate) fn records_that_are_tiered_and_deleted_locally_meanwhile_have_not_expired() {
    let tier = Partition::with_objects(0).tier;
    let mut retention = retention(None, Some(1), 100);
    retention.expired.end = offset(10);
    assert_eq!(tier.retained_from(&retention, &[]), offset(10));
    retention.tiered_end = offset(10);
    assert_eq!(tier.retained_from(&retention, &[]), offset(0));
}

#[test]
fn a_sweep_deletes_expired_objects_and_orphans_in_every_page() {
    let mut partition = Partition::with_objects(0);
    let (mut orphans, mut live) = (Vec::new(), Vec::new());
    for _ in 0..8 {
        orphans.extend([5, 10, 200].map(|records| partition.upload(records).key));
        live.push(partition.append(10));
    }
    orphans.push(partition.append(0));
    live.push(partition.append(10));
    partition.delete_below(15);
    orphans.push(live.remove(0));
    let (tier, all) = (partition.tier, partition.directories());
    let verdicts = |keys: &[_], want| keys.iter().all(|&it| tier.judge(it, &all) == want);
    assert!(verdicts(&orphans, Verdict::Delete) && verdicts(&live, Verdict::Keep));

    let root = tier.root().unwrap();
    assert_eq!(tier.judge(live[0], &[]), Verdict::Needs(root));
    let head = partition.directory(root.key);
    let page = head.entries_from(offset(0))[0];
    assert_eq!(tier.judge(live[0], &[head]), Verdict::Needs(page));
}

#[test]
pub(crate) fn an_object_that_may_be_committed_or_adopted_is_overtaken_first() {
    let mut partition = Partition::with_objects(1);
    let rival = partition.upload(20).key;
    assert_eq!(partition.tier.judge(rival, &[]), Verdict::Overtake);
    partition.append(10);
    assert_eq!(partition.tier.judge(rival, &[]), Verdict::Overtake);
    partition.append(0);
    let verdict = partition.tier.judge(rival, &partition.directories());
    assert_eq!(verdict, Verdict::Delete);
}

#[test]
fn an_expired_head_is_replaced_by_an_empty_one_that_stays() {
    let mut partition = Partition::with_objects(1);
    let old = partition.key(10);
    partition.delete_below(10);
    assert_eq!(partition.tier.judge(old, &[]), Verdict::Overtake);
    let new = partition.append(0);
    let verdicts = [old, new].map(|key| partition.tier.judge(key, &[]));
    assert_eq!(verdicts, [Verdict::Delete, Verdict::Keep]);
}

#[test]
pub(crate) fn objects_of_lost_commits_are_kept_until_their_offsets_are_deleted() {
    let mut restored = Partition::with_objects(1);
    let mut original = restored.clone();
    original.append(10);
    let mut lost = original.append(10);
    assert_eq!(restored.tier.judge(lost, &[]), Verdict::Unknown);
    // A deposed leader's adoption is no sign of a lost commit.
    lost.epoch = epoch(1);
    assert_eq!(restored.tier.judge(lost, &[]), Verdict::Overtake);
    lost.epoch = original.epoch;
    restored.delete_below(30);
    assert_eq!(restored.tier.judge(lost, &[]), Verdict::Overtake);
}

#[test]
pub(crate) fn a_tier_is_retired_only_if_it_was_removed() {
    let (id, topic) = (TierId(3), TopicId([1; 16]));
    let name = TierName { id, topic };
    assert_eq!(name.fate(Some(id), || false), Fate::InUse);
    assert_eq!(name.fate(Some(TierId(4)), || true), Fate::Retired);
    assert_eq!(name.fate(None, || true), Fate::Retired);
    assert_eq!(name.fate(None, || false), Fate::Unknown);
}
