//! The responses that wait for a confirmation of the leadership.

use std::time::Duration;

use coordinator::{GroupError, Lease, RequestId, Response};
use types::Monotonic;

fn at(ms: u64) -> Monotonic {
    Monotonic::from_start(Duration::from_millis(ms))
}

const ALIVE: Response = Response::Heartbeat(Ok(()));

#[test]
fn one_check_serves_the_responses_of_its_term() {
    let mut lease = Lease::default();
    assert_eq!(lease.admit(at(0), RequestId(1), ALIVE), None);
    assert_eq!(lease.admit(at(101), RequestId(2), ALIVE), None);
    assert_eq!(lease.confirm(at(0)), [(RequestId(1), ALIVE)]);
    assert_eq!(lease.confirm(at(200)), [(RequestId(2), ALIVE)]);
    assert_eq!(lease.admit(at(300), RequestId(3), ALIVE), Some(ALIVE));
    assert!(!lease.is_awaited());
}

#[test]
fn an_unconfirmed_response_fails_even_if_it_is_an_error() {
    let mut lease = Lease::default();
    let unknown = Response::ConsumerHeartbeat(Err(GroupError::GroupNotFound));
    assert_eq!(lease.admit(at(0), RequestId(1), unknown), None);
    assert_eq!(lease.doubt(at(2_999)), []);
    let refused = Response::ConsumerHeartbeat(Err(GroupError::NotCoordinator));
    assert_eq!(lease.doubt(at(3_000)), [(RequestId(1), refused)]);
    let committed = Response::OffsetCommit(Ok(Vec::new()));
    assert!(lease.admit(at(3_000), RequestId(2), committed).is_some());
}
