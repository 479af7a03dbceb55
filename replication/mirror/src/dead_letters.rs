//! Gives share groups on the target the dead-letter topics that they have on the source.
//!
//! Dead letters are written with the permissions of the group's *owner*, the user who has chosen
//! the topic. The owner is copied too, or that user would gain the permissions of this one.

use super::configs::{self, Configs, Setting};
use super::machine::Machine;
use super::options::Options;
use super::remote::{Clusters, Name};
use super::report::Problem;
use wire::messages::describe_configs::{RESOURCE_BROKER, RESOURCE_GROUP};

const TOPIC_KEY: &str = "errors.deadletterqueue.topic.name";
const COPY_KEY: &str = "errors.deadletterqueue.copy.record.enable";
const OWNER_KEY: &str = "errors.deadletterqueue.owner";

/// The broker config that only riverrun has.
const VERSION_KEY: &str = "riverrun.version";

/// The settings that each group lacks on the target.
type Missing<G = Name> = Vec<(G, Vec<Setting>)>;

/// Returns the dead-letter configs that the named groups lack on the target, and warns of those
/// that cannot be copied.
pub fn missing_dead_letter_configs(
    options: Options,
    groups: Vec<String>,
) -> Machine<Result<Missing<String>, Problem>> {
    let clusters = Clusters::new(options);
    Machine::new(clusters.io.clone(), async move {
        clusters.source.refresh().await?;
        clusters.target.refresh().await?;
        let groups: Vec<Name> = groups.into_iter().map(Name::from).collect();
        let missing = find_missing(&clusters, &groups).await?.into_iter();
        Ok(missing.map(|it| (it.0.to_string(), it.1)).collect())
    })
}

pub(super) async fn copy(clusters: &Clusters, groups: &[Name]) -> Result<(), Problem> {
    let target = &clusters.target;
    let missing = find_missing(clusters, groups).await?;
    for groups in missing.chunks(configs::TOPICS_MAX) {
        for (group, error) in configs::set_all(target, RESOURCE_GROUP, groups, false).await? {
            let refusal = target.refusal("set it", &error);
            target.io.warn(format!("{}; {refusal}", lacks(&group)));
        }
    }
    Ok(())
}

/// Fails if a group would give up jobs on the target of which the source keeps dead letters.
pub(super) async fn check_copied(clusters: &Clusters, groups: &[Name]) -> Result<(), Problem> {
    match compare(clusters, groups).await?.first() {
        Some((group, ..)) => Err(Problem(lacks(group))),
        None => Ok(()),
    }
}

fn lacks(group: &str) -> String {
    format!(
        "share group {group} lacks its dead-letter topic on the target; run `riverrun mirror \
         access`, or set {TOPIC_KEY} and {COPY_KEY} there"
    )
}

async fn find_missing(clusters: &Clusters, groups: &[Name]) -> Result<Missing, Problem> {
    let mut missing = Vec::new();
    for (group, theirs, ours) in compare(clusters, groups).await? {
        // Release 0.8.0 neither reports nor accepts an owner. Kafka has none.
        if !ours.has(OWNER_KEY) || (!theirs.has(OWNER_KEY) && is_riverrun(clusters).await?) {
            clusters.io.warn(format!(
                "the dead-letter topic of share group {group} is not copied, because a cluster \
                 runs release 0.8.0; set {TOPIC_KEY} and {COPY_KEY} on the target"
            ));
            continue;
        }
        let keys = [TOPIC_KEY, COPY_KEY, OWNER_KEY];
        let settings = keys.map(|key| (key.to_owned(), theirs.get(key).to_owned()));
        missing.push((group, settings.into()));
    }
    Ok(missing)
}

/// Returns the groups that keep less on the target, with their configs on the source and there.
async fn compare(
    clusters: &Clusters,
    groups: &[Name],
) -> Result<Vec<(Name, Configs, Configs)>, Problem> {
    let (source, target) = (&clusters.source, &clusters.target);
    let keys = [TOPIC_KEY, COPY_KEY, OWNER_KEY];
    let mut found = Vec::new();
    for groups in groups.chunks(configs::TOPICS_MAX) {
        let mut theirs = configs::describe_keys(source, RESOURCE_GROUP, groups, &keys).await?;
        let mut ours = configs::describe_keys(target, RESOURCE_GROUP, groups, &keys).await?;
        for group in groups {
            let action = format!("describe the configs of share group {group}");
            let theirs = theirs.take(group);
            let theirs = theirs.map_err(|it| source.refusal(&action, &it))?;
            let ours = ours.take(group);
            let ours = ours.map_err(|it| target.refusal(&action, &it))?;
            if keeps_less(&theirs, &ours) {
                found.push((Name::clone(group), theirs, ours));
            }
        }
    }
    Ok(found)
}

/// Another topic on the target is the operator's choice, and stays.
fn keeps_less(theirs: &Configs, ours: &Configs) -> bool {
    let copies = |it: &Configs| it.get(COPY_KEY).eq_ignore_ascii_case("true");
    match (theirs.get(TOPIC_KEY), ours.get(TOPIC_KEY)) {
        ("", _) => false,
        (_, "") => true,
        (their_topic, our_topic) => their_topic == our_topic && copies(theirs) && !copies(ours),
    }
}

async fn is_riverrun(clusters: &Clusters) -> Result<bool, Problem> {
    let source = &clusters.source;
    let node = source.working_node();
    let node = node.ok_or_else(|| Problem("the source lists no brokers".into()))?;
    let name = [Name::from(node.to_string())];
    let request = configs::keys_request(RESOURCE_BROKER, &name, &[VERSION_KEY]);
    let described = configs::Described::of(source.call(node, request).await?).take(&name[0]);
    let described = described.map_err(|it| source.refusal("describe a broker", &it))?;
    Ok(described.has(VERSION_KEY))
}
