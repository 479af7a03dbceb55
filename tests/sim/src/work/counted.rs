//! Marker functions that delimit the counted instructions. `perf/scenarios.toml` matches them by
//! path.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use runtime::sim::Simulation;

/// Runs the simulation until the clients are done. All instructions count, except those of the
/// clients.
#[inline(never)]
pub(super) fn counted<F: Future>(simulation: &Simulation, clients: F) -> F::Output {
    simulation.block_on(Client(Box::pin(clients)))
}

/// Polls the clients inside [`uncounted`].
struct Client<F>(Pin<Box<F>>);

impl<F: Future> Future for Client<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        uncounted(|| self.0.as_mut().poll(context))
    }
}

#[inline(never)]
fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    work()
}
