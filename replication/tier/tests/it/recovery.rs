//! Claims, and the adoption of objects after a recovery.

use tier::{Admission, Adoption, Claim, ClaimName, LocalLog, Refusal, Tier, TierId, Verdict};
use types::OffsetRange;

use crate::support::{PAGE_LENGTH, Partition, ends, epoch, offset};

fn listed(tier: Tier, partition: &Partition, leader_epoch: i32) -> Adoption {
    let mut adoption = Adoption::new(tier, epoch(leader_epoch));
    for &key in partition.objects.keys() {
        adoption.add(key);
    }
    adoption
}

const CLAIM: Claim = Claim {
    name: name(20),
    is_committed: true,
};

const fn name(number: u64) -> ClaimName {
    ClaimName { number, nonce: 1 }
}

#[test]
pub(crate) fn a_cluster_stops_when_its_claim_is_gone() {
    assert!(CLAIM.is_among(&[10, 20].map(name)) && CLAIM.is_among(&[20, 30].map(name)));
    assert_eq!(CLAIM.next(&[10, 20, 21].map(name), 25, || false), Some(25));
    assert!(!CLAIM.is_among(&[30, 40].map(name)) && !CLAIM.is_among(&[]));
    assert_eq!(CLAIM.next(&[30, 40].map(name), 99, || true), None);
    assert_eq!(CLAIM.next(&[], 25, || false), None);
    assert!(CLAIM.precedes(20) && CLAIM.precedes(25) && !CLAIM.precedes(19));
}

#[test]
pub(crate) fn a_committed_claim_is_in_one_store() {
    let (number, nonce) = (20, 2);
    let rival = ClaimName { number, nonce };
    assert!(!CLAIM.is_among(&[rival]));
    for (nodes, has_objects, want) in [(1, false, Some(20)), (1, true, None), (2, false, None)] {
        let may_move = || Claim::may_move(nodes, || has_objects);
        assert_eq!(CLAIM.next(&[], 25, may_move), want);
        assert_eq!(CLAIM.next(&[rival], 25, may_move), want);
    }
}

#[test]
fn a_backup_from_before_the_first_claim_never_outgrows_the_original() {
    let claim = Claim::default();
    assert!(!claim.is_among(&[claim.name]));
    assert_eq!(claim.next(&[name(0)], 5, || true), Some(0));
    assert_eq!(claim.next(&[30, 40].map(name), 1_000, || true), None);
}

#[test]
pub(crate) fn a_log_from_before_a_recovery_is_compared_in_any_role() {
    let mut partition = Partition::with_objects(2);
    let admission = |tier: Tier, (start, end), reached, crc| {
        let (start, end) = (offset(start), offset(end));
        let local = OffsetRange { start, end };
        let is_suspect = tier.is_suspect(local, epoch(reached), Some(epoch(9)));
        let log = LocalLog {
            start,
            end,
            epoch: Some(epoch(2)),
            crc: is_suspect.then_some(crc),
            may_differ: is_suspect,
        };
        [true, false].map(|leads| tier.admission(&log, leads, is_suspect))
    };
    let (tier, keep, restart) = (partition.tier, Admission::Keep, Admission::Restart);
    assert_eq!(admission(tier, (0, 30), 2, 99), [keep; 2]);
    assert_eq!(admission(tier, (0, 30), 2, 98), [restart; 2]);
    assert_eq!(admission(tier, (0, 30), 2, 0), [Admission::Copy; 2]);
    assert_eq!(admission(tier, (0, 15), 2, 99), [restart; 2]);
    assert_eq!(admission(tier, (0, 15), 9, 99), [restart, keep]);
    assert_eq!(admission(tier, (0, 0), 0, 99), [restart, keep]);
    // The lost history has deleted offsets that a restored cluster may have used again.
    partition.delete_below(20);
    let tier = partition.tier;
    assert_eq!(admission(tier, (0, 30), 2, 98), [Admission::Copy; 2]);
    assert_eq!(admission(tier, (20, 30), 2, 98), [keep; 2]);
}

