//! Validates manual replica assignments and the cluster's replica limit.

use std::collections::BTreeSet;

use types::{NodeId, TopicId};

use crate::decide::changes::Changes;
use crate::decide::draft::{Context, Draft};
use crate::decide::reconcile::ActiveBrokers;
use crate::error::DecideError;
use crate::image::{Broker, Image};

/// Validates the assignments of a new topic and sorts them by partition index.
pub(crate) fn assigned_from_zero(
    image: &Image,
    assignments: &[(i32, Vec<NodeId>)],
) -> Result<Vec<Vec<NodeId>>, DecideError> {
    let mut sorted: Vec<_> = assignments.iter().collect();
    sorted.sort_by_key(|(index, _)| *index);
    for (position, (index, _)) in sorted.iter().enumerate() {
        if usize::try_from(*index) != Ok(position) {
            return Err(DecideError::AssignmentsNotConsecutive);
        }
    }
    let sorted: Vec<_> = sorted.into_iter().map(|(_, nodes)| nodes.clone()).collect();
    let factor = sorted.first().map_or(0, Vec::len);
    check(image, &sorted, factor)?;
    Ok(sorted)
}

/// Checks that each assignment has `factor` distinct registered brokers, at least one of which is
/// active.
pub(crate) fn check(
    image: &Image,
    assignments: &[Vec<NodeId>],
    factor: usize,
) -> Result<(), DecideError> {
    for replicas in assignments {
        check_replicas(image, replicas)?;
        if replicas.len() != factor {
            let (want, got) = (factor, replicas.len());
            return Err(DecideError::AssignmentUneven { want, got });
        }
        let brokers = ActiveBrokers::of(image);
        if !replicas.iter().any(|&node| brokers.is_active(node)) {
            return Err(DecideError::AssignmentInactive);
        }
    }
    Ok(())
}

/// Checks that the replicas of one partition are distinct registered brokers.
pub(crate) fn check_replicas(image: &Image, nodes: &[NodeId]) -> Result<(), DecideError> {
    if nodes.is_empty() {
        return Err(DecideError::AssignmentEmpty);
    }
    let mut seen = BTreeSet::new();
    for &node in nodes {
        if image
            .broker(node)
            .is_none_or(Broker::is_dedicated_controller)
        {
            return Err(DecideError::AssignmentUnknownBroker { node });
        }
        if !seen.insert(node) {
            return Err(DecideError::AssignmentRepeats { node });
        }
    }
    Ok(())
}

/// Checks that `add` more replicas would not exceed the cluster's limit.
pub(crate) fn check_capacity(
    context: &Context<'_>,
    image: &Image,
    add: usize,
) -> Result<(), DecideError> {
    let (have, max) = (image.replica_count(), context.settings.replicas_max);
    if have.saturating_add(add) > max {
        return Err(DecideError::ClusterReplicas { have, add, max });
    }
    Ok(())
}

/// Removes replicas on inactive brokers from the ISRs of new partitions.
pub(crate) fn reconcile(draft: &mut Draft<'_>, topic: TopicId, assignments: &[Vec<NodeId>]) {
    let image = draft.current();
    let mut nodes = assignments.iter().flatten();
    if nodes.any(|&node| !ActiveBrokers::of(image).is_active(node)) {
        let image = draft.image();
        let changes = Changes::of_topics(image, image.topic(topic).into_iter());
        let records = changes.into_records();
        draft.push_independent(records);
    }
}
