//! Properties of the assignors, checked on random groups.

use std::collections::BTreeSet;

use coordinator::record::Partitions;
use coordinator::{Assignor, Candidate, TopicShape};
use rng::Rng;
use types::TopicId;

fn topic(number: u8, partition_count: usize) -> TopicShape {
    let id = TopicId([number; 16]);
    TopicShape {
        id,
        partition_count,
    }
}

fn assign(
    assignor: Assignor,
    topics: &[BTreeSet<TopicShape>],
    previous: &[Partitions],
) -> Vec<Partitions> {
    let candidates = topics.iter().enumerate().map(|(index, topics)| Candidate {
        topics,
        previous: previous.get(index),
    });
    let assigned = assignor.assign(&candidates.collect::<Vec<_>>());
    let subscribed: BTreeSet<_> = topics.iter().flatten().collect();
    let count: usize = subscribed.iter().map(|it| it.partition_count).sum();
    assert_eq!(assigned.iter().flatten().count(), count);
    assert_eq!(
        assigned.iter().flatten().collect::<BTreeSet<_>>().len(),
        count
    );
    for (partitions, topics) in assigned.iter().zip(topics) {
        for it in partitions {
            let has = |topic: &TopicShape| {
                topic.id == it.topic && it.partition.index() < topic.partition_count
            };
            assert!(topics.iter().any(has));
        }
    }
    assigned
}

#[test]
fn uniform_balances_equal_subscriptions_with_the_fewest_moves() {
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let topics = BTreeSet::from([topic(1, 1 + rng.below(20)), topic(2, 1 + rng.below(20))]);
        let total: usize = topics.iter().map(|it| it.partition_count).sum();
        let mut previous = Vec::new();
        for _ in 0..5 {
            let count = 1 + rng.below(9);
            let assigned = assign(Assignor::Uniform, &vec![topics.clone(); count], &previous);
            let (share, extra) = (total / count, total % count);
            assert!(
                assigned
                    .iter()
                    .all(|it| (share..=share + 1).contains(&it.len()))
            );
            let sizes = || previous.iter().take(count).map(Partitions::len);
            let keepable = sizes().map(|it| it.min(share)).sum::<usize>()
                + sizes().filter(|it| *it > share).count().min(extra);
            let kept = assigned
                .iter()
                .zip(&previous)
                .map(|(new, old)| new.intersection(old).count());
            assert_eq!(kept.sum::<usize>(), keepable, "seed {seed}");
            previous = assigned;
        }
    }
}

#[test]
fn uniform_leaves_no_partition_that_a_less_loaded_subscriber_could_take() {
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let all: Vec<_> = (1..5)
            .map(|number| topic(number, 1 + rng.below(12)))
            .collect();
        let mut previous = Vec::new();
        for _ in 0..3 {
            let mut subscribe = |_| all.iter().copied().filter(|_| rng.percent(50)).collect();
            let topics: Vec<BTreeSet<_>> = (0..6).map(&mut subscribe).collect();
            assign(Assignor::Range, &topics, &previous);
            previous = assign(Assignor::Uniform, &topics, &previous);
            for giver in &previous {
                for (taker, topics) in previous.iter().zip(&topics) {
                    let can_take = giver
                        .iter()
                        .any(|it| topics.iter().any(|topic| topic.id == it.topic));
                    assert!(!can_take || giver.len() < taker.len() + 2, "seed {seed}");
                }
            }
        }
    }
}

#[test]
fn uniform_spreads_each_topic_however_the_group_grows() {
    let topics = BTreeSet::from([topic(1, 12), topic(2, 12), topic(3, 12)]);
    for sizes in [&[1, 2, 3][..], &[1, 4], &[1, 2, 3, 4, 5, 6]] {
        let mut assigned = Vec::new();
        for &count in sizes {
            assigned = assign(Assignor::Uniform, &vec![topics.clone(); count], &assigned);
        }
        for partitions in &assigned {
            for topic in &topics {
                let count = partitions.iter().filter(|it| it.topic == topic.id).count();
                assert!(count.abs_diff(12 / assigned.len()) <= 1, "{sizes:?}");
            }
        }
    }
}

#[test]
fn range_gives_a_member_the_same_indexes_of_topics_of_equal_size() {
    let topics = BTreeSet::from([topic(1, 5), topic(2, 5)]);
    let assigned = assign(Assignor::Range, &vec![topics; 3], &[]);
    let indexes = |it: &Partitions| it.iter().map(|it| it.partition.get()).collect();
    let indexes: Vec<Vec<i32>> = assigned.iter().map(indexes).collect();
    assert_eq!(indexes, [vec![0, 1, 0, 1], vec![2, 3, 2, 3], vec![4, 4]]);
}

fn share_out(topics: &[&BTreeSet<TopicShape>], previous: &[Partitions]) -> Vec<Partitions> {
    let candidates = topics.iter().enumerate().map(|(index, topics)| Candidate {
        topics,
        previous: previous.get(index),
    });
    Assignor::Simple.assign(&candidates.collect::<Vec<_>>())
}

#[test]
fn simple_gives_each_partition_the_same_number_of_members_and_keeps_pairs() {
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let topics = BTreeSet::from([topic(1, 1 + rng.below(6)), topic(2, 1 + rng.below(6))]);
        let total: usize = topics.iter().map(|it| it.partition_count).sum();
        let (mut previous, mut count) = (Vec::<Partitions>::new(), 1 + rng.below(30));
        for _ in 0..8 {
            let assigned = share_out(&vec![&topics; count], &previous);
            let sharers = count.div_ceil(total);
            let all: BTreeSet<_> = assigned.iter().flatten().collect();
            let holders = |it| assigned.iter().filter(|held| held.contains(it)).count();
            assert!(all.len() == total && all.iter().all(|it| holders(it) == sharers));
            let least = sharers * total / count;
            assert!(
                assigned
                    .iter()
                    .all(|it| (least..=least + 1).contains(&it.len()))
            );
            assert_eq!(share_out(&vec![&topics; count], &assigned), assigned);
            if count == previous.len() + 1 {
                // One new member takes its own share from the others, and at most one pair more.
                let pairs = previous.iter().zip(&assigned);
                let lost: usize = pairs.map(|(old, new)| old.difference(new).count()).sum();
                assert!(lost <= least + 1, "seed {seed}");
            }
            previous = assigned;
            count = rng.choose(&[count + 1, count + 1, count.div_ceil(2)]);
        }
    }
}

#[test]
fn simple_leaves_no_subscriber_and_no_partition_out() {
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let all = [1, 2, 3, 4].map(|it| topic(it, 1 + rng.below(5)));
        let mut previous = Vec::new();
        for _ in 0..4 {
            let lists = (0..=rng.below(12)).map(|it| rng.draw(&all, 1 + it % 3));
            let lists: Vec<BTreeSet<_>> = lists.map(BTreeSet::from_iter).collect();
            previous = share_out(&lists.iter().collect::<Vec<_>>(), &previous);
            let subscribed: BTreeSet<_> = lists.iter().flatten().collect();
            let assigned: BTreeSet<_> = previous.iter().flatten().collect();
            let count: usize = subscribed.iter().map(|it| it.partition_count).sum();
            assert_eq!(assigned.len(), count);
            for (held, list) in previous.iter().zip(&lists) {
                let is_subscribed = |id| list.iter().any(|it| it.id == id);
                assert!(!held.is_empty() && held.iter().all(|it| is_subscribed(it.topic)));
            }
        }
    }
}
