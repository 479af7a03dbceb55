//! CreateTopics (19), DeleteTopics (20) and CreatePartitions (37), all executed by the controller.

use std::collections::{BTreeMap, BTreeSet};

use config::{OFFSETS_TOPIC, is_internal};
use controller::image::{LEVEL_MIRRORS, LEVEL_TIERS, REMOTE_STORAGE_ENABLE};
use controller::request::{CreatedTopic, NewPartitions, NewTopic, TopicReference};
use controller::{Image, Reply as Controlled, Request as Control};
use server::Request;
use types::limits::REQUEST_PARTITIONS_MAX;
use types::mirror::{SOURCE_KEY, Source};
use types::{CollectMap, ErrorCode, Monotonic, NodeId, TopicId, TopicName};
use wire::messages::topic::TopicRef;
use wire::messages::{create_partitions, create_topics, delete_topics};

use super::mutations::{Failure, Mutation, Mutations};
use super::{config_changes, configs};
use crate::api::{
    Access, Allowed, HandlerResult, RequestContext, decode, distinct, error_text, logged_sender,
    merge, on, op, outcome, refusal_text, repeated, respond,
};
use crate::controller::{
    CONTROLLER_WAIT, ControlError, ControllerClient, LevelError, check_level_in_reach,
    control_code, deadline, decide_code, fresh_topic_id, mode, require_level,
};
use crate::mutants::{Mutant, is_on};
use crate::shard::{Shard, log_event};

fn refused(error: &controller::DecideError) -> Failure {
    (decide_code(error), Some(error_text(error)))
}

fn forbidden(code: ErrorCode) -> Failure {
    (code, Some(refusal_text(code)))
}

fn not_executed(error: &ControlError) -> Failure {
    (control_code(error), Some(error_text(error)))
}

/// Fails if `name` appears more than once in the request.
fn check_unique<T: Ord>(repeated: &BTreeSet<T>, name: &T) -> Result<(), Failure> {
    if repeated.contains(name) {
        let text = "appears more than once in the request".to_owned();
        return Err((ErrorCode::InvalidRequest, Some(text)));
    }
    Ok(())
}

/// Fails if `topic` is internal. Deleting it or adding partitions would lose the state of all
/// groups or transactions.
fn protect_internal_topic(topic: Option<&str>, reason: &str) -> Result<(), Failure> {
    if let Some(topic) = topic.filter(|topic| is_internal(topic)) {
        let text = format!("{topic} {reason}");
        return Err((ErrorCode::InvalidTopic, Some(text)));
    }
    Ok(())
}

pub(crate) async fn create_topics(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let body: create_topics::Request = decode(request)?;
    let deadline = deadline(request, body.timeout_ms);
    let mutations = Some(Mutations::of(context, request, deadline));
    let response = create(
        context.shard,
        controller,
        context,
        mutations,
        &body,
        deadline,
    )
    .await;
    let codes = outcome(response.topics.iter().map(|topic| topic.error_code));
    respond(&response, request.version, codes)
}

