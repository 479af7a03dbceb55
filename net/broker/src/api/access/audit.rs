//! The audit log: lines with the target `audit` for changes, logins and refusals.
//!
//! Anyone can cause a refusal, so those lines are rate-limited and truncated, and the rest are
//! counted. A line with the field [`CHANGE_FIELD`] is complete, and the log's writer must not drop
//! it. Instead, further changes wait while too many such lines are queued. All text from clients is
//! escaped.

use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use controller::acl::{Operation, ResourceType, Ruling};
use runtime::Queue;
use types::{ByteCount, Principal};
use wire::api::ApiKey;

use super::caller::Caller;
use crate::shard::Shard;

/// The number of refusals and failed authentications that a node logs per second.
const LINES_PER_SECOND: u32 = 10;

/// The length at which a field of a rate-limited line is cut, in characters.
const FIELD_LENGTH_MAX: usize = 512;

/// The size of the unwritten lines for changes at which further changes must wait.
const BACKLOG_SIZE_MAX: ByteCount = ByteCount::mib(1);

/// The name of the admin port in the audit log.
pub(crate) const ADMIN_LISTENER: &str = "ADMIN";

/// The field that marks the lines which must not be dropped.
pub const CHANGE_FIELD: &str = "change";

/// A change cannot be made, because its audit line could not be written.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the audit log is stalled: nothing reads the node's standard error")]
pub(crate) struct Stalled;

pub(super) fn is_stalled(shard: &Shard) -> bool {
    let backlog = shard.audit.backlog.get();
    backlog.is_some_and(|it| it.load(Ordering::Relaxed) >= BACKLOG_SIZE_MAX.0)
}

/// An operation of a client on a resource.
pub(super) struct Event<'a> {
    pub(super) caller: &'a Caller,
    pub(super) listener: &'a str,
    pub(super) api: ApiKey,
    pub(super) operation: Operation,
    pub(super) resource: (ResourceType, &'a str),
    /// `None` if the client is not subject to ACLs.
    pub(super) ruling: Option<Ruling<'a>>,
}

pub(super) fn change(event: &Event<'_>, change: fmt::Arguments<'_>) {
    let (kind, name) = event.resource;
    tracing::info!(
        target: "audit",
        principal = escape(&event.caller.principal),
        address = %event.caller.address,
        listener = event.listener,
        api = event.api.api().name,
        operation = event.operation.name(),
        resource = escape(format_args!("{kind}:{name}")),
        result = "allowed",
        rule = escape(rule(event)),
        change = escape(change),
        "audit: request allowed"
    );
}

/// Logs a change that may or may not have been made.
pub(super) fn unknown_result(caller: &Caller, listener: &str, api: ApiKey, change: &str) {
    tracing::warn!(
        target: "audit",
        principal = escape(&caller.principal),
        address = %caller.address,
        listener,
        api = api.api().name,
        result = "unknown",
        change = escape(change),
        "audit: request may have taken effect"
    );
}

/// Logs a change that the node's own configuration has caused.
pub(crate) fn own_change(change: fmt::Arguments<'_>) {
    tracing::info!(target: "audit", change = escape(change), "audit: change by the node");
}

pub(super) fn refusal(shard: &Shard, event: &Event<'_>) {
    if has_room(shard) {
        let (kind, name) = event.resource;
        tracing::info!(
            target: "audit",
            principal = clean(&event.caller.principal),
            address = %event.caller.address,
            listener = event.listener,
            api = event.api.api().name,
            operation = event.operation.name(),
            resource = clean(format_args!("{kind}:{name}")),
            result = "denied",
            rule = clean(rule(event)),
            "audit: request denied"
        );
    }
}

/// Logs a successful authentication.
pub(crate) fn login(peer: SocketAddr, listener: &str, mechanism: &str, principal: &Principal) {
    tracing::info!(
        target: "audit",
        principal = escape(principal),
        address = %peer.ip().to_canonical(),
        listener,
        mechanism,
        result = "authenticated",
        "audit: authentication succeeded"
    );
}

/// Logs a failed authentication. `reason` must not contain a secret.
pub(crate) fn failed_authentication(
    shard: &Shard,
    peer: SocketAddr,
    listener: &str,
    mechanism: &str,
    user: Option<&str>,
    reason: &str,
) {
    if has_room(shard) {
        tracing::warn!(
            target: "audit",
            principal = user.map(|user| clean(format_args!("User:{user}"))),
            address = %peer.ip().to_canonical(),
            listener,
            mechanism = clean(mechanism),
            result = "failed",
            reason = clean(reason),
            "audit: authentication failed"
        );
    }
}

fn rule(event: &Event<'_>) -> String {
    match event.ruling {
        None => "super user, or no authorizer".to_owned(),
        Some(Ruling::Allowed(acl) | Ruling::Denied(acl)) => acl.to_string(),
        Some(Ruling::NotAllowed) => "no ACL of the resource allows it".to_owned(),
        Some(Ruling::NoAcls) => "the resource has no ACLs".to_owned(),
    }
}

/// Truncates and escapes text.
fn clean(text: impl fmt::Display) -> String {
    let text = text.to_string();
    match text.char_indices().nth(FIELD_LENGTH_MAX) {
        Some((end, _)) => escape(&text[..end]) + "...",
        None => escape(text),
    }
}

/// Escapes the characters that could forge a line or control a terminal.
fn escape(text: impl fmt::Display) -> String {
    let mut escaped = String::new();
    for character in text.to_string().chars() {
        match character {
            '"' | '\'' => escaped.push(character),
            _ => escaped.extend(character.escape_debug()),
        }
    }
    escaped
}

/// Returns whether a line may be written. If not, it is counted in a line at the end of the window.
fn has_room(shard: &Shard) -> bool {
    let (limits, now) = (Rc::clone(&shard.audit), runtime::now());
    let current = limits.window_end.get().filter(|&end| now < end);
    let end = current.unwrap_or_else(|| {
        limits.written.set(0);
        now.after(Duration::from_secs(shard.mesh.shards().into()))
    });
    limits.window_end.set(Some(end));
    if limits.written.get() < LINES_PER_SECOND {
        limits.written.update(|written| written + 1);
        return true;
    }
    if limits.omitted.replace(limits.omitted.get() + 1) == 0 {
        shard.tasks.spawn(Queue::Background, async move {
            runtime::sleep_until(end).await;
            let count = limits.omitted.take();
            tracing::warn!(target: "audit", count, "audit: more requests were denied or failed to authenticate");
        });
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_clients_is_escaped_and_cut() {
        assert_eq!(
            clean("a\nb\u{1b}[2J\u{202e}é'"),
            "a\\nb\\u{1b}[2J\\u{202e}é'"
        );
        let long = clean("x".repeat(40_000));
        assert_eq!(long, "x".repeat(FIELD_LENGTH_MAX) + "...");
    }
}
