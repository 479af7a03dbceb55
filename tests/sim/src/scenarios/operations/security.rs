//! Changes ACLs and users during the faults, and asks every node what it decides. `rules` has the
//! check.
//!
//! The nodes of such a run allow everyone to use resources without ACLs, so the rest of the workload
//! passes through the authorizer too, and a node that has lost an ACL allows too much.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use sasl::scram::{Hash, salted_password};
use types::{ErrorCode, Monotonic, NodeId};
use wire::messages::{
    alter_user_scram_credentials as users, create_acls, delete_acls,
    describe_user_scram_credentials, incremental_alter_configs as configs,
};

use super::caller::Caller;
use super::rules::{Change, Entry, Kind, user_name};
use crate::harness::caller::REQUEST_TIMEOUT;

/// The settings of the nodes in a run that changes ACLs.
pub(super) const SETTINGS: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
];

/// The protocol codes for a topic, all operations, a Deny, and SCRAM-SHA-256.
const TOPIC: i8 = 2;
const ALL: i8 = 2;
const DENY: i8 = 2;
const SHA_256: i8 = 1;

const FORBIDDEN: i16 = ErrorCode::TopicAuthorizationFailed as i16;

/// Changes entries while the operators are at work. Runs until the simulation ends.
pub(super) async fn change(mut caller: Caller) {
    loop {
        runtime::sleep(Duration::from_millis(caller.rng.between(20, 400))).await;
        if caller.state.operators_paused.get() {
            continue;
        }
        caller.state.operators_busy.update(|busy| busy + 1);
        change_one(&mut caller).await;
        caller.state.operators_busy.update(|busy| busy - 1);
    }
}

async fn change_one(caller: &mut Caller) {
    let change = Change {
        sent: runtime::now(),
        acknowledged: None,
    };
    let (deleted, created) = {
        let entries = &mut caller.state.rules.borrow_mut().entries;
        // A creation without a response may still take effect, so that entry is never deleted.
        let is_deletable = |it: &Entry| it.creation.acknowledged.is_some() && it.deletion.is_none();
        let (index, next) = (caller.rng.index(2 * entries.len() + 1), entries.len());
        let (deleted, kind) =
            if let Some(entry) = entries.get_mut(index).filter(|it| is_deletable(it)) {
                entry.deletion = Some(change);
                let is_replaced = matches!(entry.kind, Kind::Password(_)) && caller.rng.percent(60);
                (Some(index), is_replaced.then_some(entry.kind))
            } else {
                let kinds = [Kind::Deny, Kind::Deny, Kind::User, Kind::Password(next)];
                (None, Some(caller.rng.pick(&kinds)))
            };
        entries.extend(kind.map(|kind| Entry {
            kind,
            name: format!("guarded-{next}"),
            creation: change,
            deletion: None,
        }));
        (deleted, kind.map(|_| next))
    };
    let index = created.or(deleted).expect("an entry has changed");
    let entry = caller.state.rules.borrow().entries[index].clone();
    let code = send(caller, &entry).await;
    let (now, state) = (runtime::now(), &caller.state);
    state.trace(now, &format!("{entry:?}: {code:?}"));
    for index in deleted.into_iter().chain(created) {
        let entry = &mut state.rules.borrow_mut().entries[index];
        let change = entry.deletion.as_mut().unwrap_or(&mut entry.creation);
        change.acknowledged = (code == Some(0)).then_some(now);
    }
}

/// Sends an entry's latest change to any broker, and returns the error code.
async fn send(caller: &mut Caller, entry: &Entry) -> Option<i16> {
    let (node, name) = (caller.any_broker(), entry.name.clone());
    match (entry.kind, entry.deletion) {
        (Kind::Deny, None) => {
            let creations = vec![create_acls::Creation {
                resource_type: TOPIC,
                resource_name: name,
                principal: "User:*".to_owned(),
                host: "*".to_owned(),
                operation: ALL,
                permission_type: DENY,
                ..Default::default()
            }];
            let response = caller
                .call_within(node, &create_acls::Request { creations }, REQUEST_TIMEOUT)
                .await?;
            Some(response.results.first()?.error_code)
        }
        (Kind::Deny, Some(_)) => {
            let filters = vec![delete_acls::Filter {
                resource_type_filter: TOPIC,
                resource_name_filter: Some(name),
                principal_filter: None,
                host_filter: None,
                operation: ALL,
                permission_type: DENY,
                ..Default::default()
            }];
            let response = caller
                .call_within(node, &delete_acls::Request { filters }, REQUEST_TIMEOUT)
                .await?;
            // A controller that has been replaced may not know the ACL, and then deletes nothing.
            Some(
                response
                    .filter_results
                    .first()?
                    .matching_acls
                    .first()?
                    .error_code,
            )
        }
        (Kind::User | Kind::Password(_), deletion) => {
            let (name, salted_password) = match entry.kind {
                Kind::Password(user) if deletion.is_some() => (user_name(user), Vec::new()),
                Kind::Password(user) => {
                    let salted = salted_password(Hash::Sha256, &name, b"salt", 4_096);
                    (user_name(user), salted)
                }
                Kind::Deny | Kind::User => (name, vec![7; 32]),
            };
            let mut request = users::Request::default();
            if deletion.is_some() {
                request.deletions.push(users::Deletion {
                    name,
                    mechanism: SHA_256,
                });
            } else {
                request.upsertions.push(users::Upsertion {
                    name,
                    mechanism: SHA_256,
                    iterations: 4_096,
                    salt: Bytes::from_static(b"salt"),
                    salted_password: salted_password.into(),
                });
            }
            let response = caller.call_within(node, &request, REQUEST_TIMEOUT).await?;
            Some(response.results.first()?.error_code)
        }
    }
}

