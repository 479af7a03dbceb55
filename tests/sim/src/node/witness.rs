//! A witness: reads what a group has committed while others commit, from whoever claims to coordinate it.

use std::rc::Rc;

use super::context::ClientContext;
use super::group::Group;
use super::link::{COMMIT_VERSIONS_MAX, Lost, pause};
use super::{coordinator, offsets};
use crate::rng::Rng;

/// How often one coordinator is believed before another broker is asked for it.
const LOOKS: u64 = 20;

/// Reads until the life ends.
pub(super) async fn run(context: Rc<ClientContext>, group: Rc<Group>, mut rng: Rng) {
    while !context.is_finishing() {
        // Whatever goes wrong, another broker is asked next.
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
