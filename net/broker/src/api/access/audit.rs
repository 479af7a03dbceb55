//! The audit log: lines with the target `audit` for changes, refusals and failed authentications.
//!
//! Anyone can cause a refusal, so those lines are rate-limited and the rest are counted. Text from
//! clients is truncated and escaped.

use std::cell::Cell;
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use controller::acl::{Operation, ResourceType, Ruling};
use runtime::Queue;
use types::Monotonic;
use wire::api::ApiKey;

use super::caller::Caller;
use crate::shard::Shard;

/// The number of refusals and failed authentications that a node logs per second.
const LINES_PER_SECOND: u32 = 10;

/// The length at which a field is cut, in characters.
const FIELD_LENGTH_MAX: usize = 512;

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
    write(event, "allowed", Some(&clean(change)));
}

pub(super) fn refusal(shard: &Shard, event: &Event<'_>) {
    if has_room(shard) {
        write(event, "denied", None);
    }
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

fn write(event: &Event<'_>, result: &str, change: Option<&str>) {
    let rule = match event.ruling {
        None => "super user, or no authorizer".to_owned(),
        Some(Ruling::Allowed(acl) | Ruling::Denied(acl)) => clean(acl),
        Some(Ruling::NotAllowed) => "no ACL of the resource allows it".to_owned(),
        Some(Ruling::NoAcls) => "the resource has no ACLs".to_owned(),
    };
    let (kind, name) = event.resource;
    tracing::info!(
        target: "audit",
        principal = clean(&event.caller.principal),
        address = %event.caller.address,
        listener = event.listener,
        api = event.api.api().name,
        operation = event.operation.name(),
        resource = clean(format_args!("{kind}:{name}")),
        result,
        rule,
        change,
        "audit: request {result}"
    );
}

/// Truncates text and escapes the characters that could forge a line or control a terminal.
fn clean(text: impl fmt::Display) -> String {
    let mut cleaned = String::new();
    for (count, character) in text.to_string().chars().enumerate() {
        match character {
            _ if count == FIELD_LENGTH_MAX => return cleaned + "...",
            '"' | '\'' => cleaned.push(character),
            _ => cleaned.extend(character.escape_debug()),
        }
    }
    cleaned
}

/// One shard's share of the rate limit. With N shards, each may write a second's lines every N
/// seconds, so shards need not coordinate.
#[derive(Default)]
struct Window {
    end: Cell<Option<Monotonic>>,
    written: Cell<u32>,
    omitted: Cell<u64>,
}

/// Returns whether a line may be written. If not, it is counted in a line at the end of the window.
fn has_room(shard: &Shard) -> bool {
    if shard.try_service::<Window>().is_none() {
        shard.register(Rc::new(Window::default()));
    }
    let (window, now) = (shard.service::<Window>(), runtime::now());
    let end = window
        .end
        .get()
        .filter(|&end| now < end)
        .unwrap_or_else(|| {
            window.written.set(0);
            now.after(Duration::from_secs(shard.mesh.shards().into()))
        });
    window.end.set(Some(end));
    if window.written.get() < LINES_PER_SECOND {
        window.written.update(|written| written + 1);
        return true;
    }
    if window.omitted.replace(window.omitted.get() + 1) == 0 {
        shard.tasks.spawn(Queue::Background, async move {
            runtime::sleep_until(end).await;
            let count = window.omitted.take();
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
