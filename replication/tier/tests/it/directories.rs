//! Directories and their pages.

use types::{ByteCount, Offset, TimestampMs};

use crate::support::{PAGE_LENGTH, Partition, ends, offset};

fn head_entries(partition: &Partition) -> Vec<i64> {
    let head = partition.tier.head.unwrap().key;
    ends(partition.directory(head).entries_from(Offset::ZERO))
}

#[test]
fn every_offset_and_time_is_found_through_at_most_two_directories() {
    let partition = Partition::with_objects(8);
    assert_eq!(head_entries(&partition), [-30, -60, 70, 80]);
    let root = partition.tier.root().unwrap();
    assert_eq!(root.size, ByteCount(800));
    assert_eq!(root.max_timestamp, TimestampMs(80));
    for wanted in 0..80 {
        for (from, time) in [(wanted, -1), (0, wanted + 1)] {
            let find = |key| {
                partition
                    .directory(key)
                    .find(offset(from), TimestampMs(time))
            };
            let mut entry = find(root.key).unwrap();
            if entry.is_page {
                entry = find(entry.key).unwrap();
            }
            assert_eq!(ends(&[entry]), [wanted / 10 * 10 + 10]);
        }
    }
}

#[test]
fn empty_and_expired_objects_are_left_out() {
    let mut partition = Partition::with_objects(6);
    partition.append(0);
    assert_eq!(head_entries(&partition), [-30, 40, 50, 60]);
    partition.delete_below(35);
    partition.append(10);
    assert_eq!(head_entries(&partition), [-60, 70]);
    let entries = partition.tier.entries(&partition.directories());
    assert_eq!(ends(&entries), [40, 50, 60, 70]);
    partition.delete_below(75);
    assert_eq!(partition.tier.root(), None);
    assert_eq!(partition.append(10).previous, 0);
    assert_eq!(head_entries(&partition), [85]);
}

#[test]
fn a_lost_directory_is_rebuilt_from_the_predecessor_and_never_from_a_rival() {
    let mut partition = Partition::with_objects(3);
    // A rival of an empty parent, which has been swept.
    let rival = partition.upload(5).key;
    let parent = partition.append(0);
    let lost = partition.append(10);
    partition.objects.remove(&parent);
    let listed = partition.objects.keys().filter(|&&it| lost.follows(it));
    assert_eq!(listed.copied().collect::<Vec<_>>(), [partition.key(30)]);

    let (tier, root) = (partition.tier, partition.tier.root().unwrap());
    let rebuild = |from| tier.rebuild_directory(root, from, PAGE_LENGTH);
    let rebuilt = rebuild(Some(partition.directory(partition.key(30)))).unwrap();
    assert_eq!(ends(rebuilt.entries_from(Offset::ZERO)), [-30, 40]);
    assert_eq!(rebuild(Some(partition.directory(rival))), None);
    assert_eq!(rebuild(None), None);
}

#[test]
fn the_directory_of_an_empty_or_first_object_can_be_rebuilt() {
    let mut partition = Partition::with_objects(1);
    let first = partition.tier.root().unwrap();
    let rebuilt = partition.tier.rebuild_directory(first, None, PAGE_LENGTH);
    assert_eq!(ends(rebuilt.unwrap().entries_from(Offset::ZERO)), [10]);
    let empty = partition.append(0);
    let (root, previous) = (partition.tier.root(), partition.directory(first.key));
    let rebuilt = (partition.tier).rebuild_directory(root.unwrap(), Some(previous), PAGE_LENGTH);
    assert_eq!(rebuilt.as_ref(), Some(partition.directory(empty)));
}
