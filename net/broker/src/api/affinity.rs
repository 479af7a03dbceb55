//! Moves a connection to the shard that serves its requests.
//!
//! A request that is served by another shard wakes two cores and moves its records between their
//! caches, which adds about 50% to the cost of a 64 KiB batch. So a connection moves once enough
//! consecutive requests have gone to the same other shard, provided that shard has spare capacity.
//! A group member moves on its first heartbeat or commit, because it keeps using the same
//! coordinator.

use server::{Request, Session};
use types::ShardId;

use super::context::RequestContext;
use crate::shard::Shard;

/// The number of consecutive requests for one other shard that triggers a connection's first move.
/// It doubles with each move.
const REMOTE_REQUESTS_MIN: u32 = 32;

const DOUBLINGS_MAX: u32 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A member of the group, recognized by the generation in its request.
    Member,
    /// Any other client.
    Other,
}

/// Records which shard serves a group request, and moves the connection there if that pays off.
///
/// Does nothing if the connection has other requests in flight. A member may wait minutes for a
/// rebalance, and anything that it sends meanwhile, such as LeaveGroup, must still be read.
pub(crate) fn record_group_request(
    context: &RequestContext<'_>,
    request: &Request,
    requester: Requester,
    owner: Option<ShardId>,
) {
    let RequestContext { shard, session, .. } = *context;
    let Some(owner) = owner else {
        return;
    };
    if !request.is_only_in_flight {
        return;
    }
    if let Some(owner) = target_shard(shard.id(), session, requester, std::iter::once(owner)) {
        let admitted = match requester {
            // The owner already does most of the work for a member, so the move adds little load.
            Requester::Member => shard.mesh.has_capacity(owner),
            Requester::Other => shard.mesh.try_admit(owner),
        };
        if admitted {
            session.move_to(owner);
        }
    }
}

/// Records which shards serve a request, and moves the connection if that pays off.
pub(crate) fn record_request(
    shard: &Shard,
    session: &Session,
    owners: impl Iterator<Item = ShardId>,
) {
    if let Some(owner) = target_shard(shard.id(), session, Requester::Other, owners)
        && shard.mesh.try_admit(owner)
    {
        session.move_to(owner);
    }
}

/// Returns the shard to move to, once it alone has served enough consecutive requests.
fn target_shard(
    own: ShardId,
    session: &Session,
    requester: Requester,
    mut owners: impl Iterator<Item = ShardId>,
) -> Option<ShardId> {
    let owner = owners.next()?;
    if owner == own || owners.next().is_some() {
        session.note_local_request();
        return None;
    }
    let threshold = if requester == Requester::Member && !session.has_affinity() {
        1
    } else {
        REMOTE_REQUESTS_MIN << session.moves().min(DOUBLINGS_MAX)
    };
    (session.note_remote_request(owner) >= threshold).then_some(owner)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use types::Monotonic;

    use super::*;

    const OWN: ShardId = ShardId(0);
    const OTHER: ShardId = ShardId(1);
    const THIRD: ShardId = ShardId(2);

    fn session() -> Session {
        let address = SocketAddr::from(([127, 0, 0, 1], 9092));
        Session::new(address, address, Monotonic::ZERO)
    }

    /// Records `times` requests for `owners`, and returns the target shard after the last one.
    fn send(session: &Session, times: u32, owners: &[ShardId]) -> Option<ShardId> {
        let send = |_| target_shard(OWN, session, Requester::Other, owners.iter().copied());
        (0..times).map(send).last().flatten()
    }

    /// Records one request from a group member.
    fn send_as_member(session: &Session, owner: ShardId) -> Option<ShardId> {
        target_shard(OWN, session, Requester::Member, std::iter::once(owner))
    }

    #[test]
    fn a_connection_moves_after_enough_requests_for_one_other_shard() {
        let session = session();
        assert_eq!(send(&session, REMOTE_REQUESTS_MIN - 1, &[OTHER]), None);
        assert_eq!(send(&session, 1, &[OTHER]), Some(OTHER));
        assert_eq!(send(&session, 1, &[OTHER]), Some(OTHER), "until it moves");
    }

    #[test]
    fn a_member_moves_on_its_first_request() {
        let session = session();
        assert_eq!(send(&session, 1, &[OTHER]), None);
        assert_eq!(send_as_member(&session, OTHER), Some(OTHER));
        assert_eq!(
            send_as_member(&session, OTHER),
            Some(OTHER),
            "until it moves"
        );
    }

    #[test]
    fn a_member_with_other_work_needs_the_normal_threshold() {
        let (mixed, moved) = (session(), session().moved());
        send(&mixed, 1, &[OWN]);
        for (session, threshold) in [
            (mixed, REMOTE_REQUESTS_MIN),
            (moved, REMOTE_REQUESTS_MIN * 2),
        ] {
            let before = (1..threshold).find_map(|_| send_as_member(&session, OTHER));
            assert_eq!(before, None);
            assert_eq!(send_as_member(&session, OTHER), Some(OTHER));
        }
    }

    #[test]
    fn any_other_request_resets_the_count() {
        for between in [&[OWN][..], &[THIRD], &[OTHER, OWN], &[OTHER, THIRD]] {
            let session = session();
            send(&session, REMOTE_REQUESTS_MIN - 1, &[OTHER]);
            assert_eq!(send(&session, 1, between), None);
            assert_eq!(
                send(&session, REMOTE_REQUESTS_MIN - 1, &[OTHER]),
                None,
                "{between:?}"
            );
            assert_eq!(send(&session, 1, &[OTHER]), Some(OTHER));
        }
        let session = session();
        send(&session, REMOTE_REQUESTS_MIN - 1, &[OTHER]);
        assert_eq!(send(&session, 1, &[]), None, "a request without an owner");
        assert_eq!(send(&session, 1, &[OTHER]), Some(OTHER));
    }
}
