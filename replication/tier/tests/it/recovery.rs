//! Claims, and the adoption of objects after a recovery.

use tier::{Adoption, Claim, LocalLog, Refusal, Tier, TierId, Verdict};

use crate::support::{Partition, ends, epoch, offset};

fn listed(tier: Tier, partition: &Partition, leader_epoch: i32) -> Adoption {
    let mut adoption = Adoption::new(tier, epoch(leader_epoch));
    for &key in partition.objects.keys() {
        adoption.add(key);
    }
    adoption
}

#[test]
pub(crate) fn a_cluster_stops_when_its_claim_is_gone() {
    let claim = Claim {
        number: 20,
        is_committed: true,
    };
    assert!(claim.is_among(&[10, 20]) && claim.is_among(&[20, 30]));
    assert_eq!(claim.next(&[10, 20, 21], 25, || true), Some(25));
    assert!(!claim.is_among(&[30, 40]) && !claim.is_among(&[]));
    assert_eq!(claim.next(&[30, 40], 99, || false), None);
    assert_eq!(claim.next(&[], 25, || true), None);
    // Without objects, nothing ties a cluster to its old store.
    assert_eq!(claim.next(&[], 25, || false), Some(20));
    assert!(claim.precedes(20) && claim.precedes(25) && !claim.precedes(19));
}

#[test]
fn a_backup_from_before_the_first_claim_never_outgrows_the_original() {
    let claim = Claim::default();
    assert!(!claim.is_among(&[0]));
    assert_eq!(claim.next(&[0], 5, || false), Some(0));
    assert_eq!(claim.next(&[30, 40], 1_000, || false), None);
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
fn a_known_head_is_preferred_to_its_rivals_and_must_be_listed() {
    let mut partition = Partition::with_objects(1);
    partition.upload(50);
    let head = partition.append(10);
    let backup = partition.tier.recovered();
    assert_eq!(listed(backup, &partition, 9).parent(), Some(head));
    partition.objects.remove(&head);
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
