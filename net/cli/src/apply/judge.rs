//! Finds a broker on which a change to a topic does harm. Brokers can have different defaults, and
//! can disagree about the topic's own configs.

use std::iter;

use config::readable;

use super::manifest::Topic;
use super::observed::{self, Configs};
use crate::harm::{self, Harm};

/// Describes the change of a config as the first broker sees it on which it does harm.
pub(super) fn config(
    key: &str,
    wanted: &Topic,
    actual: &observed::Topic,
) -> (String, Option<Harm>) {
    let unknown = Configs::new();
    let judge_on = |before: &Configs, inherited: &Configs, place: &str| {
        // The request contains only the configs that differ on the bootstrap broker.
        let own = |key: &str| match wanted.configs.get(key).map(|it| &it.value) {
            new if new == actual.own.get(key) => before.get(key),
            new => new,
        };
        let after = |key: &str| own(key).or_else(|| inherited.get(key)).map(String::as_str);
        let old = before.get(key);
        let default = inherited.get(key);
        let show = |value: Option<&String>| match (value, default) {
            (Some(value), _) => readable(key, value),
            (None, Some(value)) => format!("the default of {}{place}", readable(key, value)),
            (None, None) => format!("the default{place}"),
        };
        let doubt = if *before == actual.own {
            ""
        } else {
            ", but the brokers disagree about the topic"
        };
        let text = format!("{key} = {} (was {}{doubt})", show(own(key)), show(old));
        let harm = harm::of_change(key, old.or(default).map(String::as_str), &after);
        let is_set = |key: &str| (before.contains_key(key), own(key).is_some());
        (
            text,
            harm::of_window(key, &is_set, after("durability")).unwrap_or(harm),
        )
    };
    let mut views = Vec::new();
    for before in iter::once(&actual.own).chain(&actual.disputed) {
        for (node, inherited) in &actual.inherited_on {
            views.push(match inherited {
                Some(it) if it.get(key) == actual.inherited.get(key) => judge_on(before, it, ""),
                Some(it) => judge_on(before, it, &format!(" on broker {node}")),
                None => judge_on(
                    before,
                    &unknown,
                    &format!(" on the unavailable broker {node}"),
                ),
            });
        }
    }
    let worst = views.into_iter().min_by_key(|it| it.1.is_none());
    worst.unwrap_or_else(|| judge_on(&actual.own, &unknown, ""))
}

/// Describes the most harmful default that new partitions can inherit from a broker without a
/// replica. A default does no new harm if one of the current replicas is no better off.
pub(super) fn placement(wanted: &Topic, actual: &observed::Topic) -> Option<(String, Harm)> {
    let mut current: Vec<&Configs> = actual.inherited_on.values().flatten().collect();
    if current.is_empty() {
        current.push(&actual.inherited);
    }
    let mut found = Vec::new();
    for (node, inherited) in &actual.inherited_elsewhere {
        let Some(inherited) = inherited else {
            let text = format!("the defaults of the unavailable broker {node}");
            found.push((text, Harm::Deletion));
            continue;
        };
        let own = |key: &str| wanted.configs.get(key).map(|it| &it.value);
        let after = |key: &str| own(key).or_else(|| inherited.get(key)).map(String::as_str);
        let keys = inherited.keys().chain(actual.own.keys());
        for key in keys.filter(|it| own(it).is_none()) {
            let harms = current.iter().map(|defaults| {
                let before = actual.own.get(key).or_else(|| defaults.get(key));
                // If the defaults are equal, `config` has judged the change.
                harm::of_change(key, before.map(String::as_str), &after)
                    .filter(|_| defaults.get(key) != inherited.get(key))
            });
            if let Some(harm) = harms.reduce(Option::and).flatten() {
                let value =
                    after(key).map_or_else(|| "the default".to_owned(), |it| readable(key, it));
                found.push((format!("{key} = {value} from broker {node}"), harm));
            }
        }
    }
    found.into_iter().min_by_key(|it| it.1 == Harm::Durability)
}
