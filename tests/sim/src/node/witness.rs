//! Reads committed offsets.

use std::rc::Rc;

use super::context::ClientContext;
use super::group::Group;
use super::link::{COMMIT_VERSIONS_MAX, Lost, pause};
use super::{coordinator, offsets};
use crate::rng::Rng;

/// The most OffsetFetch requests to one coordinator before it is looked up again.
const LOOKS: u64 = 20;

/// Reads a group's offsets concurrently with its committers, from any broker that claims to be the
/// coordinator, until the run finishes.
pub(super) async fn run(context: Rc<ClientContext>, group: Rc<Group>, mut rng: Rng) {
    while !context.is_finishing() {
        // After any error, the next iteration looks up the coordinator again.
        let _lost = look(&context, &group, &mut rng).await.err();
        pause(&mut rng, 1, 30).await;
    }
}

async fn look(context: &ClientContext, group: &Group, rng: &mut Rng) -> Result<(), Lost> {
    let version_max = rng.pick(COMMIT_VERSIONS_MAX);
    let mut link = coordinator::dial(context, group, version_max, rng).await?;
    for _ in 0..rng.between(1, LOOKS) {
        if context.is_finishing() || !offsets::see(context, group, &mut link).await? {
            break;
        }
        pause(rng, 1, 30).await;
    }
    Ok(())
}
