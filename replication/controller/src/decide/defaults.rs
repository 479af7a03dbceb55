//! Stores the defaults that delete data, so that no single node's file decides them.
//!
//! Each node reports the values in its file. Of these, the one that keeps the most applies, and a
//! missing line stands for the value that has applied so far. A value that keeps less therefore
//! takes effect only once every node has it.
//!
//! A missing line stands for the built-in default instead if that keeps more and no file has the
//! line, so that a removed line deletes nothing. Until all nodes have reported it stands for both,
//! because the first node to report would otherwise decide for the others.

use std::collections::{BTreeMap, BTreeSet};

use types::NodeId;
use types::limits::{BROKERS_MAX, CONFIG_VALUE_LENGTH_MAX};

use crate::decide::configs::{push_configs, reconcile};
use crate::decide::draft::{Context, Draft, check_epoch};
use crate::error::DecideError;
use crate::image::defaults::{
    AWAITED_VOTERS, EXPECTED_PROTECTIONS, GROWN_AT, OPERATORS_MIN_ISR, PROTECTIONS, REPORTED_BY,
    UPGRADED_AT, all_stored, run_number,
};
use crate::image::{BrokerEpoch, Configs, Image, MIN_INSYNC_REPLICAS, STORED, UNSET};
use crate::mutants::{self, Mutant};
use crate::record::ConfigScope;
use crate::request::{Decision, Mode, Registration, Reply};

/// Stored once every node of a cluster with topics has reported.
const SETTLED: &str = "settled";

/// The cleanup policy from before the files began to contradict each other. Until they agree, the
/// empty policy applies, but a missing line must not come to stand for that.
const BEFORE_CONFLICT: &str = "policy.before.conflict";

/// Stored keys without their prefix, and their new values. `None` deletes one.
type Changes = BTreeMap<String, Option<String>>;

/// Stores the defaults of a node whose registration `draft` has.
pub(crate) fn register(context: &Context<'_>, draft: &mut Draft<'_>, registration: &Registration) {
    // Release 0.8.0 reports nothing, and takes the cluster back to its `min.insync.replicas`.
    if registration.defaults.is_empty() {
        if context.image.have_all_reported {
            reconcile(draft, ConfigScope::AllBrokers);
        }
        return;
    }
    let before = context.image;
    let after = draft.image();
    let is_first = before.brokers().all(|(node, broker)| {
        // A standalone node registers no directories.
        node == registration.node && broker.directories.is_empty()
    });
    // A voter that has been taken out of the files is no longer awaited.
    let awaited = registration.voters.iter().filter(|&&node| {
        after.broker(node).is_none() && (is_first || before.awaited_voters().any(|it| it == node))
    });
    let awaited: Vec<String> = awaited.take(BROKERS_MAX).map(NodeId::to_string).collect();
    let awaited = (!awaited.is_empty()).then(|| awaited.join(","));
    let mut changes = Changes::from([(AWAITED_VOTERS.to_owned(), awaited)]);
    if broker_count(before) == 1 && broker_count(after) == 2 {
        let next = before.next_incarnation.to_string();
        changes.insert(GROWN_AT.to_owned(), Some(next));
    }
    let report = (registration.node, &registration.defaults);
    store(context, draft, report, changes);
    expect_protections(before, draft, registration);
}

/// Holds nodes that start together to each other's protections. None of them may have seen the
/// others' registrations when it checked its own file.
fn expect_protections(before: &Image, draft: &mut Draft<'_>, registration: &Registration) {
    let node = registration.node;
    if before.broker(node).is_some() {
        return;
    }
    let theirs = before.brokers().map(|it| before.reported_protections(it.0));
    set_expected(draft, node, theirs);
    // In a cluster that is in use, a protection is turned on node by node, maybe with a new one.
    if before.topic_count() == 0
        && let Some(own) = registration.defaults.get(PROTECTIONS)
    {
        for (other, _) in before.brokers() {
            let lists = before.expected_protections(other).into_iter();
            set_expected(draft, other, lists.chain([own.as_str()]));
        }
    }
}

