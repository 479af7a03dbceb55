//! Checks the log directories.

use std::rc::Rc;

use types::ErrorCode;
use wire::messages::describe_log_dirs::{Request, TopicResult};
use wire::messages::list_offsets;

use super::admin::Admin;
use super::context::ClientContext;
use super::error_codes::error_name;
use super::script::FIRST_DIRECTORY;
use crate::rng::Rng;

/// Checks that the first log directory and all of its partitions stay online while the second one
/// fails.
pub(super) async fn look(context: Rc<ClientContext>, mut rng: Rng) {
    let mut admin = Admin::new(&context, rng.fork());
    let response = admin.ask(&Request::default()).await;
    let first = response
        .results
        .into_iter()
        .find(|dir| dir.log_dir == FIRST_DIRECTORY);
    let Some(first) = first else {
        context.unexpected(format!("{FIRST_DIRECTORY} is not told"));
        return;
    };
    if first.error_code != 0 {
        let code = error_name(first.error_code);
        context.unexpected(format!(
            "{FIRST_DIRECTORY} beside a failing directory: {code}"
        ));
    }
    for TopicResult {
        name: topic,
        partitions,
    } in first.topics
    {
        for partition in partitions {
            look_at(&mut admin, &topic, partition.partition_index).await;
        }
    }
}

async fn look_at(admin: &mut Admin, topic: &str, partition: i32) {
    let request = list_offsets::Request {
        replica_id: -1,
        topics: vec![list_offsets::Topic {
            name: topic.to_owned(),
            partitions: vec![list_offsets::Partition {
                partition_index: partition,
                timestamp: list_offsets::LATEST,
                ..list_offsets::Partition::default()
            }],
        }],
        ..list_offsets::Request::default()
    };
    let response = admin.ask(&request).await;
    let mut answers = response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions);
    // Other errors are possible, because the topic may have been deleted in the meantime.
    if answers.any(|answer| answer.error_code == ErrorCode::KafkaStorageError.code()) {
        let what = format!("{topic}-{partition} of a healthy directory is out of service");
        admin.context.unexpected(what);
    }
}
