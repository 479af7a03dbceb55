//! Requests for ACLs, SCRAM credentials and quotas.

use bytes::Bytes;
use wire::api::ApiKey;

use super::state::{Generator, NAMES, name};
use crate::tree::{Tree, body};

/// Valid and invalid quota keys and values. None is low enough to throttle a script.
const QUOTAS: [(&str, f64); 10] = [
    ("producer_byte_rate", 1_048_576.0),
    ("consumer_byte_rate", 2_097_152.0),
    ("request_percentage", 200.0),
    ("controller_mutation_rate", 5_000.0),
    ("connection_creation_rate", 5_000.0),
    ("connection_creation_rate", 1.5),
    ("producer_byte_rate", -1.0),
    ("producer_byte_rate", 0.0),
    ("consumer_byte_rate", 1.5),
    ("no_such_quota", 1.0),
];

/// An address from the documentation range, which no client connects from.
const ADDRESS: &str = "192.0.2.1";

/// The quota keys for clients and users. Those for IP addresses follow.
const CLIENT_QUOTAS: &[&str] = &[
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
];
const ADDRESS_QUOTAS: &[&str] = &["connection_creation_rate"];

impl Generator {
    /// Adds a random security or quota request.
    pub(super) fn security_step(&mut self) {
        match self.rng.below(10) {
            0 => self.describe_acls(),
            1 => self.create_acls(),
            2 => self.delete_acls(),
            3 | 4 => self.describe_credentials(),
            5 | 6 => self.alter_credentials(),
            7 => self.describe_quotas(),
            _ => self.alter_quotas(),
        }
    }

    /// Deletes all credentials and quotas that a script can create, so that the next script finds
    /// none.
    pub(super) fn reset_security(&mut self) {
        for mechanism in [1_i8, 2] {
            let deletions: Vec<Tree> = (0..NAMES)
                .map(|number| body! { name: name(number), mechanism: mechanism })
                .collect();
            self.send_admin(
                ApiKey::AlterUserScramCredentials,
                body! { deletions: deletions },
            );
        }
        let addresses = [None, Some(ADDRESS)].map(|address| vec![entity_part("ip", address)]);
        let addresses = addresses.map(|address| removal(address, ADDRESS_QUOTAS));
        let clients = clients().into_iter();
        let clients = clients.map(|client| removal(client, CLIENT_QUOTAS));
        let entries: Vec<Tree> = clients.chain(addresses).collect();
        self.send_admin(ApiKey::AlterClientQuotas, body! { entries: entries });
        self.send_admin(ApiKey::DescribeClientQuotas, body! {});
    }

    fn acl_filter(&mut self) -> Tree {
        body! {
            resource_type_filter: self.rng.choose(&[1_i8, 2, 3, 4]),
            resource_name_filter: self.rng.choose(&[None, Some("name")]),
            pattern_type_filter: self.rng.choose(&[1_i8, 2, 3, 4]),
            principal_filter: self.rng.choose(&[None, Some("User:name")]),
            host_filter: self.rng.choose(&[None, Some("*")]),
            operation: self.rng.choose(&[1_i8, 2, 3]),
            permission_type: self.rng.choose(&[1_i8, 2, 3]),
        }
    }

    fn describe_acls(&mut self) {
        let filter = self.acl_filter();
        self.send_admin(ApiKey::DescribeAcls, filter);
    }

    fn create_acls(&mut self) {
        let count = self.rng.choose(&[0, 1, 2]);
        let creation = |generator: &mut Self| {
            body! {
                resource_type: generator.rng.choose(&[2_i8, 3]),
                resource_name: "name",
                resource_pattern_type: generator.rng.choose(&[3_i8, 4]),
                principal: generator.rng.choose(&["User:name", "nonsense", ""]),
                host: "*",
                operation: generator.rng.choose(&[3_i8, 4]),
                permission_type: generator.rng.choose(&[2_i8, 3]),
            }
        };
        let creations: Vec<Tree> = (0..count).map(|_| creation(self)).collect();
        self.send_admin(ApiKey::CreateAcls, body! { creations: creations });
    }

    fn delete_acls(&mut self) {
        let count = self.rng.choose(&[0, 1, 2]);
        let filters: Vec<Tree> = (0..count).map(|_| self.acl_filter()).collect();
        self.send_admin(ApiKey::DeleteAcls, body! { filters: filters });
    }

    fn describe_credentials(&mut self) {
        let count = self.rng.choose(&[1, 1, 2]);
        // Never request all users, because earlier runs may have left some behind.
        let users: Vec<Tree> = (0..count)
            .map(|_| body! { name: self.any_name() })
            .collect();
        self.send_admin(ApiKey::DescribeUserScramCredentials, body! { users: users });
    }

