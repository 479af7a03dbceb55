//! Asking many partitions at their owners: one request to each, answers in the order asked.

use std::rc::Rc;

use types::{ErrorCode, TopicPartition};

use crate::handlers::by_owner::{ByOwner, Group};
use crate::handlers::failure;
use crate::partition::{Finding, Inquiry};
use crate::shard::{Shard, ShardRequest, ShardResponse, inquire_each};

/// One inquiry, or why it cannot be made.
pub(super) type Planned = Result<(TopicPartition, Inquiry), ErrorCode>;

/// Makes every inquiry and returns the findings in the order asked.
pub(super) async fn inquire(
    shard: &Rc<Shard>,
    planned: Vec<Planned>,
) -> Vec<Result<Finding, ErrorCode>> {
    let mut sorted = ByOwner::new();
    let mut findings: Vec<Result<Finding, ErrorCode>> = Vec::with_capacity(planned.len());
    for (slot, planned) in planned.into_iter().enumerate() {
        // Overwritten below unless the plan itself failed, or the owner is stopping.
        findings.push(Err(ErrorCode::NotLeaderOrFollower));
        match planned {
            Ok((partition, inquiry)) => {
                sorted.push(shard.router.owner(partition), slot, (partition, inquiry));
            }
            Err(code) => findings[slot] = Err(code),
        }
    }
    let mut replies = Vec::new();
    for Group {
        owner,
        slots,
        parts,
    } in sorted.into_groups()
    {
        if owner == shard.id() {
            let results = inquire_each(shard, &parts).await;
            fill(&mut findings, &slots, results);
        } else {
            replies.push((
                slots,
                shard.mesh.call(owner, ShardRequest::Inquire(parts)).await,
            ));
        }
    }
    for (slots, reply) in replies {
        if let Ok(ShardResponse::Found(results)) = reply.await {
            fill(&mut findings, &slots, results);
        }
    }
    findings
}

fn fill(
    findings: &mut [Result<Finding, ErrorCode>],
    slots: &[usize],
    results: Vec<Result<Finding, crate::partition::PartitionError>>,
) {
    for (&slot, result) in slots.iter().zip(results) {
        findings[slot] = result.map_err(|error| failure::partition_error_code(&error));
    }
}