#[test]
pub(crate) fn an_unverified_tier_deletes_and_uploads_nothing() {
    let mut partition = Partition::with_objects(3);
    partition.delete_below(15);
    let (late, tier) = (partition.upload(10).commit, partition.tier.recovered());
    let log = LocalLog {
        start: offset(0),
        end: offset(40),
        epoch: Some(partition.epoch),
        crc: None,
        may_differ: false,
    };
    assert_eq!(tier.evictable_below(&log, offset(40)), offset(0));
    assert_eq!(tier.judge(partition.key(10), &[]), Verdict::Keep);
    assert_eq!(tier.start_commit(offset(20), offset(0), epoch(2)), None);
    assert_eq!(tier.after(&late, Some(epoch(2))), Err(Refusal::Outdated));
    assert!(!tier.may_upload(offset(0)));
}

#[test]
fn the_greatest_key_is_adopted_and_the_new_head_passes_every_sequence() {
    let mut partition = Partition::with_objects(1);
    let (backup, mut undone) = (partition.tier.recovered(), partition.clone());
    for _ in 0..4 {
        undone.append(20);
    }
    partition.epoch = epoch(3);
    partition.delete_below(12);
    let greatest = partition.append(10);
    partition.objects.extend(undone.objects);

    assert_eq!(listed(backup, &partition, 2).parent(), None);
    partition.epoch = epoch(9);
    let adoption = listed(backup, &partition, 9);
    assert_eq!(adoption.parent(), Some(greatest));
    assert_eq!(adoption.without_objects(offset(0)), None);
    let parent = &partition.objects[&greatest];
    let (start, attempt) = (parent.commit.start, partition.attempt());
    let object = adoption.object(&parent.directory, start, parent.last_batch, attempt);
    let tier = backup.after(&object.commit, Some(epoch(9))).unwrap();
    assert_eq!((tier.start, object.key.sequence), (Some(offset(12)), 6));
    assert_eq!(ends(&tier.entries(&[&object.directory])), [22]);
    assert_eq!(tier.head.unwrap().last_batch, parent.last_batch);
    assert!(tier.is_verified);
}

#[test]
fn a_known_head_is_preferred_to_its_rivals_and_needs_itself_or_its_predecessor() {
    let mut partition = Partition::with_objects(1);
    partition.upload(50);
    let head = partition.append(10);
    let backup = partition.tier.recovered();
    assert_eq!(listed(backup, &partition, 9).parent(), Some(head));
    partition.objects.remove(&head);
    let adoption = listed(backup, &partition, 9);
    assert_eq!(adoption.parent(), Some(head));
    let previous = partition.key(10);
    let known = Some(partition.directory(previous));
    let rebuilt = backup.rebuild_directory(backup.root().unwrap(), known, PAGE_LENGTH);
    let object = adoption.object(&rebuilt.unwrap(), offset(0), None, partition.attempt());
    assert_eq!(ends(object.directory.entries_from(offset(0))), [10, 20]);

    partition.objects.remove(&previous);
    let adoption = listed(backup, &partition, 9);
    assert_eq!(adoption.parent(), None);
    assert_eq!(adoption.without_objects(offset(0)), None);
}

#[test]
fn a_tier_that_never_had_an_object_is_verified_without_one() {
    let backup = Tier::new(TierId(7)).recovered();
    let adoption = listed(backup, &Partition::with_objects(0), 9);
    let commit = adoption.without_objects(offset(5)).unwrap();
    let tier = backup.after(&commit, Some(epoch(9))).unwrap();
    assert!(tier.may_upload(offset(5)));
    let with_head = Partition::with_objects(1).tier.recovered();
    let refused = with_head.after(&commit, Some(epoch(9)));
    assert_eq!(refused, Err(Refusal::Invalid));
}
