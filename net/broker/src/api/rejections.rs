//! Counts and logs the partitions of a request that were refused for a reason that a retry does not
//! fix. Handlers come here only with a response that has an error.

use std::collections::BTreeMap;

use runtime::{LoggedClient, loggable};
use server::{Request, Session};
use types::{ErrorCode, TopicId};
use wire::api::ApiKey;
use wire::messages::topic::TopicRef;

use super::partitions::resolve;
use crate::shard::{Shard, log_event};

/// Describes the client of a connection for the log.
pub(crate) fn logged_client(session: &Session) -> LoggedClient {
    LoggedClient {
        id: session.client_id(),
        user: Some(session.principal().clone()),
        address: session.peer().ip().to_canonical(),
    }
}

/// Like [`logged_client`], for a request that may be forwarded. Its session then has no client ID.
pub(crate) fn logged_sender(session: &Session, request: &Request) -> LoggedClient {
    LoggedClient {
        id: request.client_id.clone(),
        ..logged_client(session)
    }
}

/// Returns whether an error is part of normal operation, so that clients recover by themselves.
pub(crate) fn is_routine(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::None
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::RequestTimedOut
            | ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::ConcurrentTransactions
            | ErrorCode::RebalanceInProgress
            | ErrorCode::StaleMemberEpoch
    )
}

/// The refused partitions of one request. All topics that do not exist count as one, so the size
/// does not depend on the names in the request.
pub(crate) struct Rejections<'a> {
    shard: &'a Shard,
    api: ApiKey,
    group: Option<&'a str>,
    found: BTreeMap<(Option<TopicId>, ErrorCode), Rejection>,
}

/// The first partition with this topic and error, and the number of all of them.
struct Rejection {
    topic: String,
    partition: i32,
    reason: Option<String>,
    count: u64,
}

impl<'a> Rejections<'a> {
    pub(crate) fn new(shard: &'a Shard, api: ApiKey, group: Option<&'a str>) -> Self {
        Self {
            shard,
            api,
            group,
            found: BTreeMap::new(),
        }
    }

    /// Adds a partition, unless its error is routine. `reason` may say more than the error does.
    pub(crate) fn add(
        &mut self,
        topic: &TopicRef<'_>,
        partition: i32,
        error_code: i16,
        reason: impl FnOnce() -> Option<String>,
    ) {
        let Some(error) = ErrorCode::from_wire(error_code).filter(|&it| !is_routine(it)) else {
            return;
        };
        let image = self.shard.image();
        let known = resolve(&image, topic).ok();
        let first = || Rejection {
            topic: match (known, topic) {
                (Some(known), _) => known.name.as_str().to_owned(),
                (None, TopicRef::Name(name)) => loggable(name).to_owned(),
                (None, TopicRef::Id(id)) => id.to_string(),
            },
            partition,
            reason: reason(),
            count: 0,
        };
        let key = (known.map(|it| it.id), error);
        self.found.entry(key).or_insert_with(first).count += 1;
    }

    /// Counts the partitions, and logs one line for each topic and error.
    pub(crate) fn report(self, session: &Session) {
        let Self { shard, api, .. } = self;
        let (client, group) = (logged_client(session), self.group.map(loggable));
        for ((id, error), it) in self.found {
            shard
                .rejections
                .add(runtime::now(), (id, api, error), it.count);
            macro_rules! log {
                ($message:literal) => {
                    log_event!(info, shard.events.requests, Some(&client), (group, &it.topic, error), $message, {
                        group,
                        topic = it.topic,
                        partition = it.partition,
                        partitions = (it.count > 1).then_some(it.count),
                        error = error.name(),
                        reason = it.reason.as_deref().or_else(|| explanation(error))
                    })
                };
            }
            match api {
                ApiKey::Produce => log!("rejected a batch"),
                ApiKey::Fetch | ApiKey::ShareFetch => log!("refused a fetch"),
                _ => log!("refused an offset commit"),
            }
        }
    }
}

/// Explains the errors that come without a reason.
fn explanation(error: ErrorCode) -> Option<&'static str> {
    Some(match error {
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => {
            "the topic or partition does not exist"
        }
        ErrorCode::TopicAuthorizationFailed => "no ACL lets the user use the topic in this way",
        ErrorCode::GroupAuthorizationFailed => "no ACL lets the user read the group",
        ErrorCode::TransactionalIdAuthorizationFailed => {
            "the transactional ID is missing, or no ACL lets the user write with it"
        }
        ErrorCode::NotEnoughReplicas => "fewer replicas are in sync than min.insync.replicas",
        ErrorCode::InvalidTopic => "clients cannot write to an internal topic",
        ErrorCode::InvalidRequiredAcks => "acks must be 0, 1 or all",
        ErrorCode::InvalidRecord => "the request has no records for the partition",
        ErrorCode::InvalidRequest => "the request repeats a partition, or has an invalid ID",
        ErrorCode::UnsupportedCompressionType => "the request's version does not allow zstd",
        ErrorCode::KafkaStorageError => "the log is offline, or its disk is full",
        ErrorCode::CorruptMessage => "the records are damaged",
        ErrorCode::UnknownMemberId => "the sender is not a member of the group, or no longer is",
        ErrorCode::IllegalGeneration | ErrorCode::FencedMemberEpoch => {
            "the group has rebalanced since the sender joined"
        }
        ErrorCode::FencedInstanceId => "another process has taken over the instance ID",
        ErrorCode::GroupIdNotFound => "the group does not exist, or is a share group",
        ErrorCode::OffsetMetadataTooLarge => "the metadata exceeds offset.metadata.max.bytes",
        ErrorCode::PolicyViolation => {
            "the coordinator has reached its limit on groups or offsets, or a mirror was promoted"
        }
        ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced => {
            "the transaction has timed out, or another producer has taken over its ID"
        }
        _ => return None,
    })
}
