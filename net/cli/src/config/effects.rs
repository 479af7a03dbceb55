//! Tells the user which of the configs on a topic, group or broker have no effect.

use client::admin::{Config, ConfigResource};
use client::blocking::{Admin, Cluster};
use config::{broker_config_warning, group_config_warning, topic_config_warning};

use crate::failure::print_stderr;

/// Warns after a change. The change has succeeded, so a failure to read the configs is no error.
pub(crate) fn warn_if_ineffective(cluster: &mut Cluster, resource: &ConfigResource) {
    if let Ok(configs) = Admin::new(cluster).configs(resource) {
        warn_about(cluster, resource, &configs);
    }
}

/// Like [`warn_if_ineffective`], with all the configs of the resource.
pub(super) fn warn_about(cluster: &mut Cluster, resource: &ConfigResource, configs: &[Config]) {
    let value = |name: &str| configs.iter().find(|it| it.name == name)?.value.clone();
    let warning = |config: &Config| match resource {
        ConfigResource::Topic(topic) => topic_config_warning(topic, &config.name, &value),
        ConfigResource::Group(_) => group_config_warning(&config.name, config.value.as_ref()?),
        _ => broker_config_warning(&config.name, config.value.as_ref()?),
    };
    let own = configs.iter().filter(|it| it.is_own);
    let warnings: Vec<String> = own.filter_map(warning).collect();
    if !warnings.is_empty() && is_riverrun(cluster, resource, configs) {
        for warning in warnings {
            print_stderr(&format!("warning: {}: {warning}", resource.subject()));
        }
    }
}

/// Other brokers may honour what riverrun ignores. They lack the config `durability`.
fn is_riverrun(cluster: &mut Cluster, resource: &ConfigResource, configs: &[Config]) -> bool {
    let has_durability = |all: &[Config]| all.iter().any(|it| it.name == "durability");
    match (resource, cluster.metadata().brokers.keys().next().copied()) {
        // The cluster-wide resource lists only the keys that are set, and a group has no such config.
        (ConfigResource::Brokers | ConfigResource::Group(_), Some(node)) => {
            let all = Admin::new(cluster).configs(&ConfigResource::Broker(node));
            all.is_ok_and(|it| has_durability(&it))
        }
        _ => has_durability(configs),
    }
}
