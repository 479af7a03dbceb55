//! Creates, changes and deletes the source's topics, and deletes mirrors.

use std::time::Duration;

use client::admin::{self, ConfigChange, ConfigResource, NewTopic};
use mirror::Side;
use types::TopicId;
use wire::messages::{delete_records, delete_topics};

use super::caller::Caller;
use super::plan::{Action, CHANGED_CONFIG, LATE, PLAIN, RECREATED, TAKEN, TRIMMED};
use crate::harness::link::pause;

pub(super) const TIMEOUT: Duration = Duration::from_secs(1);

const PARTITIONS_MAX: usize = 4;

/// Takes the plan's actions whenever the source is open, until its host is killed.
pub(super) async fn run(mut source: Caller, mut target: Caller) {
    let state = source.state.clone();
    let pause_max_ms = source.rng.pick(&[400, 2_000]);
    while let Some(action) = source.pick(&state.plan.actions) {
        source.begin().await;
        source.trace(&format!("{action:?}"));
        Box::pin(act(action, &mut source, &mut target)).await;
        source.rest(pause_max_ms).await;
    }
}

async fn act(action: Action, source: &mut Caller, target: &mut Caller) -> Option<()> {
    match action {
        Action::DeleteRecords => delete_records(source).await?,
        Action::AddPartition => {
            let partitions = source.site().partitions();
            let count = partitions.iter().filter(|it| it.0 == PLAIN).count();
            let count = i32::try_from(PARTITIONS_MAX.min(count + 1)).ok()?;
            let request = admin::create_partitions(PLAIN, count, TIMEOUT);
            source.call_any(&request).await?;
        }
        Action::CreateLate => create(source, LATE).await,
        Action::Recreate => {
            if let Some(id) = source.site().topic_id(RECREATED) {
                delete(source, RECREATED, id).await;
            }
            if source.rng.percent(80) {
                create(source, RECREATED).await;
            }
        }
        Action::ChangeConfig => {
            let change = ConfigChange {
                name: CHANGED_CONFIG.to_owned(),
                value: Some(source.rng.between(100_000, 900_000).to_string()),
            };
            let request = admin::alter_configs(&ConfigResource::Topic(PLAIN.to_owned()), &[change]);
            source.call_any(&request).await?;
        }
        Action::DeleteMirror => {
            let (name, _) = target.pick(&target.site().partitions())?;
            if name != TAKEN && target.state.may_delete_mirrors.get() && target.rng.percent(50) {
                let id = target.site().topic_id(&name)?;
                target.state.is_deleting_mirror.set(true);
                delete(target, &name, id).await;
                target.state.is_deleting_mirror.set(false);
            }
        }
    }
    Some(())
}

/// Creates a topic unless it exists, however long that takes.
pub(super) async fn create(caller: &mut Caller, name: &str) {
    let mut topic = NewTopic {
        name: name.to_owned(),
        partitions: Some(1),
        replication: None,
        configs: std::collections::BTreeMap::new(),
    };
    if caller.state.side == Side::Source {
        let configs = caller.state.plan.configs(name).into_iter();
        (topic.configs).extend(configs.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
    let request = admin::create_topics(&[topic], TIMEOUT);
    while caller.site().topic_id(name).is_none() {
        caller.call_any(&request).await;
        pause(&mut caller.rng, 10, 50).await;
    }
}

/// Deletes a topic, however long that takes. Its ID keeps a late request from deleting a successor.
pub(super) async fn delete(caller: &mut Caller, name: &str, topic_id: TopicId) {
    caller.trace(&format!("deletes {name}"));
    if caller.state.side == Side::Target {
        let restarted = &mut caller.state.ledger.borrow_mut().restarted;
        restarted.insert(name.to_owned());
    }
    let request = delete_topics::Request {
        topics: vec![delete_topics::Topic {
            name: None,
            topic_id,
        }],
        topic_names: Vec::new(),
        timeout_ms: 1_000,
    };
    while caller.site().topic_id(name) == Some(topic_id) {
        caller.call_any(&request).await;
        pause(&mut caller.rng, 10, 50).await;
    }
}

/// Deletes records up to the last stable offset as Kafka Streams does, up to the end, or up to some
/// offset that may lie inside a batch or a transaction.
pub(super) async fn delete_records(caller: &mut Caller) -> Option<()> {
    let key = (TRIMMED.to_owned(), 0);
    let bounds = caller
        .state
        .ledger
        .borrow()
        .bounds(caller.site().log(&key)?);
    let inside = bounds.high_watermark - caller.rng.pick(&[1, 2, 5]);
    let request = delete_records::Request {
        topics: vec![delete_records::Topic {
            name: key.0.clone(),
            partitions: vec![delete_records::Partition {
                partition_index: key.1,
                offset: caller.rng.pick(&[bounds.last_stable, -1, inside.max(0)]),
            }],
        }],
        timeout_ms: 200,
    };
    caller.call_leader(&key, &request, i16::MAX).await.map(drop)
}
