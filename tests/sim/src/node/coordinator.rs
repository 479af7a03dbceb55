//! The way to the coordinator of a group, as some broker tells it. One that is cut off from the others
//! tells of a coordinator that is none any more, which may be itself.

use std::time::Duration;

use client::admin;

use super::context::ClientContext;
use super::error_codes::{error_name, is_transient};
use super::group::Group;
use super::link::{Link, Lost};
use crate::rng::Rng;

/// How long an answer is waited for: some clients turn to another broker while one is cut off.
const PATIENCES_MS: &[u64] = &[200, 1_000, 8_000];

/// Dials whoever coordinates a group as a broker drawn by chance knows it.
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