/// Creates topics through this node's controller. The node's own requests have no `mutations`.
pub(super) async fn create(
    shard: &Shard,
    controller: &ControllerClient,
    access: &Access,
    mutations: Option<Mutations<'_>>,
    body: &create_topics::Request,
    deadline: Monotonic,
) -> create_topics::Response {
    // Invalid names are rejected here, because the controller accepts only parsed ones.
    let duplicates = repeated(body.topics.iter().map(|topic| topic.name.as_str()));
    let parse = |topic: &create_topics::Topic| {
        check_unique(&duplicates, &topic.name.as_str())?;
        let name = access.authorize_either(op::Create, on::Topic(&topic.name));
        let new = new_topic(name.map_err(forbidden)?, topic)?;
        check_mirror(access, &new).map(|()| new)
    };
    let mut parsed: Vec<Result<NewTopic, Failure>> = body.topics.iter().map(parse).collect();
    admit_all(shard, controller, &MIRRORS, body.validate_only, &mut parsed).await;
    // Otherwise the controller refuses the config, and the cluster can still be downgraded.
    if shard.config.remote.is_enabled {
        admit_all(shard, controller, &TIERS, body.validate_only, &mut parsed).await;
    }
    let takes_default = |it: &NewTopic| it.replication_factor == -1 && it.assignments.is_empty();
    if shard.config.default_replication_factor.is_none()
        && parsed.iter().flatten().any(takes_default)
    {
        Box::pin(await_voters(shard, deadline)).await;
    }
    let mut mutations = mutations.filter(|_| !body.validate_only);
    if let Some(mutations) = &mut mutations {
        mutations
            .admit(&mut parsed, |image, new| creation(shard, image, new))
            .await;
    }
    let control = Control::CreateTopics {
        topics: parsed.iter().flatten().cloned().collect(),
        mode: mode(body.validate_only),
    };
    let executed = match controller.execute_for(access, control, deadline).await {
        Ok(Controlled::CreateTopics(results)) => Ok(results),
        Ok(_) => Err((ErrorCode::UnknownServerError, None)),
        Err(error) => Err(not_executed(&error)),
    };
    if let Some(mutations) = mutations {
        mutations.settle(&executed).await;
    }
    let results = body.topics.iter().zip(merge(parsed, executed));
    let topics: Vec<create_topics::TopicResult> = results
        .map(|(topic, result)| {
            let result = result.and_then(|(topic, created)| {
                Ok((created.map_err(|it| refused(&it))?, topic.configs))
            });
            let name = &topic.name;
            if let (Ok((created, configs)), false) = (&result, body.validate_only) {
                audit_creation(access, name, created, configs);
            }
            created(shard, access, name, result)
        })
        .collect();
    create_topics::Response {
        topics: distinct(topics, |topic| topic.name.clone()),
        ..Default::default()
    }
}

/// Waits until a new cluster has the brokers for the default replication factor. Half of the time is
/// left, so that the client learns which voter is missing.
async fn await_voters(shard: &Shard, deadline: Monotonic) {
    let formed = async {
        while shard.image().is_forming() {
            shard.metadata_changed().await;
        }
    };
    let patience = (deadline.since(runtime::now()) / 2).min(CONTROLLER_WAIT);
    let _still_forming = runtime::timeout(patience, formed).await;
}

fn creation(shard: &Shard, image: &Image, new: &NewTopic) -> Mutation {
    let partitions = match usize::try_from(new.partition_count) {
        _ if !new.assignments.is_empty() => new.assignments.len(),
        Ok(count) => count,
        Err(_) => shard.config.num_partitions,
    };
    Mutation::creation(image, new.name.as_str(), partitions)
}

fn deletion(image: &Image, reference: &TopicReference) -> Mutation {
    let topic = match reference {
        TopicReference::Name(name) => image.topic_named(name.as_str()),
        TopicReference::Id(id) => image.topic(*id),
    };
    Mutation {
        deleted_partitions: topic.map_or(0, |it| it.partitions.len()),
        ..Mutation::default()
    }
}

fn growth(image: &Image, new: &NewPartitions) -> Mutation {
    let wanted = usize::try_from(new.partition_count).unwrap_or(0);
    let topic = image.topic_named(new.topic.as_str());
    let added = topic.map_or(0, |it| wanted.saturating_sub(it.partitions.len()));
    Mutation {
        new_partitions: added.min(REQUEST_PARTITIONS_MAX),
        unforeseen: if added == 0 {
            wanted.saturating_sub(1)
        } else {
            0
        },
        ..Mutation::default()
    }
}

/// A kind of topic that needs a metadata level, and the config that selects it.
struct Feature {
    level: u16,
    config: &'static str,
    is_used: fn(&NewTopic) -> bool,
}

const MIRRORS: Feature = Feature {
    level: LEVEL_MIRRORS,
    config: SOURCE_KEY,
    is_used: is_mirror,
};

const TIERS: Feature = Feature {
    level: LEVEL_TIERS,
    config: REMOTE_STORAGE_ENABLE,
    is_used: |topic| (topic.configs.iter()).any(|it| config_changes::enables_tiering(&it.0, &it.1)),
};

/// Raises the metadata level for the topics among `parsed` that use a feature, or fails them. A
/// validation must not raise it, so the controller then checks them as ordinary topics.
async fn admit_all(
    shard: &Shard,
    controller: &ControllerClient,
    feature: &Feature,
    validate_only: bool,
    parsed: &mut [Result<NewTopic, Failure>],
) {
    if !parsed.iter().flatten().any(feature.is_used) {
        return;
    }
    let admitted = if validate_only {
        check_level_in_reach(shard, feature.level)
    } else {
        require_level(shard, controller, feature.level).await
    };
    let is_trial = validate_only && shard.image().level() < feature.level;
    for new in parsed {
        admit(feature, new, admitted.clone(), is_trial);
    }
}

