//! Finds the partition that gets a share-partition's dead letters, and appends to it on any shard
//! or node (L3 and L6).

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use config::dead_letters::{self, OWNER, TOPIC_NAME};
use config::{NodeConfig, TopicConfig};
use controller::Image;
use controller::image::Configs;
use coordinator::GroupId;
use record::Invalid;
use runtime::Queue;
use storage::{AppendError, FirstSequence};
use types::limits::FRAME_SIZE_MAX;
use types::{ByteCount, PartitionIndex, Principal, TopicPartition};
use wire::cluster::shares::{AppendDeadLetters, AppendedDeadLetters};

use super::led::Led;
use super::letters::Envelope;
use super::service::Shares;
use crate::api::{Caller, error_text, on, op, partition_id};
use crate::coordinators::CallKind;
use crate::mutants::shares::{Mutant, is_on};
use crate::partition::{Acks, AppendRejection};
use crate::shard::Shard;

/// Shorter than the timeout of a call from another node.
const APPEND_TIME_MAX: Duration = Duration::from_secs(5);

/// The largest batch that fits into a call.
const BATCH_SIZE_MAX: ByteCount = ByteCount(FRAME_SIZE_MAX.0 - 1_024);

/// The destination of dead letters, according to the metadata.
pub(super) enum Target {
    /// The group has no dead-letter topic.
    None,
    /// The topic with this name may be created.
    Missing(String),
    Found(TopicPartition, Envelope),
}

/// Fails with the reason why no dead letter may be written at present.
pub(super) fn find(led: &Led) -> Result<Target, String> {
    let (node, image, id) = (&*led.shard.config, led.shard.image(), led.partition.id());
    let configs = image.group_configs(led.group.as_str());
    let (Some(configs), Some(name)) = (configs, dead_letters::topic_name(configs)) else {
        return Ok(Target::None);
    };
    let checked = dead_letters::check_name(node, &image, name);
    checked.map_err(|refusal| format!("{TOPIC_NAME}: {refusal}"))?;
    let source = image.topic(id.topic).ok_or("their topic was deleted")?;
    let topic = dead_letters::find_topic(node, &image, name)?;
    authorize(node, &image, configs, source.name.as_str(), name)?;
    let Some(topic) = topic else {
        return Ok(Target::Missing(name.to_owned()));
    };
    let config = led.shard.topic_config(topic.id);
    let config = config.unwrap_or_else(|| Rc::new(TopicConfig::effective(node, &image, topic)));
    if topic.is_mirror() {
        return Err(format!("topic {name} is a mirror, which is read-only"));
    }
    let index = id.partition.index().checked_rem(topic.partitions.len());
    let index = index.and_then(|it| PartitionIndex::new(it.try_into().ok()?));
    let target = TopicPartition {
        topic: topic.id,
        partition: index.ok_or_else(|| format!("topic {name} has no partitions"))?,
    };
    let envelope = Envelope {
        group: led.group.clone(),
        topic: source.name.clone(),
        partition: id.partition,
        copies_records: dead_letters::copies_records(configs),
        counts_hops: dead_letters::is_enabled(source),
        size_max: config.batch_size_max().min(BATCH_SIZE_MAX).as_usize(),
        now: runtime::stamp_time(),
    };
    Ok(Target::Found(target, envelope))
}

/// Returns the user toward whose shares a group's dead letters count.
pub(super) fn owner(shard: &Shard, group: &GroupId) -> Principal {
    let image = shard.image();
    let text = (image.group_configs(group.as_str())).and_then(|it| it.get(OWNER));
    let owner = text.and_then(|it| Caller::of_stored(&shard.config, it));
    owner.map_or(Principal::ANONYMOUS, |it| it.principal)
}