/// Keeps asking one node, also while it starts. Runs until the simulation ends.
pub(super) async fn probe(mut caller: Caller, node: NodeId) {
    loop {
        let started = caller.state.rules.borrow().started.get(&node).copied();
        let has_responded = match started {
            Some(started) => ask(&mut caller, node, started).await.is_some(),
            None => false,
        };
        let pause_ms = if has_responded { 150 } else { 5 };
        runtime::sleep(Duration::from_millis(caller.rng.between(1, pause_ms))).await;
    }
}

/// Checks that every node of a healthy cluster knows all changes, and that the controller applies
/// them to the requests that a node forwards.
pub(super) async fn audit(mut caller: Caller, nodes: Vec<NodeId>) {
    for node in nodes {
        let now = runtime::now();
        if ask(&mut caller, node, now).await.is_none()
            || ask_controller(&mut caller, node, now).await.is_none()
        {
            caller.state.violate(
                "healing",
                format!("node {node} does not respond about ACLs and users"),
            );
        }
    }
}

/// Checks the ACLs that apply to the caller's connection to a node. Returns the response's horizon.
pub(super) async fn ask_acls(
    caller: &mut Caller,
    node: NodeId,
    since: Monotonic,
) -> Option<Monotonic> {
    let (count, names) = denied_topics(caller);
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let request = client::metadata::request(Some(&names), false);
    let topics = caller
        .call_within(node, &request, REQUEST_TIMEOUT)
        .await?
        .topics;
    let denied = topics.into_iter().filter(|it| it.error_code == FORBIDDEN);
    let (asked, denied) = (
        (Kind::Deny, count),
        denied.filter_map(|it| it.name).collect(),
    );
    check(caller, node, asked, &denied, since);
    Some(caller.state.rules.borrow().horizon(asked, &denied, since))
}

async fn ask(caller: &mut Caller, node: NodeId, since: Monotonic) -> Option<()> {
    let count = caller.state.rules.borrow().entries.len();
    ask_acls(caller, node, since).await?;
    let request = describe_user_scram_credentials::Request { users: None };
    let response = caller.call_within(node, &request, REQUEST_TIMEOUT).await?;
    let users = response.results.into_iter().map(|it| it.user).collect();
    check(caller, node, (Kind::User, count), &users, since);
    Some(())
}

async fn ask_controller(caller: &mut Caller, node: NodeId, since: Monotonic) -> Option<()> {
    let (count, names) = denied_topics(caller);
    let resource = |resource_name| configs::Resource {
        resource_type: TOPIC,
        resource_name,
        ..Default::default()
    };
    let request = configs::Request {
        resources: names.into_iter().map(resource).collect(),
        validate_only: true,
    };
    let response = caller
        .call_within(node, &request, 10 * REQUEST_TIMEOUT)
        .await?;
    let denied = response
        .responses
        .into_iter()
        .filter(|it| it.error_code == FORBIDDEN);
    check(
        caller,
        node,
        (Kind::Deny, count),
        &denied.map(|it| it.resource_name).collect(),
        since,
    );
    Some(())
}

/// Returns the number of entries so far, and the topics that have or had a Deny.
fn denied_topics(caller: &Caller) -> (usize, Vec<String>) {
    let entries = &caller.state.rules.borrow().entries;
    let denies = entries.iter().filter(|it| it.kind == Kind::Deny);
    (entries.len(), denies.map(|it| it.name.clone()).collect())
}

fn check(
    caller: &Caller,
    node: NodeId,
    asked: (Kind, usize),
    shown: &BTreeSet<String>,
    since: Monotonic,
) {
    if let Err(what) = caller.state.rules.borrow().check(asked, shown, since) {
        caller
            .state
            .violate("ACLs and users", format!("node {node}: {what}"));
    }
}
