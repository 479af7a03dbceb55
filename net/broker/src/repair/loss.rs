//! Lists the offsets that a recovery would drop: those that no replica can read now.

use std::rc::Rc;
use std::time::Duration;

use storage::{Log, Lost, ReadError, RepairError};
use types::{LeaderEpoch, Offset};

use super::donors::{Donors, Purpose, Supply, Unavailable};
use crate::partition::{Listing, Partition, PartitionError};
use crate::rpc::RpcClient;
use crate::shard::Shard;

/// The time after which a request gets what has been listed so far.
const REQUEST_TIME: Duration = Duration::from_secs(1);

/// The limit on the ranges in one list. The rest is left to another recovery.
const RANGES_MAX: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ListError {
    #[error(transparent)]
    Donor(#[from] Unavailable),
    #[error(transparent)]
    Log(#[from] RepairError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error("another command is recovering the partition, or the broker has restarted")]
    Interrupted,
}

/// Begins a partition's list if `from` is zero, and otherwise continues it. Returns the new part.
pub(crate) async fn list_lost(
    shard: &Shard,
    partition: &Partition,
    from: Offset,
) -> Result<Listing, ListError> {
    let earlier = partition.damage.listing.take();
    let mut listing = if from == Offset::ZERO {
        partition.prepare_recovery().await?;
        Box::new(Listing::begin(partition.log()))
    } else {
        earlier
            .filter(|it| it.next == Some(from))
            .ok_or(ListError::Interrupted)?
    };
    let calls = shard.dialer().map(|it| RpcClient::new(Rc::clone(it)));
    let donors = Donors::new(shard, calls.as_ref(), partition.log(), Purpose::Recovery);
    let known = listing.lost.len();
    let deadline = runtime::now().after(REQUEST_TIME);
    while listing.next.is_some() && runtime::now() < deadline {
        Box::pin(extend(&mut listing, partition.log(), &donors)).await?;
    }
    let part = Listing {
        lost: listing.lost[known..].to_vec(),
        ..*listing
    };
    partition.damage.listing.replace(Some(listing));
    Ok(part)
}

/// Continues an accepted list to its end, and returns its ranges, divided wherever the damage of
/// another replica ends now. A rewrite asks only for the beginning of each range before it drops it.
pub(super) async fn confirm(
    listing: &mut Listing,
    log: &Log,
    donors: &Donors<'_>,
) -> Result<Vec<Lost>, ListError> {
    while listing.next.is_some() {
        Box::pin(extend(listing, log, donors)).await?;
    }
    let mut parts = Vec::new();
    for lost in &listing.lost {
        let mut from = lost.offsets.start;
        while from < lost.offsets.end {
            let next = match Box::pin(donors.ask_all(from, lost.offsets.end)).await? {
                Supply::Batches(found) | Supply::Remnant(found) => found.next.min(lost.offsets.end),
                Supply::Nothing(part) => part.offsets.end,
            };
            parts.push(Lost {
                offsets: from..next,
                epoch_min: lost.epoch_min,
            });
            from = next;
        }
    }
    Ok(parts)
}

/// Reads the next piece of the damaged segments again, and asks the other replicas for its damage.
async fn extend(listing: &mut Listing, log: &Log, donors: &Donors<'_>) -> Result<(), ListError> {
    let piece = match listing.next {
        Some(from) if listing.lost.len() < RANGES_MAX => log.verify_damaged(from).await?,
        _ => None,
    };
    let Some(piece) = piece else {
        listing.next = None;
        return Ok(());
    };
    listing.next = Some(match piece.damage {
        Some((first, ReadError::Corrupt { .. })) if first < piece.next => {
            match donors.ask_all(first, piece.next).await? {
                Supply::Batches(found) => found.next,
                Supply::Remnant(found) => {
                    listing.lost.push(Lost {
                        offsets: first..found.next,
                        epoch_min: LeaderEpoch::ZERO,
                    });
                    found.next
                }
                Supply::Nothing(lost) => {
                    let next = lost.offsets.end;
                    listing.lost.push(lost);
                    next
                }
            }
        }
        None | Some((_, ReadError::Corrupt { .. })) => piece.next,
        Some((_, error)) => return Err(RepairError::Read(error).into()),
    });
    Ok(())
}
