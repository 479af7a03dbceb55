//! Compares and copies the configs of groups, for `riverrun mirror access`.

use client::admin::{Config, ConfigChange, ConfigResource};
use client::blocking::{Admin, Cluster, Peer};
use client::{BrokerError, Error};
use config::dead_letters::{COPY_RECORD, TOPIC_NAME};
use mirror::Side;
use wire::messages::describe_configs::RESOURCE_GROUP;
use wire::messages::list_config_resources;

use super::pair::Pair;
use crate::config::warn_if_ineffective;
use crate::connect::describe_error;
use crate::failure::{Failure, print_stderr};

/// A share group starts over on the target, so with `earliest` it would run every job again.
const OFFSET_RESET: &str = "share.auto.offset.reset";

/// The configs that one group lacks on the target.
#[derive(Debug)]
pub(super) struct GroupConfigs {
    pub(super) group: String,
    pub(super) changes: Vec<ConfigChange>,
}

/// Returns the configs to copy and the number of groups whose configs cannot be read. Warns of
/// those that are left out.
pub(super) fn missing(pair: &mut Pair) -> Result<(Vec<GroupConfigs>, usize), Failure> {
    let mut missing = Vec::new();
    let mut unread = 0;
    for group in pair.on(Side::Source, configured_groups)? {
        let resource = ConfigResource::Group(group.clone());
        let theirs = Admin::new(&mut pair.source).configs(&resource);
        let ours = Admin::new(&mut pair.target).configs(&resource);
        match (theirs, ours) {
            (Ok(theirs), Ok(ours)) => {
                let changes = changes(&group, theirs, &ours);
                if !changes.is_empty() {
                    missing.push(GroupConfigs { group, changes });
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
    Ok((missing, unread))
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
            Some(_) if name == OFFSET_RESET => "it could make the group run finished jobs again",
            // The copies would have the permissions of this command, and not of their owner.
            Some(_) if [TOPIC_NAME, COPY_RECORD].contains(&name.as_str()) => {
                "dead letters are written with the permissions of the user who sets it"
            }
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
        result = result.and(altered);
    }
    Ok(result?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configs_that_would_repeat_jobs_or_borrow_permissions_are_left_out() {
        let names = [
            OFFSET_RESET,
            TOPIC_NAME,
            COPY_RECORD,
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
        assert_eq!(changed, names[3..]);
    }
}
