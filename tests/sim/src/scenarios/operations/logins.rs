//! Logs in to every node with current, replaced, deleted and wrong passwords, while `security`
//! changes them.
//!
//! A node must accept exactly the passwords that `rules` requires it to know, apply the ACLs to the
//! session, and serve nothing that is sent after the session has ended or its password has gone.

use std::net::SocketAddr;
use std::time::Duration;

use runtime::sim::NodeHandle;
use sasl::scram::Hash;
use sasl::{ClientExchange, Credentials};
use types::{Monotonic, NodeId, Secret};
use wire::messages::{sasl_authenticate, sasl_handshake};

use super::caller::Caller;
use super::rules::{Kind, user_name};
use super::security::ask_acls;
use crate::harness::broker::PORT;
use crate::harness::context::ClientContext;
use crate::harness::link::{Link, pause};

pub(crate) const LOGIN_PORT: u16 = 9091;

const SESSION: Duration = Duration::from_secs(2);

/// The number of passwords that the final audit tries on each node. Each costs a key derivation.
const AUDITED_MAX: usize = 4;

/// Returns the settings that give a node a second listener, with SASL.
pub(super) fn settings(node: &NodeHandle) -> [String; 4] {
    let (plain, login) = (node.address(PORT), node.address(LOGIN_PORT));
    [
        format!("listen=PLAINTEXT://{plain},SASL_PLAINTEXT://{login}"),
        format!("advertised=PLAINTEXT://{plain},SASL_PLAINTEXT://{login}"),
        "sasl.enabled.mechanisms=SCRAM-SHA-256".to_owned(),
        format!("connections.max.reauth.ms={}", SESSION.as_millis()),
    ]
}

/// Keeps logging in to one node, also while it starts. Runs until the simulation ends.
pub(super) async fn probe(mut caller: Caller, node: NodeId) {
    loop {
        let started = caller.state.rules.borrow().started.get(&node).copied();
        let passwords = passwords(&caller);
        let Some((started, password)) = started.zip(caller.pick(&passwords)) else {
            pause(&mut caller.rng, 100, 200).await;
            continue;
        };
        let is_wrong = caller.rng.percent(15);
        match attempt(&mut caller, node, password, is_wrong, started).await {
            Some(true) if caller.rng.percent(25) => outstay(&mut caller, node, started).await,
            Some(true) if caller.rng.percent(50) => {
                stay(&mut caller, node, password.0, started).await;
            }
            Some(_) => pause(&mut caller.rng, 1, 1_000).await,
            None => pause(&mut caller.rng, 1, 5).await,
        }
    }
}

/// Checks that every node of a healthy cluster knows all changes of passwords.
pub(super) async fn audit(mut caller: Caller, nodes: Vec<NodeId>) {
    let passwords = passwords(&caller);
    for node in nodes {
        for _ in 0..AUDITED_MAX.min(passwords.len()) {
            let (password, now) = (caller.rng.pick(&passwords), runtime::now());
            let verdict = attempt(&mut caller, node, password, false, now).await;
            if verdict.is_none() {
                let what = format!("node {node} does not respond to a login");
                caller.state.violate("healing", what);
            }
        }
    }
}

/// Returns the index of the entry and the number of the user for every password so far.
fn passwords(caller: &Caller) -> Vec<(usize, usize)> {
    let rules = caller.state.rules.borrow();
    let entries = rules.entries.iter().enumerate();
    let passwords = entries.filter_map(|(index, entry)| match entry.kind {
        Kind::Password(user) => Some((index, user)),
        Kind::Deny | Kind::User => None,
    });
    passwords.collect()
}

/// Tries a password on a new connection, and checks the verdict. Returns `None` if there is none.
async fn attempt(
    caller: &mut Caller,
    node: NodeId,
    (index, number): (usize, usize),
    is_wrong: bool,
    since: Monotonic,
) -> Option<bool> {
    let state = std::rc::Rc::clone(&caller.state);
    let password = state.rules.borrow().entries[index].name.clone();
    let credentials = Credentials::Scram {
        hash: Hash::Sha256,
        user: user_name(number),
        password: Secret::new(if is_wrong { "wrong" } else { &password }),
    };
    let host = state
        .context
        .brokers
        .get(usize::try_from(node.0 - 1).ok()?)?;
    let address = SocketAddr::new(host.ip(), LOGIN_PORT);
    let mut link = Link::dial_at(&state.context, address, i16::MAX)
        .await
        .ok()?;
    let is_accepted = Box::pin(log_in(&state.context, &mut link, &credentials)).await?;
    let verdict = match (is_wrong, is_accepted) {
        (true, true) => Err("a wrong password is accepted".to_owned()),
        (true, false) => Ok(()),
        (false, _) => state.rules.borrow().entries[index].check(is_accepted, since),
    };
    if let Err(what) = verdict {
        state.violate("logins", format!("node {node}: {what}"));
    }
    if is_accepted {
        caller.adopt(node, link);
        ask_acls(caller, node, since).await?;
    }
    Some(is_accepted)
}

/// Returns whether the node accepts the credentials.
pub(crate) async fn log_in(
    context: &ClientContext,
    link: &mut Link,
    credentials: &Credentials,
) -> Option<bool> {
    let mechanism = credentials.mechanism().name().to_owned();
    let handshake = sasl_handshake::Request { mechanism };
    link.call(context, &handshake).await.ok()?;
    let (mut exchange, mut message) = ClientExchange::start(credentials, runtime::random_bytes());
    loop {
        let auth_bytes = message.into();
        let request = sasl_authenticate::Request { auth_bytes };
        let response = link.call(context, &request).await.ok()?;
        if response.error_code != 0 {
            return Some(false);
        }
        match exchange.respond(&response.auth_bytes) {
            Ok(Some(next)) => message = next,
            Ok(None) => return Some(true),
            Err(error) => {
                context.unexpected(format!("a login: {error}"));
                return None;
            }
        }
    }
}

/// Uses the latest session until the node ends it. A node that knows of a later change than the end
/// of the session's password must not serve it.
async fn stay(caller: &mut Caller, node: NodeId, password: usize, since: Monotonic) {
    while let Some(horizon) = ask_acls(caller, node, since).await {
        if let Err(what) = caller.state.rules.borrow().entries[password].check(true, horizon) {
            let what = format!("node {node} still serves a session: {what}");
            return caller.state.violate("logins", what);
        }
        pause(&mut caller.rng, 50, 200).await;
    }
}

/// Sends a request on the latest session after it has ended.
async fn outstay(caller: &mut Caller, node: NodeId, since: Monotonic) {
    runtime::sleep(SESSION).await;
    if ask_acls(caller, node, since).await.is_some() {
        let what = format!("node {node} serves a session that has ended");
        caller.state.violate("logins", what);
    }
}