/// Applies the check of the level to one topic. In a trial, the level is not raised yet.
fn admit(
    feature: &Feature,
    new: &mut Result<NewTopic, Failure>,
    admitted: Result<(), LevelError>,
    is_trial: bool,
) {
    let Some(topic) = new.as_mut().ok().filter(|it| (feature.is_used)(it)) else {
        return;
    };
    match admitted {
        Ok(()) if is_trial => topic.configs.retain(|(name, _)| name != feature.config),
        Ok(()) => {}
        Err(error) => {
            let (code, text): (ErrorCode, String) = error.into();
            *new = Err((code, Some(text)));
        }
    }
}

fn new_topic(
    name: Allowed<op::Create, on::Topic<'_>>,
    topic: &create_topics::Topic,
) -> Result<NewTopic, Failure> {
    let name = parse_name(name.0)?;
    let nodes = |ids: &[i32]| ids.iter().map(|&id| NodeId(id)).collect();
    // If a config is given twice, the last value wins.
    let mut configs = BTreeMap::new();
    for config in &topic.configs {
        let value = config.value.clone().ok_or_else(|| {
            (
                ErrorCode::InvalidConfig,
                Some(format!("config '{}' has no value", config.name)),
            )
        })?;
        configs.insert(config.name.clone(), value);
    }
    Ok(NewTopic {
        id: fresh_topic_id(),
        name,
        partition_count: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic
            .assignments
            .iter()
            .map(|assignment| (assignment.partition_index, nodes(&assignment.broker_ids)))
            .collect(),
        configs: configs.into_iter().collect(),
    })
}

/// The controller refuses an invalid source, which must not raise the metadata level.
fn is_mirror(topic: &NewTopic) -> bool {
    let mut configs = topic.configs.iter();
    configs.any(|(name, value)| name == SOURCE_KEY && value.trim().parse::<Source>().is_ok())
}

/// Only a client that could fill a mirror may create one, and never in place of an internal topic.
fn check_mirror(access: &Access, topic: &NewTopic) -> Result<(), Failure> {
    if !is_mirror(topic) {
        return Ok(());
    }
    let allowed = access.authorize(op::ClusterAction, on::Cluster);
    allowed.map_err(|code| {
        let text = format!("a topic with {SOURCE_KEY} needs ClusterAction on the cluster");
        (code, Some(text))
    })?;
    protect_internal_topic(Some(topic.name.as_str()), "cannot be a mirror")
}

fn audit_creation(access: &Access, name: &str, topic: &CreatedTopic, set: &[(String, String)]) {
    let (partitions, replicas) = (topic.partition_count, topic.replication_factor);
    let configs = set.iter().map(|(name, value)| format!(", {name}={value}"));
    let configs = configs.fold(String::new(), |all, it| all + &it);
    let change = format_args!(
        "created topic {name}: partitions={partitions}, replication.factor={replicas}{configs}"
    );
    access.audit_either(op::Create, on::Topic(name), change);
}

fn parse_name(name: &str) -> Result<TopicName, Failure> {
    name.parse().map_err(|error: types::InvalidTopicName| {
        (ErrorCode::InvalidTopic, Some(error_text(&error)))
    })
}

fn created(
    shard: &Shard,
    access: &Access,
    name: &str,
    result: Result<(CreatedTopic, Vec<(String, String)>), Failure>,
) -> create_topics::TopicResult {
    let shows_configs = access.permits(op::DescribeConfigs, on::Topic(name));
    let name = name.to_owned();
    match result {
        Ok((created, _)) if !shows_configs => create_topics::TopicResult {
            name,
            topic_id: created.id,
            topic_config_error_code: ErrorCode::TopicAuthorizationFailed.code(),
            configs: Some(Vec::new()),
            ..Default::default()
        },
        Ok((created, set)) => create_topics::TopicResult {
            name,
            topic_id: created.id,
            num_partitions: i32::try_from(created.partition_count).unwrap_or(i32::MAX),
            replication_factor: i16::try_from(created.replication_factor).unwrap_or(i16::MAX),
            configs: Some(configs::describe_created_topic(
                shard,
                &set.into_iter().collect_map(),
                created.replication_factor,
            )),
            ..Default::default()
        },
        Err((code, error_message)) => create_topics::TopicResult {
            name,
            error_code: code.code(),
            error_message,
            configs: Some(Vec::new()),
            ..Default::default()
        },
    }
}

