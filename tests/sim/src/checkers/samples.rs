//! Test fixtures for the checkers: valid histories, and events with which to corrupt them.

use std::time::Duration;

use types::TopicId;

use crate::history::{
    CommitNumber, Delivery, Durability, Event, Fingerprint, FoundOffset, GroupEvent, GroupNumber,
    LogName, Mark, RecordId, Seen, Shutdown, StreamId,
};

pub(super) const TOPIC: TopicId = TopicId([1; 16]);
pub(super) const LOG: LogName = LogName {
    topic: TOPIC,
    partition: 0,
};
pub(super) const STREAM: StreamId = StreamId(1);

pub(super) fn fingerprint(number: u32) -> Fingerprint {
    Fingerprint(1000 + u64::from(number))
}

pub(super) fn created(durability: Durability) -> Event {
    Event::TopicCreated {
        topic: TOPIC,
        partitions: 1,
        durability,
    }
}

pub(super) fn opened(delivery: Delivery) -> Event {
    Event::StreamOpened {
        stream: STREAM,
        log: LOG,
        delivery,
    }
}

pub(super) fn sent(first: u32, count: u32) -> Event {
    Event::Sent {
        stream: STREAM,
        first,
        fingerprints: (first..first + count).map(fingerprint).collect(),
    }
}

pub(super) fn acknowledged(first: u32, base_offset: i64) -> Event {
    Event::Acknowledged {
        stream: STREAM,
        first,
        base_offset,
    }
}

/// Returns record `number` of the stream, as read at `offset`.
pub(super) fn seen(offset: i64, number: u32) -> Seen {
    Seen {
        offset,
        record: Some(RecordId {
            stream: STREAM,
            number,
        }),
        fingerprint: fingerprint(number),
    }
}

/// Returns a fetch of `records` that was sent after `requested_at` events.
pub(super) fn read(requested_at: usize, high_watermark: i64, records: &[Seen]) -> Event {
    let from = records.first().map_or(high_watermark, |seen| seen.offset);
    Event::Read {
        log: LOG,
        requested_at: Mark(requested_at),
        from,
        log_start: 0,
        high_watermark,
        records: records.to_vec(),
    }
}

pub(super) fn ends(requested_at: usize, log_start: i64, high_watermark: i64) -> Event {
    Event::Ends {
        log: LOG,
        requested_at: Mark(requested_at),
        log_start,
        high_watermark,
    }
}

fn group(event: GroupEvent) -> Event {
    Event::Group(GroupNumber(1), event)
}

pub(super) fn group_opened() -> Event {
    group(GroupEvent::Opened { topic: TOPIC })
}

pub(super) fn joined(requested_at: usize, generation: i32) -> Event {
    group(GroupEvent::Joined {
        requested_at: Mark(requested_at),
        generation,
    })
}

pub(super) fn synced(
    requested_at: usize,
    generation: i32,
    owner: &str,
    partitions: &[i32],
) -> Event {
    group(GroupEvent::Synced {
        requested_at: Mark(requested_at),
        generation,
        owner: owner.to_owned(),
        partitions: partitions.to_vec(),
    })
}

/// Returns a commit for partition 0.
pub(super) fn commit_sent(commit: u32, offset: i64) -> Event {
    group(GroupEvent::CommitSent {
        commit: CommitNumber(commit),
        offsets: vec![(0, offset)],
    })
}

pub(super) fn commit_acknowledged(commit: u32) -> Event {
    group(GroupEvent::CommitAcknowledged {
        commit: CommitNumber(commit),
        partition: 0,
    })
}

/// Returns an OffsetFetch for partition 0 that was sent after `requested_at` events.
pub(super) fn offsets_seen(requested_at: usize, found: Option<FoundOffset>) -> Event {
    group(GroupEvent::OffsetsSeen {
        requested_at: Mark(requested_at),
        offsets: vec![(0, found)],
    })
}

pub(super) fn settled(took_ms: u64, allowed_ms: u64) -> Event {
    group(GroupEvent::Settled {
        took: Duration::from_millis(took_ms),
        allowed: Duration::from_millis(allowed_ms),
    })
}

/// Returns a valid history with one stream, two batches, a power failure and an audit.
pub(super) fn valid_history() -> Vec<Event> {
    vec![
        created(Durability::Group),
        opened(Delivery::Idempotent),
        sent(0, 2),
        acknowledged(0, 0),
        read(4, 2, &[seen(0, 0), seen(1, 1)]),
        sent(2, 1),
        acknowledged(2, 2),
        Event::Failed(Shutdown::PowerFailure),
        Event::AuditBegan,
        ends(9, 0, 3),
        read(10, 3, &[seen(0, 0), seen(1, 1), seen(2, 2)]),
        Event::TopicsSeen {
            requested_at: Mark(11),
            topics: vec![(TOPIC, 1)],
        },
    ]
}

/// Returns a valid history of a group with one member, which commits once.
pub(super) fn valid_group_history() -> Vec<Event> {
    vec![
        created(Durability::Group),
        group_opened(),
        joined(2, 1),
        synced(3, 1, "a", &[0]),
        commit_sent(1, 2),
        commit_acknowledged(1),
        settled(100, 500),
    ]
}
