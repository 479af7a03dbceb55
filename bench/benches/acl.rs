//! One authorization decision among 10,000 ACLs, for several ways in which they can be spread.
//!
//! Each iteration asks about another resource or user, so that the branches are not all predicted.
//! A decision should take at most 1 µs.

use std::hint::black_box;
use std::sync::Arc;

use controller::acl::{
    Acl, Acls, Host, Operation, PatternType, Permission, ResourceType, Ruling, Subject,
};
use criterion::{Criterion, criterion_group, criterion_main};

const RULES: usize = 10_000;

/// The name of a case, its number of distinct patterns, and the share of prefixes among them.
const SHAPES: [(&str, usize, usize); 4] = [
    ("literals", RULES, 0),
    ("prefixes", RULES, 100),
    ("mixed", RULES / 10, 50),
    ("one_topic", 1, 0),
];

fn decide(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("acl/decide");
    for (shape, patterns, percent_prefixed) in SHAPES {
        let mut acls = Acls::default();
        let mut requests = Vec::with_capacity(RULES);
        for step in 0..RULES {
            let number = step * 7_919 % RULES;
            let (user, pattern) = (format!("service-{number}"), number % patterns);
            let topic = format!("team-{pattern}.orders.v1");
            let (pattern_type, name) = if pattern % 100 < percent_prefixed {
                (PatternType::Prefixed, format!("team-{pattern}."))
            } else {
                (PatternType::Literal, topic.clone())
            };
            acls.insert(Arc::new(Acl {
                resource_type: ResourceType::Topic,
                pattern_type,
                name,
                principal: format!("User:{user}"),
                host: Host::new("*"),
                operation: Operation::Read,
                permission: Permission::Allow,
            }));
            requests.push((user, topic));
        }
        assert_eq!(acls.len(), RULES);
        let mut requests = requests.iter().cycle();
        group.bench_function(shape, |bencher| {
            bencher.iter(|| {
                let (user, topic) = black_box(requests.next().expect("the cycle has no end"));
                let subject = Subject {
                    user,
                    address: [10, 0, 0, 1].into(),
                };
                let ruling = acls.decide(subject, Operation::Read, (ResourceType::Topic, topic));
                assert!(matches!(ruling, Ruling::Allowed(_)));
            });
        });
    }
    group.finish();
}

criterion_group!(benches, decide);
criterion_main!(benches);
