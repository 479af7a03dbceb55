//! Test helpers for shards, files and connections.

use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use crate::{
    AlignedBuffer, ChunkWriter, Connection, File, FrameReader, IoBackend, LaunchError,
    LaunchOptions, Listener, Mesh, OpenMode, connect,
};

/// Runs a body on one shard with a fresh directory.
pub(super) fn on_shard<M, F>(name: &'static str, body: M)
where
    M: Fn(PathBuf) -> F + Clone + Send + 'static,
    F: Future<Output = ()> + 'static,
{
    crate::testing::on_uring(name, body);
}

/// Like [`on_shard`], for a body that looks at the page cache. It is skipped where it cannot.
pub(super) fn on_page_cache<M, F>(name: &'static str, body: M)
where
    M: Fn(PathBuf) -> F + Clone + Send + 'static,
    F: Future<Output = ()> + 'static,
{
    if crate::testing::shows_page_cache(&crate::testing::directory()) {
        on_shard(name, body);
    }
}

/// Like [`on_shard`], but on the given backend.
pub(super) fn on_backend<M, F>(backend: IoBackend, body: M)
where
    M: Fn(PathBuf) -> F + Clone + Send + 'static,
    F: Future<Output = ()> + 'static,
{
    let options = LaunchOptions {
        io_backend: Some(backend),
        ..LaunchOptions::default()
    };
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_owned();
    crate::launch(&options, move |_: Mesh<(), ()>| body(path.clone())).unwrap();
}

/// Starts `count` unpinned shards.
pub(super) fn on_shards<Q, R, M, F>(count: usize, main: M) -> Result<(), LaunchError>
where
    Q: Send + 'static,
    R: Send + 'static,
    M: Fn(Mesh<Q, R>) -> F + Clone + Send + 'static,
    F: Future<Output = ()> + 'static,
{
    let options = LaunchOptions {
        cpus: vec![0; count],
        ..crate::testing::launch_options()
    };
    crate::launch(&options, main)
}

/// Measures how long a busy machine has kept a thread from running.
pub(super) struct RunQueue(PathBuf);

impl RunQueue {
    pub(super) fn of_this_thread() -> Self {
        let thread = std::fs::canonicalize("/proc/thread-self").unwrap();
        Self(thread.join("schedstat"))
    }

    /// Returns how many delays of `length` the thread's time in the run queue can explain.
    pub(super) fn delays(&self, length: Duration) -> usize {
        let times = std::fs::read_to_string(&self.0).unwrap();
        let waited_ns: u128 = times.split(' ').nth(1).unwrap().parse().unwrap();
        usize::try_from(waited_ns / length.as_nanos()).unwrap()
    }
}

/// Returns a loopback address with port 0.
pub(super) fn any_port() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, 0).into()
}

/// Both ends of a connection on the current shard.
pub(super) struct Pair {
    pub(super) client: (FrameReader, ChunkWriter),
    pub(super) server: (FrameReader, ChunkWriter),
}

/// Opens a loopback connection on the current shard.
pub(super) async fn pair() -> Pair {
    let listener = Listener::bind(any_port()).unwrap();
    let client: Connection = connect(listener.local_addr()).await.unwrap();
    let server = listener.accept().await.unwrap();
    Pair {
        client: client.split(),
        server: server.into_connection().unwrap().split(),
    }
}

/// Returns position-dependent bytes. The period is not a power of two, so misplaced blocks are
/// detected.
pub(super) fn pattern(position: u64, len: usize) -> Vec<u8> {
    (position..)
        .take(len)
        .map(|at| {
            let block = at / 251;
            u8::try_from((at % 251) ^ (block % 255)).unwrap()
        })
        .collect()
}

/// Creates a file of `len` bytes filled with [`pattern`].
pub(super) async fn write_pattern(path: &Path, len: usize) -> File {
    let file = File::open(path, OpenMode::CreateNew).await.unwrap();
    let mut buffer = AlignedBuffer::zeroed(len);
    buffer.copy_from_slice(&pattern(0, len));
    file.write_at(buffer, 0).await.unwrap();
    file
}

/// Runs one test of this binary in a child process, in which [`is_child`] returns true.
pub(super) fn in_child(test: &str, prepare: impl FnOnce(&mut Command)) -> Output {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args([test, "--exact", "--nocapture", "--test-threads=1"])
        .env("RIVERRUN_TEST_CHILD", "1");
    prepare(&mut command);
    command.output().unwrap()
}

/// Runs the body of the calling test in a process of its own.
///
/// A test needs this if a close must take effect at once. While another test starts a process, that
/// process holds a copy of every descriptor until it has called exec.
pub(in crate::uring) fn alone(body: impl FnOnce()) {
    if is_child() {
        return body();
    }
    let output = in_child(std::thread::current().name().unwrap(), |_| ());
    let has_passed = String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed");
    assert!(output.status.success() && has_passed, "{output:?}");
}

/// Returns whether this process was started by [`in_child`].
pub(super) fn is_child() -> bool {
    std::env::var_os("RIVERRUN_TEST_CHILD").is_some()
}
