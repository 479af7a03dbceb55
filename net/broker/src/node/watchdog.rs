//! Feeds a service manager's watchdog, which also notices a hang of the whole process.

use std::time::Duration;

use runtime::Queue;
use types::ShardId;

use crate::shard::{ShardMesh, run_on};

/// Calls `beat` after every interval in which all shards responded. Returns when a shard has
/// stopped or `is_done` returns `true`.
pub(super) async fn run_watchdog(
    mesh: &ShardMesh,
    interval: Duration,
    is_done: impl Fn() -> bool,
    beat: impl Fn(),
) {
    loop {
        runtime::sleep(interval).await;
        let mut replies = Vec::new();
        for shard in 0..mesh.shards() {
            replies.push(run_on(mesh, ShardId(shard), Queue::Latency, |_, _| async {}).await);
        }
        for reply in replies {
            if reply.await.is_err() {
                return;
            }
        }
        if is_done() {
            return;
        }
        beat();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use runtime::sim::Simulation;

    use super::*;
    use crate::shard::{ShardRequest, ShardResponse};

    const INTERVAL: Duration = Duration::from_secs(1);

    /// Responds to the first `pings` pings, and then hangs.
    async fn respond_to_pings(mesh: &ShardMesh, pings: usize) {
        for _ in 0..pings {
            let (_, request, responder) = mesh.incoming().await.expect("the mesh is open");
            assert!(matches!(request, ShardRequest::Run(_)));
            responder.respond(ShardResponse::Ran(Box::new(())));
        }
        std::future::pending::<()>().await;
    }

    /// Returns the number of beats in 100 intervals if the second shard hangs after `pings` pings.
    fn beats(pings: usize, is_done: fn(usize) -> bool) -> usize {
        let simulation = Simulation::new(1);
        let beats = Rc::new(Cell::new(0));
        let counted = Rc::clone(&beats);
        let node = simulation.spawn_node("node", 2, move |mesh| {
            let beats = Rc::clone(&counted);
            async move {
                if mesh.id() != ShardId(0) {
                    return respond_to_pings(&mesh, pings).await;
                }
                let own = mesh.clone();
                let _responder = runtime::spawn(Queue::Latency, async move {
                    respond_to_pings(&own, usize::MAX).await;
                });
                let is_done = || is_done(beats.get());
                let beat = || beats.set(beats.get() + 1);
                run_watchdog(&mesh, INTERVAL, is_done, beat).await;
            }
        });
        simulation.run_for(INTERVAL * 100);
        drop(node);
        beats.get()
    }

    #[test]
    fn the_watchdog_beats_while_all_shards_respond() {
        assert!(beats(usize::MAX, |_| false) > 95);
        assert_eq!(beats(7, |_| false), 7, "the second shard hangs");
        assert_eq!(beats(usize::MAX, |beats| beats == 5), 5);
    }
}
