//! Runs asynchronous code for a command that starts no node.

use std::sync::mpsc;

use runtime::{IoBackend, LaunchError, LaunchOptions, Mesh};

/// Runs `work` on a shard of its own, and waits for the result.
pub(crate) fn on_shard<T: Send + 'static>(
    io_backend: Option<IoBackend>,
    work: impl AsyncFn() -> T + Clone + Send + 'static,
) -> Result<T, LaunchError> {
    let (sender, result) = mpsc::channel();
    let options = LaunchOptions {
        io_backend,
        ..LaunchOptions::default()
    };
    runtime::launch(&options, move |_: Mesh<(), ()>| {
        let (sender, work) = (sender.clone(), work.clone());
        async move { sender.send(work().await).expect("the caller is waiting") }
    })?;
    let result = result.try_recv();
    Ok(result.expect("the shard sends its result before it exits"))
}