/// The reason why each of some topics must not be deleted yet.
type Refusals = BTreeMap<TopicId, (ErrorCode, String)>;

/// Handles DeleteTopics. `refuse` returns the topics that are still needed, by a deadline.
pub(crate) async fn delete_topics(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
    refuse: impl AsyncFnOnce(Vec<TopicId>, Monotonic) -> Refusals,
) -> HandlerResult {
    let body: delete_topics::Request = decode(request)?;
    let deadline = deadline(request, body.timeout_ms);
    let requested = to_delete(body);
    if !may_delete(context.shard) {
        return refuse_deletions(requested, request.version);
    }
    let duplicates = repeated(requested.iter().map(key));
    let parse = |topic: &delete_topics::Topic| {
        let reference = reference(context, topic)?;
        check_unique(&duplicates, &key(topic))?;
        deletable(context, reference)
    };
    let mut parsed: Vec<Result<TopicReference, Failure>> = requested.iter().map(parse).collect();
    let mut mutations = Mutations::of(context, request, deadline);
    refuse_needed(context.shard, &mut parsed, deadline, refuse).await;
    mutations.admit(&mut parsed, deletion).await;
    let control = Control::DeleteTopics(parsed.iter().flatten().cloned().collect());
    let executed = match controller.execute_for(context, control, deadline).await {
        Ok(Controlled::DeleteTopics(results)) => Ok(results),
        Ok(_) => Err((ErrorCode::UnknownServerError, None)),
        Err(error) => Err(not_executed(&error)),
    };
    mutations.settle(&executed).await;
    let results = requested.into_iter().zip(merge(parsed, executed));
    let responses: Vec<delete_topics::TopicResult> = results
        .map(|(requested, result)| {
            match result.and_then(|(_, deleted)| deleted.map_err(|it| refused(&it))) {
                Ok(deleted) => {
                    let name = deleted.name.as_str();
                    log_deletion(context, request, name, deleted.id);
                    context.audit_either(
                        op::Delete,
                        on::Topic(name),
                        format_args!("deleted topic {name}"),
                    );
                    delete_topics::TopicResult {
                        name: Some(name.to_owned()),
                        topic_id: deleted.id,
                        ..Default::default()
                    }
                }
                Err((code, error_message)) => delete_topics::TopicResult {
                    name: requested
                        .name
                        .or_else(|| refused_name(context, requested.topic_id, code)),
                    topic_id: requested.topic_id,
                    error_code: code.code(),
                    error_message,
                },
            }
        })
        .collect();
    let responses = distinct(responses, |topic| (topic.name.clone(), topic.topic_id));
    let codes = outcome(responses.iter().map(|topic| topic.error_code));
    let response = delete_topics::Response {
        responses,
        ..Default::default()
    };
    respond(&response, request.version, codes)
}

async fn refuse_needed(
    shard: &Shard,
    parsed: &mut [Result<TopicReference, Failure>],
    deadline: Monotonic,
    refuse: impl AsyncFnOnce(Vec<TopicId>, Monotonic) -> Refusals,
) {
    let id_of = |it: &Result<TopicReference, Failure>| match it.as_ref().ok()? {
        TopicReference::Name(name) => Some(shard.image().topic_named(name.as_str())?.id),
        TopicReference::Id(id) => Some(shard.image().topic(*id)?.id),
    };
    let ids: Vec<TopicId> = parsed.iter().filter_map(id_of).collect();
    let refusals = refuse(ids, deadline).await;
    for topic in parsed {
        if let Some((code, text)) = id_of(topic).and_then(|id| refusals.get(&id)) {
            *topic = Err((*code, Some(text.clone())));
        }
    }
}

fn may_delete(shard: &Shard) -> bool {
    shard.config.may_delete_topics(&shard.image())
        || (shard.config.deletes_topics && is_on(Mutant::OwnFileDeletesTopics))
}

