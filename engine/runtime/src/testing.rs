//! Helpers for running a test on both backends, because the simulator is more forgiving than the
//! kernel.

use std::future::Future;
use std::path::PathBuf;

use crate::contract::{IoBackend, LaunchOptions};

/// Declares a test that runs on every backend that is enabled in the calling crate.
///
/// The body is a non-capturing closure that takes the path of an empty directory and returns a
/// future. The macro expands to a module with one `#[test]` per backend. `name::sim` runs several
/// seeds. `name::uring` runs on one shard, in a directory under `RIVERRUN_TEST_DIR` or the system's
/// temporary directory. The calling crate must have `sim` and `uring` features that forward to this
/// crate's.
///
/// ```text
/// runtime::both_backends!(a_write_is_read_back, |dir| async move {
///     let file = File::open(&dir.join("f"), OpenMode::CreateNew).await.unwrap();
/// });
/// ```
#[macro_export]
macro_rules! both_backends {
    ($(#[$meta:meta])* $name:ident, $body:expr) => {
        mod $name {
            use super::*;

            #[test]
            $(#[$meta])*
            fn sim() {
                $crate::testing::on_sim(stringify!($name), $body);
            }

            #[test]
            $(#[$meta])*
            fn uring() {
                $crate::testing::on_uring(stringify!($name), $body);
            }
        }
    };
}

/// Returns the number of seeds that a test should run: `full` if `RIVERRUN_FULL` is set, as in
/// `.ci/run --full`, and a fifth of that otherwise.
pub fn seeds(full: u64) -> u64 {
    if std::env::var_os("RIVERRUN_FULL").is_some() {
        full
    } else {
        full.div_ceil(5)
    }
}

/// Runs a test body on a simulated node once per seed. A failure prints its seed.
///
/// Panics if the body panics or deadlocks.
#[cfg(feature = "sim")]
pub fn on_sim<M, F>(name: &'static str, body: M)
where
    M: Fn(PathBuf) -> F + Clone + 'static,
    F: Future<Output = ()> + 'static,
{
    for seed in 0..seeds(8) {
        let simulation = crate::sim::Simulation::new(seed);
        let body = body.clone();
        let node = simulation.spawn_node(name, 1, move |_mesh: crate::Mesh<(), ()>| {
            let body = body.clone();
            async move {
                let dir = PathBuf::from("/test");
                let created = crate::create_dir_all(&dir).await;
                created.expect("the simulated disk is empty");
                body(dir).await;
            }
        });
        simulation.join(&node);
    }
}

/// Returns the options for one shard on the backend that `RIVERRUN_IO_BACKEND` names, as it does for
/// a node. The default is io_uring without a fallback, so that a refusal cannot go unnoticed.
pub fn launch_options() -> LaunchOptions {
    let name = std::env::var("RIVERRUN_IO_BACKEND").unwrap_or_else(|_| "uring".to_owned());
    LaunchOptions {
        io_backend: IoBackend::from_name(&name),
        ..LaunchOptions::default()
    }
}

/// Runs a test body on one shard of the real kernel, with [`launch_options`].
///
/// Panics if the body panics or the shard cannot start.
pub fn on_uring<M, F>(name: &'static str, body: M)
where
    M: Fn(PathBuf) -> F + Clone + Send + 'static,
    F: Future<Output = ()> + 'static,
{
    let base = std::env::var_os("RIVERRUN_TEST_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
    let dir = std::fs::create_dir_all(&base)
        .and_then(|()| tempfile::TempDir::with_prefix_in(format!("riverrun-{name}-"), &base))
        .expect("a temporary directory can be created");
    let path = dir.path().to_owned();
    let main = move |_mesh: crate::Mesh<(), ()>| body(path.clone());
    let ended = crate::launch(&launch_options(), main);
    ended.expect("the shard runs the test to completion");
}

/// Waits for the file operations of dropped tasks, as the kernel does when a process exits. A test
/// that imitates a kill must call this, or else those operations race with the next start.
pub fn finish_file_operations() {
    crate::uring::finish_file_operations();
}
