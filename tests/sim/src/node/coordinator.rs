//! Finds a group's coordinator.

use std::time::Duration;

use client::admin;

use super::context::ClientContext;
use super::error_codes::{error_name, is_transient};
use super::group::Group;
use super::link::{Link, Lost};
use crate::rng::Rng;

/// The request timeouts to choose from. With a short one, a client moves on to another broker
/// during a network partition.
const PATIENCES_MS: &[u64] = &[200, 1_000, 8_000];

/// Connects to a group's coordinator according to a random broker. A partitioned broker may return
/// a stale coordinator, possibly itself.
pub(super) async fn dial(
    context: &ClientContext,
    group: &Group,
    version_max: i16,
    rng: &mut Rng,
) -> Result<Link, Lost> {
    let brokers = &context.brokers;
    let asked = if brokers.is_empty() {
        context.address.get()
    } else {
        rng.pick(brokers)
    };
    let mut link = Link::dial_at(context, asked, version_max).await?;
    let request = admin::find_coordinator(&group.name(), version_max);
    let response = link.call(context, &request).await?;
    let node = match admin::coordinator_found(response) {
        Ok(node) => node,
        Err(refusal) => {
            if !is_transient(refusal.code) {
                let (group, code) = (group.name(), error_name(refusal.code));
                context.unexpected(format!("FindCoordinator of {group}: {code}"));
            }
            return Err(Lost::Elsewhere);
        }
    };
    let place = usize::try_from(node.0 - 1).unwrap_or(usize::MAX);
    let address = brokers.get(place).copied().unwrap_or(asked);
    if address != asked {
        link = Link::dial_at(context, address, version_max).await?;
    }
    link.set_patience(Duration::from_millis(rng.pick(PATIENCES_MS)));
    Ok(link)
}