/// Builds the response for `delete.topic.enable=false`. As in Kafka, it does not depend on the
/// client's permissions or on whether the topics exist.
fn refuse_deletions(requested: Vec<delete_topics::Topic>, version: i16) -> HandlerResult {
    // Older clients do not know the specific code.
    let code = if version < 3 {
        ErrorCode::InvalidRequest
    } else {
        ErrorCode::TopicDeletionDisabled
    };
    let results = requested.into_iter().map(|it| delete_topics::TopicResult {
        name: it.name,
        topic_id: it.topic_id,
        error_code: code.code(),
        error_message: Some("Topic deletion is disabled.".to_owned()),
    });
    let response = delete_topics::Response {
        responses: distinct(results.collect(), |it| (it.name.clone(), it.topic_id)),
        ..Default::default()
    };
    respond(&response, version, outcome([code.code()]))
}

fn log_deletion(context: &RequestContext<'_>, request: &Request, topic: &str, id: TopicId) {
    let client = logged_sender(context.session, request);
    log_event!(info, context.shard.events.deletions, Some(&client), topic, "deleted a topic", {
        topic,
        topic_id = %id,
        reason = "a client sent DeleteTopics"
    });
}

/// Checks that the client may delete a topic, and that it is not the offsets topic.
fn deletable(
    context: &RequestContext<'_>,
    reference: TopicReference,
) -> Result<TopicReference, Failure> {
    let image = context.shard.image();
    let name = match &reference {
        TopicReference::Name(name) => Some(name.as_str()),
        TopicReference::Id(id) => image.topic(*id).map(|topic| topic.name.as_str()),
    };
    if !context.permits(op::Delete, on::Cluster) {
        let topic = match &reference {
            TopicReference::Name(name) => {
                // A client that may describe the name learns that there is no such topic.
                context
                    .topic_named(op::Describe, &image, name.as_str())
                    .map_err(not_deleted)?;
                TopicRef::Name(name.as_str().into())
            }
            TopicReference::Id(id) => TopicRef::Id(*id),
        };
        context
            .topic(op::Delete, &image, &topic)
            .map_err(not_deleted)?;
    }
    protect_internal_topic(
        name,
        if name == Some(OFFSETS_TOPIC) {
            "contains the offsets of all groups; delete groups instead"
        } else {
            "contains the state of all transactions"
        },
    )?;
    Ok(reference)
}

fn not_deleted(code: ErrorCode) -> Failure {
    match code {
        ErrorCode::TopicAuthorizationFailed => forbidden(code),
        _ => (code, Some("there is no such topic".to_owned())),
    }
}

/// Returns the name of a topic that the client may not delete by its ID, if it may describe it.
fn refused_name(context: &RequestContext<'_>, id: TopicId, code: ErrorCode) -> Option<String> {
    let name = context.shard.topic_name(id);
    let is_refused = code == ErrorCode::TopicAuthorizationFailed;
    (is_refused && context.permits(op::Describe, on::Topic(&name))).then_some(name)
}

/// Returns the topics to delete. Older versions of the request list only names.
fn to_delete(body: delete_topics::Request) -> Vec<delete_topics::Topic> {
    if body.topic_names.is_empty() {
        return body.topics;
    }
    let named = |name| delete_topics::Topic {
        name: Some(name),
        ..Default::default()
    };
    body.topic_names.into_iter().map(named).collect()
}

/// Returns the name and ID by which the request identifies a topic.
fn key(topic: &delete_topics::Topic) -> (Option<&str>, TopicId) {
    (topic.name.as_deref(), topic.topic_id)
}

fn reference(access: &Access, topic: &delete_topics::Topic) -> Result<TopicReference, Failure> {
    let refuse = |text: &str| Err((ErrorCode::InvalidRequest, Some(text.to_owned())));
    match (&topic.name, topic.topic_id) {
        (None, TopicId::ZERO) => refuse("the topic has neither a name nor an ID"),
        (None, id) => Ok(TopicReference::Id(id)),
        // An invalid name is reported as an unknown topic.
        (Some(name), TopicId::ZERO) => name.parse().map(TopicReference::Name).map_err(|_| {
            if access.permits(op::Delete, on::Cluster)
                || access.permits(op::Describe, on::Topic(name))
            {
                (ErrorCode::UnknownTopicOrPartition, None)
            } else {
                forbidden(ErrorCode::TopicAuthorizationFailed)
            }
        }),
        (Some(_), _) => refuse("the topic has both a name and an ID"),
    }
}