    fn alter_credentials(&mut self) {
        let deletion = |generator: &mut Self| {
            body! { name: generator.any_name(), mechanism: generator.rng.choose(&[1_i8, 2, 0, 9]) }
        };
        let upsertion = |generator: &mut Self| {
            body! {
                name: generator.any_name(),
                mechanism: generator.rng.choose(&[1_i8, 2, 1, 2, 0, 9]),
                iterations: generator.rng.choose(&[4096, 8192, 4095, 16_385, 0, -1]),
                salt: Bytes::from_static(b"salt"),
                salted_password: Bytes::from_static(b"0123456789abcdef0123456789abcdef"),
            }
        };
        let deletions: Vec<Tree> = (0..self.rng.choose(&[0, 1, 1, 2]))
            .map(|_| deletion(self))
            .collect();
        let upsertions: Vec<Tree> = (0..self.rng.choose(&[0, 1, 1, 2]))
            .map(|_| upsertion(self))
            .collect();
        let body = body! { deletions: deletions, upsertions: upsertions };
        self.send_admin(ApiKey::AlterUserScramCredentials, body);
    }

    /// Returns a name for a quota entity of type `kind`.
    fn any_quota_name(&mut self, kind: &str) -> String {
        if kind == "ip" && !self.rng.once_in(4) {
            return ADDRESS.to_owned();
        }
        self.any_name()
    }

    fn describe_quotas(&mut self) {
        let component = |generator: &mut Self| {
            let kind =
                generator
                    .rng
                    .choose(&["client-id", "client-id", "user", "ip", "nonsense", ""]);
            let name = generator.any_quota_name(kind);
            let match_type = generator.rng.choose(&[0_i8, 0, 1, 2, 3]);
            let name = if match_type == 0 || generator.rng.once_in(8) {
                Tree::from(name)
            } else {
                Tree::Null
            };
            body! { entity_type: kind, match_type: match_type, match_: name }
        };
        let count = self.rng.choose(&[0, 1, 1, 2]);
        let components: Vec<Tree> = (0..count).map(|_| component(self)).collect();
        let body = body! { components: components, strict: self.rng.once_in(2) };
        self.send_admin(ApiKey::DescribeClientQuotas, body);
    }

    fn alter_quotas(&mut self) {
        let entry = |generator: &mut Self| {
            let kinds: [&[&str]; 9] = [
                &["client-id"],
                &["client-id"],
                &["user"],
                &["user", "client-id"],
                &["ip"],
                &["ip", "user"],
                &["nonsense"],
                &[""],
                &[],
            ];
            let kinds = generator.rng.choose(&kinds);
            let entity_part = |generator: &mut Self, kind: &str| {
                let name = generator.any_quota_name(kind);
                let name = (!generator.rng.once_in(4)).then_some(name);
                body! { entity_type: kind, entity_name: name }
            };
            let entity: Vec<Tree> = kinds
                .iter()
                .map(|kind| entity_part(generator, kind))
                .collect();
            let count = generator.rng.choose(&[0, 1, 1, 2]);
            let op = |generator: &mut Self| {
                let (key, value) = generator.rng.choose(&QUOTAS);
                body! { key: key, value: value, remove: generator.rng.once_in(3) }
            };
            let ops: Vec<Tree> = (0..count).map(|_| op(generator)).collect();
            body! { entity: entity, ops: ops }
        };
        let count = self.rng.choose(&[0, 1, 1, 2]);
        let entries: Vec<Tree> = (0..count).map(|_| entry(self)).collect();
        let validate_only = self.rng.once_in(3);
        self.send_admin(
            ApiKey::AlterClientQuotas,
            body! { entries: entries, validate_only: validate_only },
        );
    }
}

/// Returns one component of a quota entity. Without a name, it is the default entity of its type.
fn entity_part(kind: &str, name: Option<&str>) -> Tree {
    body! { entity_type: kind, entity_name: name }
}

/// Returns every client and user entity that a script can set quotas on.
fn clients() -> Vec<Vec<Tree>> {
    let names: Vec<String> = (0..NAMES).map(name).collect();
    let named = names.iter().map(|name| Some(name.as_str()));
    let names: Vec<Option<&str>> = named.chain([None]).collect();
    let mut clients = Vec::new();
    for &client in &names {
        clients.push(vec![entity_part("client-id", client)]);
        clients.push(vec![entity_part("user", client)]);
        for &user in &names {
            clients.push(vec![
                entity_part("client-id", client),
                entity_part("user", user),
            ]);
        }
    }
    clients
}

/// Returns an entry that removes the given quotas from `entity`.
fn removal(entity: Vec<Tree>, keys: &[&str]) -> Tree {
    let ops = keys.iter().map(|key| body! { key: *key, remove: true });
    body! { entity: entity, ops: ops.collect::<Vec<Tree>>() }
}
