//! Finds the topics that the names and patterns of `consume` select.

use std::collections::BTreeSet;

use client::blocking::Cluster;
use regex::Regex;

use super::args::Consume;
use crate::failure::Failure;

/// Fails for a pattern that matches no topic. Internal topics are read only by name.
pub(super) fn selected_topics(
    args: &Consume,
    cluster: &mut Cluster,
) -> Result<Vec<String>, Failure> {
    let mut names = BTreeSet::new();
    for given in &args.topics {
        // No topic name has a caret, with which librdkafka marks a pattern.
        if !args.regex && !given.starts_with('^') {
            names.extend(given.split(',').map(str::to_owned));
            continue;
        }
        let pattern = Regex::new(given).map_err(|error| {
            let text = error.to_string();
            let reason = text.rsplit("error: ").next().unwrap_or_default();
            format!("{given} is not a regular expression: {reason}")
        })?;
        cluster.refresh(None, false)?;
        let topics = cluster.metadata().topics.iter();
        let mut found = topics
            .filter(|(name, it)| !it.internal && pattern.is_match(name))
            .peekable();
        if found.peek().is_none() {
            return Err(format!("no topic matches {given}; see: riverrun topic list").into());
        }
        names.extend(found.map(|(name, _)| name.clone()));
    }
    Ok(names.into_iter().collect())
}