/// Checks that the client which has set the configs could make the copy itself.
fn authorize(
    node: &NodeConfig,
    image: &Image,
    configs: &Configs,
    source: &str,
    target: &str,
) -> Result<(), String> {
    let Some(text) = configs.get(OWNER) else {
        return Ok(());
    };
    let owner = Caller::of_stored(node, text).ok_or_else(|| format!("{OWNER} is malformed"))?;
    let may_create = || {
        owner.permits(image, op::Create, on::Topic(target))
            || owner.permits(image, op::Create, on::Cluster)
    };
    let (operation, topic) = if !owner.permits(image, op::Write, on::Topic(target)) {
        ("Write", target)
    } else if image.topic_named(target).is_none() && !may_create() {
        ("Create", target)
    } else if dead_letters::copies_records(configs)
        && !owner.permits(image, op::Read, on::Topic(source))
    {
        ("Read", source)
    } else if !owner.permits(image, op::Describe, on::Topic(source)) {
        ("Describe", source)
    } else {
        return Ok(());
    };
    let owner = runtime::loggable(text);
    Err(format!(
        "{owner} has set the group's configs, and lacks {operation} on topic {topic}"
    ))
}

impl Shares {
    /// Returns `None` if there is no leader or no response.
    pub(super) async fn append(
        &self,
        id: TopicPartition,
        batch: Bytes,
    ) -> Option<AppendedDeadLetters> {
        let leader = (self.shard.image().partition(id)).map(|it| (it.leader, it.leader_epoch));
        let (node, epoch) = (leader?.0?, leader?.1);
        let call = AppendDeadLetters {
            topic_id: id.topic,
            partition: id.partition.get(),
            batch,
        };
        if node == self.shard.node() {
            // The other shard may hang.
            let appended = runtime::timeout(2 * APPEND_TIME_MAX, self.append_here(call));
            return appended.await.ok()?;
        }
        let to = (node, CallKind::DeadLetters);
        Box::pin(self.peers.call(&self.shard, to, &[(id, epoch)], &call)).await
    }

    pub(super) async fn append_here(&self, call: AppendDeadLetters) -> Option<AppendedDeadLetters> {
        let id = partition_id(call.topic_id, call.partition)?;
        let work = move |shard: Rc<Shard>| async move {
            let result = Box::pin(append(&shard, id, &call.batch)).await;
            AppendedDeadLetters {
                is_committed: result.is_ok(),
                is_too_large: result.as_ref().is_err_and(is_too_large),
                reason: result.err().map_or_default(|it| error_text(&it)),
            }
        };
        let owner = self.shard.router.owner(id);
        let pending = self.shard.run_on(owner, Queue::Latency, work).await;
        pending.await.ok()
    }
}

/// Appends a batch as a producer with `acks=all` would.
async fn append(shard: &Shard, id: TopicPartition, batch: &Bytes) -> Result<(), AppendRejection> {
    let partition = shard.partition(id).filter(|_| !shard.is_stopping());
    let partition = partition.ok_or(AppendRejection::NotLeader)?;
    partition.check_min_isr()?;
    let limit = shard.wait_limit(runtime::now().after(APPEND_TIME_MAX));
    let work = pin!(async {
        let now = runtime::stamp_time();
        let appended = partition.append(batch, now, FirstSequence::Any).await?;
        if is_on(Mutant::CopyAcknowledgedEarly) {
            return Ok(());
        }
        // With `durability=os`, a power failure could take the copy and leave the record finished.
        let synced = partition.log().durable_to(appended.end).await;
        synced.map_err(AppendError::from)?;
        partition
            .acknowledged(appended, Acks::InSync)
            .await
            .map(drop)
    });
    let done = partition.within(limit, work).await;
    done.map_err(|why| partition.write_error(why))?
}

fn is_too_large(rejection: &AppendRejection) -> bool {
    // A batch that was built here is otherwise valid, but not with every range of timestamps.
    match rejection {
        AppendRejection::Invalid(invalid) => !matches!(invalid, Invalid::Timestamps(_)),
        AppendRejection::Storage(error) => matches!(error, AppendError::TooLarge { .. }),
        _ => false,
    }
}
