//! The top level of script generation, which consists of setup, a random walk and cleanup.

use rng::Rng;
use wire::api::ApiKey;

use super::model::Group;
use super::state::{GROUPS, Generator, TOPICS, group_name, stable_topic, topic_name};
use crate::script::{ADMIN_CONNECTION, Nodes, Script};
use crate::tree::body;

/// A category of requests. `--only` restricts a run to some of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Theme {
    /// Group membership and group queries.
    Groups,
    /// Committed offsets and transactions.
    Offsets,
    /// Topics, partitions and configs.
    Topics,
    /// Produce, fetch and log queries.
    Records,
    /// Cluster administration, security and quotas.
    Cluster,
}

impl Theme {
    /// Every theme with its command-line name.
    pub(crate) const ALL: &[(&'static str, Self)] = &[
        ("groups", Self::Groups),
        ("offsets", Self::Offsets),
        ("topics", Self::Topics),
        ("records", Self::Records),
        ("cluster", Self::Cluster),
    ];
}

/// Generates the script for a seed, with at least `steps` steps.
pub(crate) fn script(seed: u64, steps: usize, themes: &[Theme], nodes: Nodes) -> Script {
    let mut generator = Generator {
        rng: Rng::from_state(seed),
        nodes,
        steps: Vec::new(),
        groups: (0..GROUPS)
            .map(|index| Group::new(index, group_name(index)))
            .collect(),
        created: [None; TOPICS],
        others: Vec::new(),
        names_next: 0,
        deleted: false,
        producers: Vec::new(),
        stable_end: 0,
    };
    generator.begin();
    while generator.steps.len() < steps {
        match generator.rng.choose(themes) {
            Theme::Groups => generator.group_step(),
            Theme::Offsets if generator.rng.once_in(60) => generator.transaction_step(),
            Theme::Offsets => generator.offset_step(),
            Theme::Topics if generator.rng.once_in(3) => generator.config_step(),
            Theme::Topics => generator.topic_step(),
            Theme::Records if generator.rng.once_in(3) => generator.fetch_step(),
            Theme::Records => generator.record_step(),
            Theme::Cluster if generator.rng.once_in(2) => generator.security_step(),
            Theme::Cluster => generator.cluster_step(),
        }
    }
    generator.end();
    Script {
        seed,
        steps: generator.steps,
    }
}

impl Generator {
    /// Creates the initial topics and produces a first batch.
    fn begin(&mut self) {
        let kept = body! { name: stable_topic(), num_partitions: 1, replication_factor: 1 };
        self.create_by_ids(kept);
        self.others.push(stable_topic());
        for index in 0..TOPICS - 1 {
            let count = i32::try_from(index + 1).unwrap_or(1);
            let topic =
                body! { name: topic_name(index), num_partitions: count, replication_factor: 1 };
            self.created[index] = Some(self.create_by_ids(topic));
        }
        self.produce_step();
    }

    /// Deletes the state that could affect a later run.
    fn end(&mut self) {
        for index in 0..GROUPS {
            self.remove_all_members(index);
        }
        let mut names: Vec<String> = (0..GROUPS).map(group_name).collect();
        // This is the only group whose ID does not contain the run's name.
        names.push(String::new());
        self.send_admin(ApiKey::DeleteGroups, body! { groups_names: names });
        let mut names: Vec<String> = (0..TOPICS).map(topic_name).collect();
        self.others.sort_unstable();
        self.others.dedup();
        names.append(&mut self.others);
        let body = body! { topic_names: names, timeout_ms: 20_000 };
        self.send_within(ADMIN_CONNECTION, ApiKey::DeleteTopics, (1, 5), body);
        self.reset_security();
        self.reset_configs();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use wire::schema::{Field, Kind};

    use super::*;
    use crate::messages;
    use crate::script::{Due, Step};
    use crate::tree::Tree;

    const ALL: [Theme; 5] = [
        Theme::Groups,
        Theme::Offsets,
        Theme::Topics,
        Theme::Records,
        Theme::Cluster,
    ];

    #[test]
    fn the_seed_determines_the_script() {
        assert_eq!(
            script(7, 200, &ALL, Nodes::One),
            script(7, 200, &ALL, Nodes::One)
        );
        assert_ne!(
            script(7, 200, &ALL, Nodes::One),
            script(8, 200, &ALL, Nodes::One)
        );
    }

    #[test]
    fn every_supported_version_is_requested() {
        let mut requested = BTreeSet::new();
        for seed in 0..60 {
            let script = script(seed, 400, &ALL, Nodes::One);
            requested.extend(
                script
                    .steps
                    .iter()
                    .map(|step| (step.api.key, step.api.version)),
            );
        }
        for api in crate::coverage::scripted_apis() {
            for version in api.served.min..=api.served.max {
                assert!(
                    requested.contains(&(api.key, version)),
                    "{} {version}",
                    api.name
                );
            }
        }
    }

    #[test]
    fn requests_use_only_known_field_names() {
        for seed in 0..40 {
            for step in script(seed, 300, &ALL, Nodes::Three).steps {
                assert_known_fields(&step.body, messages::of(step.api.key).request, &step);
            }
        }
    }

    fn assert_known_fields(tree: &Tree, fields: &'static [Field], step: &Step) {
        let Tree::Fields(named) = tree else { return };
        for (name, value) in named {
            let field = fields.iter().find(|field| field.name == *name);
            let field = field.unwrap_or_else(|| panic!("{name} in {step}"));
            let element = match field.kind {
                Kind::Array { of } => *of,
                other => other,
            };
            let Kind::Structure { fields: below } = element else {
                continue;
            };
            match value {
                Tree::List(elements) => elements
                    .iter()
                    .for_each(|e| assert_known_fields(e, below, step)),
                other => assert_known_fields(other, below, step),
            }
        }
    }

    #[test]
    fn a_parked_request_is_released_before_its_connection_is_reused() {
        for seed in 0..100 {
            let mut parked: Vec<(usize, usize)> = Vec::new();
            for step in script(seed, 300, &ALL, Nodes::Three).steps {
                assert!(
                    parked
                        .iter()
                        .all(|(_, connection)| *connection != step.connection),
                    "{step}"
                );
                if step.due != Due::Now {
                    parked.push((step.id, step.connection));
                }
                for id in &step.releases {
                    assert!(parked.iter().any(|(parked, _)| parked == id), "{step}");
                }
                parked.retain(|(id, _)| !step.releases.contains(id));
            }
            assert!(parked.is_empty(), "seed {seed}: {parked:?}");
        }
    }
}
