//! Carries fetches for leaders of release 0.6.0 or earlier between the shards of a follower.
//!
//! Such a leader serves each partition on one shard only, and stops accepting at 4,096 connections.
//! Each of its shards is therefore reached through one shard of this node, the carrier.

use std::rc::Rc;

use types::ByteCount;

use super::buffers::Records;
use super::messages::{Detour, FetchRequest};
use super::replicas::Replicas;
use crate::shard::{Shard, Sharded};

/// Sends a shard's detours in order. Never returns.
pub(crate) async fn run_detours(shard: Rc<Shard>, own: Rc<Replicas>, all: Sharded<Replicas>) {
    while let Some((request, detour)) = own.detours.pop().await {
        let to = match detour {
            Detour::Fetch { carrier, .. } => carrier,
            _ => shard.router.owner(request.id),
        };
        all.notify(to, move |it| arrive(&it, request, detour)).await;
    }
}

fn arrive(replicas: &Replicas, request: FetchRequest, detour: Detour) {
    match (detour, replicas.sender_of(&request)) {
        (Detour::Fetch { leader, .. }, _) => match replicas.fetcher(leader) {
            Some(it) if it.is_relayed() => replicas.detour(request, Detour::Upgraded(leader)),
            Some(it) => it.enqueue(request),
            None => replicas.detour(request, Detour::Failure),
        },
        (_, None) => {}
        // The carrier does not wait for this shard's memory, so the records are fetched again.
        (Detour::Response(_, bytes), Some(driver))
            if !bytes.is_empty() && replicas.buffers.is_overdrawn() =>
        {
            replicas.fetch_again(&driver, request.fetch);
        }
        (Detour::Response(response, bytes), Some(driver)) => {
            let held = replicas.buffers.receive(ByteCount::of(&bytes));
            driver.on_response(&request.fetch, &response, Records::of(&held, bytes));
        }
        (Detour::HighWatermark(at), Some(driver)) => driver.on_high_watermark(&request.fetch, at),
        (Detour::Failure, Some(driver)) => driver.on_failure(&request.fetch),
        (Detour::Upgraded(leader), Some(driver)) => {
            if let Some(fetcher) = replicas.fetcher(leader) {
                fetcher.forget_legacy();
            }
            driver.on_failure(&request.fetch);
        }
    }
}
