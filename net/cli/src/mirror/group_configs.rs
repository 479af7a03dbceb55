//! Compares and copies the configs of groups, for `riverrun mirror access`.

use client::admin::{Config, ConfigChange, ConfigResource};
use client::blocking::{Admin, Cluster, Peer};
use client::{BrokerError, Error};
use config::dead_letters::{COPY_RECORD, TOPIC_NAME};
use mirror::Side;
use wire::messages::describe_configs::RESOURCE_GROUP;
use wire::messages::list_config_resources;

use super::args::{Clusters, Selection};
use super::pair::Pair;
use crate::config::warn_if_ineffective;
use crate::connect::describe_error;
use crate::failure::{Failure, print_stderr};

/// The configs that one group lacks on the target.
#[derive(Debug)]
pub(super) struct GroupConfigs {
    pub(super) group: String,
    pub(super) changes: Vec<ConfigChange>,
    /// Whether these are its dead-letter configs, whose refusal stops a promotion instead.
    is_for_dead_letters: bool,
}

/// Returns the configs to copy and the number of groups whose configs cannot be read. Warns of
/// those that are left out.
pub(super) fn missing(
    clusters: &Clusters,
    pair: &mut Pair,
) -> Result<(Vec<GroupConfigs>, usize), Failure> {
    let mut missing = Vec::new();
    let mut unread = 0;
    let mut with_dead_letters = Vec::new();
    for group in pair.on(Side::Source, configured_groups)? {
        let resource = ConfigResource::Group(group.clone());
        let theirs = Admin::new(&mut pair.source).configs(&resource);
        let ours = Admin::new(&mut pair.target).configs(&resource);
        match (theirs, ours) {
            (Ok(theirs), Ok(ours)) => {
                if theirs.iter().any(|it| it.is_own && it.name == TOPIC_NAME) {
                    with_dead_letters.push(group.clone());
                }
                let changes = changes(&group, theirs, &ours);
                if !changes.is_empty() {
                    missing.push(GroupConfigs {
                        group,
                        changes,
                        is_for_dead_letters: false,
                    });
                }
            }
            (Err(error), _) | (_, Err(error)) => {
                unread += 1;
                print_stderr(&format!(
                    "warning: the configs of group {group}, such as share.isolation.level, are not \
                     copied: {}",
                    describe_error(&error)
                ));
            }
        }
    }
    if !with_dead_letters.is_empty() {
        missing.extend(missing_for_dead_letters(clusters, with_dead_letters)?);
    }
    Ok((missing, unread))
}

fn missing_for_dead_letters(
    clusters: &Clusters,
    groups: Vec<String>,
) -> Result<Vec<GroupConfigs>, Failure> {
    let options = clusters.options(&Selection::default())?;
    let found = clusters.finish(mirror::missing_dead_letter_configs(options, groups))?;
    let found = found.unwrap_or_else(|problem| {
        print_stderr(&format!(
            "warning: no dead-letter topic is copied: {problem}"
        ));
        Vec::new()
    });
    let change = |(name, value)| ConfigChange {
        name,
        value: Some(value),
    };
    let configs = |(group, settings): (String, Vec<_>)| GroupConfigs {
        group,
        changes: settings.into_iter().map(change).collect(),
        is_for_dead_letters: true,
    };
    Ok(found.into_iter().map(configs).collect())
}

fn configured_groups(cluster: &mut Cluster) -> Result<Vec<String>, Failure> {
    let request = list_config_resources::Request {
        resource_types: vec![RESOURCE_GROUP],
    };
    match cluster.call(Peer::Any, &request) {
        Ok(response) => {
            BrokerError::check(response.error_code, None)?;
            let resources = response.config_resources.into_iter();
            Ok(resources.map(|it| it.resource_name).collect())
        }
        // An older cluster cannot list them, and its classic groups have no configs.
        Err(Error::UnsupportedApi { .. } | Error::Unencodable(_)) => {
            let mut groups = Admin::new(cluster).list_groups()?;
            groups.retain(|it| !matches!(it.group_type.as_str(), "" | "classic"));
            Ok(groups.into_iter().map(|it| it.id).collect())
        }
        Err(error) => Err(error.into()),
    }
}

fn changes(group: &str, theirs: Vec<Config>, ours: &[Config]) -> Vec<ConfigChange> {
    let mut changes = Vec::new();
    for Config { name, value, .. } in theirs.into_iter().filter(|it| it.is_own) {
        let reason = match ours.iter().find(|it| it.name == name) {
            Some(it) if it.value == value => continue,
            // Without their owner, these would lend the group the permissions of this command.
            Some(_) if [TOPIC_NAME, COPY_RECORD].contains(&name.as_str()) => continue,
            Some(_) => {
                changes.push(ConfigChange { name, value });
                continue;
            }
            None => "the target does not know it",
        };
        print_stderr(&format!(
            "warning: {name} of group {group} is not copied, because {reason}"
        ));
    }
    changes
}

/// Tries every group, and returns the first failure.
pub(super) fn copy(target: &mut Cluster, missing: &[GroupConfigs]) -> Result<(), Failure> {
    let mut result = Ok(());
    for it in missing {
        let resource = ConfigResource::Group(it.group.clone());
        let altered = Admin::new(target).alter_configs(&resource, &it.changes);
        warn_if_ineffective(target, &resource);
        match altered {
            Err(error) if it.is_for_dead_letters => print_stderr(&format!(
                "warning: the dead-letter topic of group {} is not copied: {}",
                it.group,
                describe_error(&error)
            )),
            altered => result = result.and(altered),
        }
    }
    Ok(result?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configs_that_would_borrow_permissions_are_left_out() {
        let names = [
            TOPIC_NAME,
            COPY_RECORD,
            "share.auto.offset.reset",
            "share.isolation.level",
        ];
        let configs = |value: &str| {
            names.map(|name| Config {
                name: name.to_owned(),
                value: Some(value.to_owned()),
                is_own: true,
                source: client::admin::ConfigSource::Default,
                default: None,
                is_read_only: false,
                is_secret: false,
            })
        };
        let changes = changes("g", configs("theirs").into(), &configs("ours"));
        let changed: Vec<_> = changes.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(changed, names[2..]);
    }
}
