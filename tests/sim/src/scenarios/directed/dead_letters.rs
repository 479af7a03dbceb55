//! The deletion of a topic whose rejected record waits for its dead letter.

use broker::mutants::shares::{self, Mutant};
use client::admin::{self, ConfigChange, ConfigResource};
use config::dead_letters::{OWNER, TOPIC_NAME};
use types::{ErrorCode, TopicId};
use wire::messages::share_acknowledge::{AcknowledgementBatch, REJECT};
use wire::messages::{
    alter_share_group_offsets as alter, delete_topics, find_coordinator, share_fetch,
};

use super::{Run, TOPIC};
use crate::checkers::Checked;

const GROUP: &str = "workers";

/// Each attempt lets 100 ms pass, in which the coordinator loads.
const ATTEMPTS_MAX: usize = 300;

/// Creates a group at offset 0 whose dead-letter topic is missing, and returns the topic's ID.
fn create_group(run: &Run) -> TopicId {
    let changes = [(TOPIC_NAME, "dlq.missing"), (OWNER, "")].map(|(name, value)| ConfigChange {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    });
    let configure = admin::alter_configs(&ConfigResource::Group(GROUP.to_owned()), &changes);
    assert_eq!(run.call(1, &configure).responses[0].error_code, 0);
    let find = find_coordinator::Request {
        key_type: find_coordinator::KEY_GROUP,
        coordinator_keys: vec![GROUP.to_owned()],
        ..Default::default()
    };
    let reset = alter::Request {
        group_id: GROUP.to_owned(),
        topics: vec![alter::Topic {
            topic_name: TOPIC.to_owned(),
            partitions: vec![alter::Partition::default()],
            ..Default::default()
        }],
    };
    let created = (0..ATTEMPTS_MAX).find_map(|_| {
        run.call(1, &find);
        Some(run.call(1, &reset).responses.first()?.topic_id)
    });
    created.expect("the coordinator loads")
}

fn fetch(topic_id: TopicId, epoch: i32, acks: Vec<AcknowledgementBatch>) -> share_fetch::Request {
    share_fetch::Request {
        group_id: Some(GROUP.to_owned()),
        member_id: Some("worker".to_owned()),
        share_session_epoch: epoch,
        max_wait_ms: 5_000,
        min_bytes: 1,
        max_records: 1,
        batch_size: 1,
        topics: vec![share_fetch::Topic {
            topic_id,
            partitions: vec![share_fetch::Partition {
                partition_index: 0,
                acknowledgement_batches: acks,
            }],
        }],
        ..Default::default()
    }
}

fn delete(run: &Run, topic_id: TopicId) -> Option<ErrorCode> {
    let request = delete_topics::Request {
        topics: vec![delete_topics::Topic {
            name: None,
            topic_id,
        }],
        topic_names: Vec::new(),
        timeout_ms: 10_000,
    };
    ErrorCode::from_wire(run.call(1, &request).responses[0].error_code)
}

#[test]
fn a_topic_is_not_deleted_while_a_dead_letter_waits() -> Checked {
    let run = Run::new(1, &[])?;
    run.create(TOPIC, &[1])?;
    run.write(1, 0);
    let id = create_group(&run);
    let reject = AcknowledgementBatch {
        first_offset: 0,
        last_offset: 0,
        acknowledge_types: vec![REJECT],
    };
    let mut link = run.dial(1);
    for request in [fetch(id, 0, Vec::new()), fetch(id, 1, vec![reject])] {
        run.send(&mut link, &request);
        let response = run.receive::<share_fetch::Request>(&mut link);
        let partition = &response.responses[0].partitions[0];
        let codes = (partition.error_code, partition.acknowledge_error_code);
        assert_eq!(codes, (0, 0), "{response:?}");
    }
    assert_eq!(delete(&run, id), Some(ErrorCode::PolicyViolation));
    shares::switch(Mutant::DeletionDiscardsLetters, true);
    let deleted = delete(&run, id);
    shares::switch(Mutant::DeletionDiscardsLetters, false);
    assert_eq!(deleted, Some(ErrorCode::None));
    Ok(())
}