/// Stops expecting what a node now has, and the kinds of protection in which no node exceeds it.
fn prune_expected(draft: &mut Draft<'_>) {
    let image = draft.image();
    let lists = image.brokers().map(|it| image.reported_protections(it.0));
    let held: BTreeSet<&str> = lists.flat_map(|it| it.split(',')).collect();
    let remaining = image.brokers().filter_map(|(node, _)| {
        let expected = image.expected_protections(node)?.split(',');
        let own = image.reported_protections(node);
        let lacking = held
            .iter()
            .filter(|it| !own.split(',').any(|has| has == **it));
        let kinds: Vec<&str> = lacking.map(|it| kind_of(it)).collect();
        let kept = expected.filter(|it| kinds.contains(&kind_of(it)));
        Some((node, Vec::from_iter(kept).join(",")))
    });
    for (node, list) in Vec::from_iter(remaining) {
        set_expected(draft, node, std::iter::once(list.as_str()));
    }
}

/// Returns a protection without the name of its listener, which its holders may change.
fn kind_of(protection: &str) -> &str {
    protection.split(" on ").next().unwrap_or_default()
}

/// Expects those protections of a node that are in one of the lists, but not in its own.
fn set_expected<'a>(draft: &mut Draft<'_>, node: NodeId, lists: impl Iterator<Item = &'a str>) {
    let image = draft.image();
    let own = image.reported_protections(node);
    let is_lacking = |it: &&str| !it.is_empty() && own.split(',').all(|has| has != *it);
    let mut lacking = BTreeSet::new();
    lacking.extend(lists.flat_map(|it| it.split(',')).filter(is_lacking));
    let mut text = Vec::from_iter(lacking).join(",");
    text.truncate(text.floor_char_boundary(CONFIG_VALUE_LENGTH_MAX));
    let value = (!text.is_empty()).then_some(text);
    let change = Changes::from([(EXPECTED_PROTECTIONS.to_owned(), value)]);
    let change = differences(image.broker_configs(node), change);
    push_configs(draft, ConfigScope::Broker(node), change);
}

/// Stores the defaults of a running node, which has registered with a controller that ignored them.
pub(crate) fn report(
    context: &Context<'_>,
    (node, epoch): (NodeId, BrokerEpoch),
    defaults: &Configs,
) -> Result<Decision, DecideError> {
    check_epoch(context.image, node, epoch)?;
    let mut draft = Draft::new(context);
    store(context, &mut draft, (node, defaults), Changes::new());
    Ok(draft.finish(Mode::Commit, Reply::ReportDefaults))
}

/// Derives the values that apply again, after `draft` has removed a node.
pub(crate) fn update(context: &Context<'_>, draft: &mut Draft<'_>) {
    let stored = context.image.stored_default(MIN_INSYNC_REPLICAS);
    let has_line = |image: &Image| {
        (image.all_reports()).any(|it| it.0 == MIN_INSYNC_REPLICAS && Some(it.1) == stored)
    };
    // No record depends on this value, and one that is too high would stop writes.
    let has_left = has_line(context.image) && !has_line(draft.image());
    let forgotten = has_left.then_some(MIN_INSYNC_REPLICAS);
    resolve(context, draft, forgotten, Changes::new());
    prune_expected(draft);
}

/// Stores a node's report, and then the values that apply together with `changes`.
fn store(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    (node, defaults): (NodeId, &Configs),
    mut changes: Changes,
) {
    let before = context.image;
    if all_stored(&before.all_brokers_configs).next().is_none() && broker_count(before) > 1 {
        changes.insert(
            UPGRADED_AT.to_owned(),
            Some(before.next_incarnation.to_string()),
        );
    }
    let earlier = before.reported_defaults(node);
    let mut own = Changes::new();
    own.extend(earlier.map(|(key, _)| (key.to_owned(), None)));
    own.insert(PROTECTIONS.to_owned(), None);
    for (key, value) in defaults {
        let is_known = key == PROTECTIONS || context.schema.keeps_more(key, value, value).is_some();
        if is_known && value.len() <= CONFIG_VALUE_LENGTH_MAX {
            own.insert(key.clone(), Some(value.clone()));
        }
    }
    // A standalone node has a single replica, and needs no record at each start.
    let broker = draft.image().broker(node);
    let run = broker
        .filter(|it| !it.directories.is_empty())
        .map(|it| it.run);
    own.insert(
        REPORTED_BY.to_owned(),
        run.map(|it| run_number(it).to_string()),
    );
    let own = differences(before.broker_configs(node), own);
    push_configs(draft, ConfigScope::Broker(node), own);
    resolve(context, draft, None, changes);
    prune_expected(draft);
}

