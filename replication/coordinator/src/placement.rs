//! Which partition of `__consumer_offsets` a group's records lie in, and so which coordinator is its.

use types::PartitionIndex;

use crate::text::GroupId;

impl GroupId {
    /// Returns the partition of `__consumer_offsets` that stores this group, which also determines
    /// its coordinator.
    ///
    /// As in Kafka's `GroupCoordinatorService.partitionFor`, this is the absolute value of Java's
    /// string hash, modulo the partition count. Panics if the count is not positive.
    pub fn partition(&self, partition_count: i32) -> PartitionIndex {
        assert!(partition_count > 0, "a topic has partitions");
        let units = self.as_str().encode_utf16();
        let hash = units.fold(0_i32, |hash, unit| {
            hash.wrapping_mul(31).wrapping_add(i32::from(unit))
        });
        // `i32::MIN` has no absolute value, and Kafka maps it to 0.
        let index = hash.checked_abs().unwrap_or(0) % partition_count;
        PartitionIndex::new(index).expect("it is not negative")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_lie_where_kafka_puts_them() {
        for (group, index) in [
            ("", 0),
            ("billing", 9),
            ("console-consumer-12345", 6),
            ("größe-日本-😀", 29),
            // This name hashes to `i32::MIN`.
            ("polygenelubricants", 0),
        ] {
            let group: GroupId = group.parse().expect("short");
            assert_eq!(group.partition(50).get(), index, "{group}");
        }
    }
}
