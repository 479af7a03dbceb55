//! Helpers for running a test on both backends, because the simulator is more forgiving than the
//! kernel.

use std::future::Future;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::contract::{IoBackend, LaunchOptions, Outcome};

/// The limit of every wait on the real kernel. Only a hang reaches it, however busy the machine is.
pub const DEADLINE: Duration = Duration::from_mins(3);

/// The variable that chooses the backend of a node, and so of the tests.
const BACKEND_VARIABLE: &str = "RIVERRUN_IO_BACKEND";

/// Declares a test that runs in the simulator and on the real kernel.
///
/// The body is a non-capturing closure that takes the path of an empty directory and returns a
/// future. The macro expands to a module with one `#[test]` per backend. `name::sim` runs several
/// seeds, and needs this crate's feature `sim`. `name::uring` runs [`on_uring`], which uses threads
/// where the kernel refuses io_uring.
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

/// Returns the limit for a wait on the current shard. In the simulator, where time is exact, it is
/// `promised`. On the real kernel it is [`DEADLINE`].
pub fn time_limit(promised: Duration) -> Duration {
    match crate::io_backend() {
        Some(_) => DEADLINE,
        None => promised,
    }
}

/// Returns the options for one shard, whose backend is chosen as a node's is: the one that
/// `RIVERRUN_IO_BACKEND` names, or else io_uring with a fallback to threads.
pub fn launch_options() -> LaunchOptions {
    LaunchOptions {
        io_backend: wanted_backend(),
        ..LaunchOptions::default()
    }
}

/// Panics on an unknown name, so that a misspelled `uring` cannot permit the fallback.
fn wanted_backend() -> Option<IoBackend> {
    let name = std::env::var(BACKEND_VARIABLE).ok();
    let name = name.filter(|it| !it.is_empty() && it != "auto")?;
    let backend = IoBackend::from_name(&name);
    assert!(backend.is_some(), "{BACKEND_VARIABLE}={name} is unknown");
    backend
}

/// Returns whether a test of io_uring itself can run, and calls [`skip`] if it cannot.
pub fn has_io_uring() -> bool {
    if wanted_backend() == Some(IoBackend::Threads) {
        skip(&format!(
            "it needs io_uring, and {BACKEND_VARIABLE}=threads"
        ));
        return false;
    }
    let mut checks = crate::preflight(Some(IoBackend::Uring)).into_iter();
    let refusal = checks.find_map(|check| match check.outcome {
        Outcome::Failed { what, .. } => Some(what),
        _ => None,
    });
    let refusal = refusal.inspect(|it| skip(&format!("it needs io_uring, but {it}")));
    refusal.is_none()
}

/// Returns whether the kernel reports which pages of the files in `directory` are cached, and calls
/// [`skip`] if it does not. It does not before Linux 6.5, on overlayfs or on tmpfs.
pub fn shows_page_cache(directory: &Path) -> bool {
    let probed = crate::uring::probe_page_cache(directory);
    if let Err(error) = &probed {
        let directory = directory.display();
        skip(&format!(
            "it cannot observe the page cache in {directory}: {error}"
        ));
    }
    probed.is_ok()
}

/// Returns whether the first page of a file is in the page cache. Unlike a read, this does not load it.
pub fn is_cached(file: &std::fs::File) -> bool {
    crate::uring::is_first_page_cached(file)
}

/// Reports that this machine cannot run the calling test, or the rest of it.
///
/// Panics if `RIVERRUN_IO_BACKEND` demands io_uring. The gate does, so that it omits nothing.
pub fn skip(reason: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    assert!(
        wanted_backend() != Some(IoBackend::Uring),
        "{BACKEND_VARIABLE}=uring forbids skipping {test}: {reason}"
    );
    // The test harness would hide the output of `eprintln!`, because the test passes.
    let line = format!("skipped {test}: {reason}\n");
    let _closed = std::io::stderr().write_all(line.as_bytes());
}

/// Runs `body` on a thread whose calls of io_uring fail with the error number `error`, as in a
/// container. The threads and processes that it starts inherit that.
#[cfg(feature = "sim")]
pub fn without_io_uring<T: Send>(error: i32, body: impl FnOnce() -> T + Send) -> T {
    let confined = || {
        crate::uring::deny_syscall(libc::SYS_io_uring_setup, error);
        crate::uring::deny_syscall(libc::SYS_io_uring_enter, error);
        crate::uring::deny_syscall(libc::SYS_io_uring_register, error);
        body()
    };
    let ended = std::thread::scope(|scope| scope.spawn(confined).join());
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Returns the directory for the files of tests: `RIVERRUN_TEST_DIR`, or the system's temporary
/// directory.
pub fn directory() -> PathBuf {
    let path = std::env::var_os("RIVERRUN_TEST_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
    std::fs::create_dir_all(&path).expect("the directory for tests can be created");
    path
}

/// Runs a test body on one shard of the real kernel, with [`launch_options`] and an empty directory
/// below [`directory`].
///
/// Panics if the body panics or the shard cannot start.
pub fn on_uring<M, F>(name: &'static str, body: M)
where
    M: Fn(PathBuf) -> F + Clone + Send + 'static,
    F: Future<Output = ()> + 'static,
{
    let dir = tempfile::TempDir::with_prefix_in(format!("riverrun-{name}-"), directory())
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
