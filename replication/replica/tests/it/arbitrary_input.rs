//! Property tests with arbitrary values from the network, which must never break an invariant.

use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use replica::{
    Broker, BrokerEpoch, EpochEnd, Fetch, FetchTimeouts, Follower, Leader, LeaderMarks, LogMarks,
    Step,
};
use types::{LeaderEpoch, NodeId, Offset};

use crate::support::{Committed, at, calm, epoch, log, offset};

const TIME: Duration = Duration::from_secs(1);

/// Generates offsets near those of the log and near `i64::MAX`.
fn offsets() -> impl Strategy<Value = Offset> {
    prop_oneof![0..200_i64, i64::MAX - 2..=i64::MAX].prop_map(offset)
}

fn epochs() -> impl Strategy<Value = LeaderEpoch> {
    prop_oneof![0..8_i32, i32::MAX - 1..=i32::MAX].prop_map(epoch)
}

fn epoch_ends() -> impl Strategy<Value = EpochEnd> {
    (epochs(), offsets()).prop_map(|(epoch, end)| EpochEnd { epoch, end })
}

fn brokers() -> impl Strategy<Value = Broker> {
    (-1..4_i32, -1..4_i64).prop_map(|(node, epoch)| Broker {
        node: NodeId(node),
        epoch: BrokerEpoch(epoch),
    })
}

prop_compose! {
    fn fetches()(
        number in 0..5_u64,
        leader_epoch in prop_oneof![4 => Just(epoch(5)), 1 => epochs()],
        offset in offsets(),
        last_epoch in proptest::option::of(epochs()),
        last_checksum in proptest::option::of(0..2_u32),
        persisted_end in offsets(),
        log_start in offsets(),
        wants_records: bool,
    ) -> Fetch {
        Fetch {
            number, leader_epoch, offset, last_epoch, last_checksum, persisted_end, log_start,
            wants_records,
        }
    }
}

prop_compose! {
    fn leader_marks()(
        epoch_start in offsets(),
        high_watermark in offsets(),
        log_start in offsets(),
        tombstones_removed_to in offsets(),
    ) -> LeaderMarks {
        LeaderMarks { epoch_start, high_watermark, log_start, tombstones_removed_to }
    }
}

#[derive(Clone, Debug)]
enum Response {
    Matches,
    Diverges(EpochEnd, Offset),
    Conflicts,
    StartsLater,
    Failed,
}

fn responses() -> impl Strategy<Value = Response> {
    prop_oneof![
        Just(Response::Matches),
        (epoch_ends(), offsets()).prop_map(|(theirs, ours)| Response::Diverges(theirs, ours)),
        Just(Response::Conflicts),
        Just(Response::StartsLater),
        Just(Response::Failed),
    ]
}

/// Returns the state of a log after `step`.
fn execute(step: Step, log: LogMarks) -> LogMarks {
    let (start, end) = match step {
        Step::Append => (log.start, log.end.max(offset(150))),
        Step::Truncate { to, .. } => {
            assert!(log.start <= to && to < log.end, "{to} is not in {log:?}");
            (log.start, to)
        }
        Step::Restart { at, .. } => (at, at),
    };
    LogMarks {
        start,
        end,
        persisted_end: end,
        ..log
    }
}

proptest! {
    #[test]
    fn a_leader_tolerates_any_fetch(
        requests in vec((brokers(), fetches(), proptest::option::of(epoch_ends())), 1..40),
    ) {
        let committed = Committed::new(3, 3, 2);
        let partition = committed.partition();
        let (me, log) = (NodeId(0), log(100, 100));
        let mut leader = Leader::new(me, &partition, log, offset(50), crate::support::limits(TIME), at(0)).unwrap();
        let mut high_watermark = leader.high_watermark();
        for (ms, (from, fetch, known)) in (0..).zip(requests) {
            let relation = leader.fetched(from, &fetch, known, Some(0), at(ms * 100));
            let is_known = [1, 2].contains(&from.node.0) && i64::from(from.node.0) == from.epoch.0;
            prop_assert!(is_known || relation.is_err());
            leader.poll(&calm, at(ms * 100));
            leader.deadline(at(ms * 100));
            prop_assert!(leader.high_watermark() >= high_watermark);
            high_watermark = leader.high_watermark();
            prop_assert!(high_watermark <= offset(100));
        }
    }

    #[test]
    fn a_follower_tolerates_any_response(
        responses in vec((responses(), leader_marks(), proptest::option::of(fetches())), 1..40),
    ) {
        let committed = Committed::new(2, 2, 1);
        let mut log = log(100, 100);
        let timeouts = FetchTimeouts {
            response: TIME,
            initial_backoff: TIME,
        };
        let mut follower = Follower::new(&committed.partition(), log, offset(50), timeouts, at(0));
        let mut latest = follower.poll(at(0)).unwrap();
        for (ms, (response, leader, other)) in (0..).zip(responses) {
            let now = at(ms * 600);
            let fetch = other.unwrap_or(latest);
            let step = match response {
                Response::Matches => follower.matched(&fetch, &leader, now),
                Response::Diverges(theirs, ours) => {
                    let step = follower.diverged(&fetch, &leader, theirs, ours, now);
                    step.unwrap_or_default()
                }
                Response::Conflicts => follower.conflicted(&fetch, &leader).unwrap_or_default(),
                Response::StartsLater => follower.out_of_range(&fetch, &leader, now),
                Response::Failed => {
                    follower.fetch_failed(&fetch, now);
                    None
                }
            };
            if let Some(step) = step {
                log = execute(step, log);
                follower.step_completed(log, now);
            }
            let high_watermark = follower.high_watermark();
            prop_assert!(log.start <= high_watermark && high_watermark <= log.persisted_end);
            let inherited_state = follower.inherited_state();
            prop_assert!(inherited_state.log_start <= high_watermark);
            latest = follower.poll(now).unwrap_or(latest);
        }
    }
}