/// Stores the values that apply, without regard to the present one of the key `forgotten`.
fn resolve(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    forgotten: Option<&str>,
    mut changes: Changes,
) {
    let is_settled = is_settled(context.image);
    if is_settled {
        changes.insert(SETTLED.to_owned(), Some(true.to_string()));
    }
    let image = draft.image();
    let keeps_more = |key, one, other| (context.schema.keeps_more(key, one, other)).unwrap_or(one);
    let mut in_a_file = BTreeSet::new();
    in_a_file.extend(
        image
            .all_reports()
            .filter(|it| it.1 != UNSET)
            .map(|it| it.0),
    );
    let present_of = |key: &str| match image.stored_default(key) {
        Some("") => image.stored_default(BEFORE_CONFLICT).unwrap_or(""),
        stored => stored.filter(|_| forgotten != Some(key)).unwrap_or(UNSET),
    };
    let mut values = BTreeMap::new();
    for (key, value) in image.all_reports() {
        let present = present_of(key);
        let with_default = keeps_more(key, present, UNSET);
        let value = match value {
            UNSET if mutants::is_on(Mutant::MissingLineIsDefault) => UNSET,
            UNSET if in_a_file.contains(key) && is_settled => present,
            UNSET if in_a_file.contains(key) || !with_default.is_empty() => with_default,
            // Of two cleanup policies, neither may keep more. To apply none would fill the disks.
            UNSET if image.topic_count() > 0 => present,
            given => given,
        };
        let known = values.entry(key).or_insert(value);
        if !mutants::is_on(Mutant::FirstFileWins) {
            *known = keeps_more(key, known, value);
        }
    }
    let conflict = (values.iter())
        .find(|&(&key, value)| value.is_empty() && image.all_reports().all(|it| it != (key, "")));
    let before = conflict.map(|it| if is_settled { present_of(it.0) } else { UNSET });
    changes.insert(BEFORE_CONFLICT.to_owned(), before.map(str::to_owned));
    let min_isr = (values.get(MIN_INSYNC_REPLICAS)).and_then(|it| min_isr_change(image, it));
    changes.extend((values.iter()).map(|(&key, &it)| (key.to_owned(), Some(it.to_owned()))));
    let mut changes = differences(Some(&image.all_brokers_configs), changes);
    changes.extend(min_isr);
    push_configs(draft, ConfigScope::AllBrokers, changes);
}

fn is_settled(image: &Image) -> bool {
    let has_reported = |(node, _)| image.reported_defaults(node).next().is_some();
    image.stored_default(SETTLED).is_some()
        || (image.topic_count() > 0
            && image.awaited_voters().next().is_none()
            && image.brokers().all(has_reported))
}

/// Leaders of every release read `min.insync.replicas` under its own name. That config follows the
/// files, unless an operator has set it.
fn min_isr_change(image: &Image, next: &str) -> Option<(String, Option<String>)> {
    let enforced = image.all_brokers_configs.get(MIN_INSYNC_REPLICAS);
    let enforced = enforced.map_or(UNSET, String::as_str);
    let present = image.stored_default(MIN_INSYNC_REPLICAS).unwrap_or(UNSET);
    let value = (next != UNSET).then(|| next.to_owned());
    let is_copy = enforced == present && image.stored_default(OPERATORS_MIN_ISR) != Some(enforced);
    ((is_copy || enforced == UNSET) && enforced != next)
        .then(|| (MIN_INSYNC_REPLICAS.to_owned(), value))
}

/// Returns the changes that have an effect on `configs`, with their full names.
fn differences(configs: Option<&Configs>, changes: Changes) -> Vec<(String, Option<String>)> {
    let named = (changes.into_iter()).map(|(key, value)| (format!("{STORED}{key}"), value));
    let differs = |(name, value): &(String, Option<String>)| {
        configs.and_then(|it| it.get(name)) != value.as_ref()
    };
    named.filter(differs).collect()
}

fn broker_count(image: &Image) -> usize {
    let brokers = image.brokers();
    brokers.filter(|it| !it.1.is_dedicated_controller()).count()
}
