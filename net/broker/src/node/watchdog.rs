//! Shard watchdog. Only a restart recovers a hung shard.

use std::time::Duration;

use runtime::Queue;
use types::ShardId;

use crate::shard::{ShardMesh, run_on};

/// Calls `beat` after every interval in which all shards responded. Returns when a shard has
/// stopped or `is_done` returns `true`.
pub(super) async fn keep_beating(
    mesh: &ShardMesh,
    interval: Duration,
    is_over: impl Fn() -> bool,
    beat: impl Fn(),
) {
    loop {
        runtime::sleep(interval).await;
        let mut replies = Vec::new();
        for shard in 0..mesh.shards() {
            replies.push(run_on(mesh, ShardId(shard), Queue::Latency, |_| async {}).await);
        }
        for reply in replies {
            if reply.await.is_err() {
                return;
            }
        }
        if is_over() {
            return;
        }
        beat();
    }
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use runtime::sim::Simulation;

    use super::*;
    use crate::shard::{ShardRequest, ShardResponse};

    const INTERVAL: Duration = Duration::from_secs(1);

    /// Responds to the first `pings` pings, and then hangs.
    async fn answer(mesh: &ShardMesh, pings: usize) {
        for _ in 0..pings {
            let (_, request, responder) = mesh.incoming().await.expect("it is open");
            assert!(matches!(request, ShardRequest::Run(_)));
            responder.respond(ShardResponse::Ran(Box::new(())));
        }
        std::future::pending::<()>().await;
    }

    /// Returns the number of beats in 100 intervals if the second shard hangs after `pings` pings.
    fn beats(pings: usize, is_over: fn(usize) -> bool) -> usize {
        let simulation = Simulation::new(1);
        let beats = Rc::new(Cell::new(0));
        let counted = Rc::clone(&beats);
        let node = simulation.spawn_node("node", 2, move |mesh| {
            let beats = Rc::clone(&counted);
            async move {
                if mesh.id() != ShardId(0) {
                    return answer(&mesh, pings).await;
                }
                let own = mesh.clone();
                let _answering = runtime::spawn(Queue::Latency, async move {
                    answer(&own, usize::MAX).await;
                });
                let is_over = || is_over(beats.get());
                let beat = || beats.set(beats.get() + 1);
                keep_beating(&mesh, INTERVAL, is_over, beat).await;
            }
        });
        simulation.run_for(INTERVAL * 100);
        drop(node);
        beats.get()
    }

    #[test]
    fn it_beats_while_all_shards_answer() {
        assert!(beats(usize::MAX, |_| false) > 95);
        assert_eq!(beats(7, |_| false), 7, "the second shard hangs");
        assert_eq!(beats(usize::MAX, |beats| beats == 5), 5);
    }
}