/// Handles CreatePartitions.
pub(crate) async fn create_partitions(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let body: create_partitions::Request = decode(request)?;
    let duplicates = repeated(body.topics.iter().map(|topic| topic.name.as_str()));
    let parse = |topic: &create_partitions::Topic| {
        check_unique(&duplicates, &topic.name.as_str())?;
        let name = context
            .authorize(op::Alter, on::Topic(&topic.name))
            .map_err(forbidden)?;
        protect_internal_topic(
            Some(&topic.name),
            "cannot get more partitions: their number determines which coordinator has each ID",
        )?;
        new_partitions(name, topic, body.only_mirrors)
    };
    let mut parsed: Vec<Result<NewPartitions, Failure>> = body.topics.iter().map(parse).collect();
    let deadline = deadline(request, body.timeout_ms);
    let mut mutations = Mutations::of(context, request, deadline);
    if !body.validate_only {
        mutations.admit(&mut parsed, growth).await;
    }
    let control = Control::CreatePartitions {
        topics: parsed.iter().flatten().cloned().collect(),
        mode: mode(body.validate_only),
    };
    let executed = match controller.execute_for(context, control, deadline).await {
        Ok(Controlled::CreatePartitions(results)) => Ok(results),
        Ok(_) => Err((ErrorCode::UnknownServerError, None)),
        Err(error) => Err(not_executed(&error)),
    };
    mutations.settle(&executed).await;
    let results = body.topics.iter().zip(merge(parsed, executed));
    let results: Vec<create_partitions::TopicResult> = results
        .map(|(topic, result)| {
            let result = result.and_then(|(_, added)| added.map_err(|it| refused(&it)));
            if result.is_ok() && !body.validate_only {
                context.audit_change(
                    op::Alter,
                    on::Topic(&topic.name),
                    format_args!("set the partition count to {}", topic.count),
                );
            }
            let (code, error_message) = result.err().unwrap_or((ErrorCode::None, None));
            create_partitions::TopicResult {
                name: topic.name.clone(),
                error_code: code.code(),
                error_message,
            }
        })
        .collect();
    let results = distinct(results, |topic| topic.name.clone());
    let codes = outcome(results.iter().map(|topic| topic.error_code));
    let response = create_partitions::Response {
        results,
        ..Default::default()
    };
    respond(&response, request.version, codes)
}

fn new_partitions(
    name: Allowed<op::Alter, on::Topic<'_>>,
    topic: &create_partitions::Topic,
    only_mirror: bool,
) -> Result<NewPartitions, Failure> {
    let nodes = |assignment: &create_partitions::Assignment| {
        assignment.broker_ids.iter().map(|&id| NodeId(id)).collect()
    };
    Ok(NewPartitions {
        topic: name
            .parse()
            .map(Allowed::into_inner)
            .map_err(|_| (ErrorCode::UnknownTopicOrPartition, None))?,
        partition_count: topic.count,
        only_mirror,
        assignments: topic
            .assignments
            .as_ref()
            .map(|assignments| assignments.iter().map(nodes).collect()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_is_validated_without_its_source_if_the_level_could_be_raised() {
        let configs_after = |source: &str, admitted, is_trial| {
            let mut new = Ok(NewTopic {
                id: TopicId::ZERO,
                name: "t".parse().unwrap(),
                partition_count: 1,
                replication_factor: 1,
                assignments: Vec::new(),
                configs: vec![(SOURCE_KEY.to_owned(), source.to_owned())],
            });
            admit(&MIRRORS, &mut new, admitted, is_trial);
            new.ok().map(|it| it.configs.len())
        };
        let source = format!("cluster/{}", TopicId::ZERO);
        assert_eq!(configs_after(&source, Ok(()), true), Some(0));
        assert_eq!(configs_after(&source, Ok(()), false), Some(1));
        assert_eq!(configs_after("typo", Ok(()), true), Some(1));
        let manual = LevelError::Manual {
            level: LEVEL_MIRRORS,
        };
        assert_eq!(configs_after(&source, Err(manual), true), None);
    }
}
