//! Tests that file ranges arrive intact, whether or not they are cached and whether or not the
//! socket fills up.

use std::os::fd::AsFd;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use super::super::cold_limits::{COLD_READ_SIZE, LARGE_READ_SIZE};
use super::super::file_threads::LongJob;
use super::super::filler::Filler;
use super::super::{context, deny_syscall, read_ahead, residency, send_file, sys, tcp};
use super::support::{Pair, any_port, on_page_cache, on_shard, pair, pattern};
use crate::chunk::SendQueue;
use crate::file::FileReaderBackend;
use crate::testing::{DEADLINE, directory, shows_page_cache};
use crate::{AlignedBuffer, Caching, Chunk, File, FileReader, FrameReader, Listener, OpenMode};
use bytes::Bytes;

const FILE_SIZE: usize = 12 * 1024 * 1024;

/// Writes a file with direct I/O, so that none of it is in the page cache.
async fn cold_file(path: &Path) -> File {
    let file = File::open(path, OpenMode::CreateNew).await.unwrap();
    let step = 1024 * 1024;
    for index in 0..FILE_SIZE / step {
        let mut buffer = AlignedBuffer::zeroed(step);
        let position = u64::try_from(index * step).unwrap();
        buffer.copy_from_slice(&pattern(position, step));
        file.write_at(buffer, position).await.unwrap();
    }
    file.sync_data().await.unwrap();
    file
}

/// Creates a file whose content does not matter, which is faster than writing a pattern.
async fn sparse_file(path: &Path, size: u64) -> File {
    let file = File::open(path, OpenMode::CreateNew).await.unwrap();
    file.set_len(size).await.unwrap();
    file
}

fn uring(reader: &FileReader) -> &super::super::FileReader {
    match &reader.0 {
        FileReaderBackend::Uring(reader) => reader,
        #[cfg(feature = "sim")]
        FileReaderBackend::Sim(_) => unreachable!("these tests use the uring backend"),
    }
}

fn is_resident(reader: &FileReader, position: u64, length: u64) -> bool {
    residency::is_resident(uring(reader).file(), position, length)
}

/// Asserts that a page-aligned range was read into the page cache. Evicted pages count too, because
/// a kernel with proactive reclaim can evict them during the test.
#[track_caller]
fn assert_cached(file: &std::fs::File, position: u64, length: u64) {
    let pages = sys::cache_stat(file.as_fd(), position, length).unwrap();
    assert_eq!(pages.cached + pages.evicted, length / 4096, "{pages:?}");
}

/// Returns the number of pages from `position` on that have ever been read into the page cache.
fn pages_from(reader: &FileReader, position: u64) -> u64 {
    let pages = sys::cache_stat(uring(reader).file().as_fd(), position, 0).unwrap();
    pages.cached + pages.evicted
}

fn assume_quiet(is_quiet: bool) {
    context::with(|context| context.cold.assume_quiet.set(Some(is_quiet)));
}

async fn warm(reader: &FileReader, position: u64, len: usize) {
    drop(reader.read_at(position, len).await.unwrap());
}

/// Reads a range and trusts it, as a log does for a consumer.
async fn check(file: &File, position: u64, length: u64) -> FileReader {
    let len = usize::try_from(length).unwrap();
    let read = file.read_unchecked(position, len, Caching::Always).await;
    let checksum = |bytes: &[u8]| bytes.iter().map(|&it| u32::from(it)).sum::<u32>();
    file.trust(&[read.unwrap().digest(checksum)])
}

async fn receive(reader: &mut FrameReader, len: usize) -> Vec<u8> {
    let mut received = Vec::new();
    while received.len() < len {
        let bytes = reader.bytes().await.unwrap().expect("unexpected EOF");
        received.extend_from_slice(&bytes);
    }
    received
}

/// Sends a header, a file range and a trailer to a peer that only starts reading once the socket is
/// full.
async fn sends_the_range(reader: &FileReader, position: u64, length: u64) {
    let Pair {
        mut client,
        mut server,
    } = pair().await;
    let len = usize::try_from(length).unwrap();
    let sending = crate::spawn(crate::Queue::Latency, {
        let reader = reader.clone();
        async move {
            server.1.queue(Chunk::Memory(Bytes::from_static(b"head")));
            server.1.queue(Chunk::File {
                reader,
                position,
                length,
            });
            server.1.queue(Chunk::Memory(Bytes::from_static(b"tail")));
            server.1.flush().await.unwrap();
            assert_eq!(server.1.queued().0, 0);
            server
        }
    });
    crate::sleep(Duration::from_millis(5)).await;
    let received = receive(&mut client.0, len + 8).await;
    assert_eq!(received.len(), len + 8);
    assert_eq!(&received[..4], b"head");
    assert!(
        received[4..len + 4] == pattern(position, len),
        "the range differs"
    );
    assert_eq!(&received[len + 4..], b"tail");
    let (_, writer) = sending.await;
    writer.close().await.unwrap();
    assert!(client.0.bytes().await.unwrap().is_none());
}

#[test]
fn a_cold_range_arrives_whole_and_leaves_the_page_cache_alone() {
    on_page_cache("cold_range", |dir| async move {
        let file = cold_file(&dir.join("file")).await;
        let reader = file.reader();
        let length = u64::try_from(FILE_SIZE).unwrap() - 777;
        assert!(
            !is_resident(&reader, 0, 4096),
            "direct writes fill no cache"
        );
        sends_the_range(&reader, 123, length - 1000).await;
        assert!(!is_resident(&reader, 0, 4096), "nor do direct reads");
        file.close().await.unwrap();
    });
}

#[test]
fn a_range_is_read_into_the_page_cache_by_its_first_reader() {
    on_page_cache("first_read", |dir| async move {
        let file = cold_file(&dir.join("file")).await;
        let reader = file.reader();
        let length = u64::try_from(FILE_SIZE).unwrap();
        let half = length / 2;
        sends_the_range(&check(&file, 5, half).await, 5, half).await;
        assert_cached(uring(&reader).file(), 0, half);
        assert_eq!(pages_from(&reader, half), 1);
        sends_the_range(&reader, 0, length).await;
        file.close().await.unwrap();
    });
}

#[test]
fn concurrent_readers_and_read_ahead_all_use_the_same_pages() {
    on_page_cache("concurrent_reads", |dir| async move {
        let file = cold_file(&dir.join("file")).await;
        let (reader, step, end) = (file.reader(), 300_001, 8 * 1024 * 1024);
        reader.allow_read_ahead(end);
        assume_quiet(false);
        let replay = async || {
            for position in (0..20).map(|index| index * step) {
                file.read_ahead(position..u64::MAX);
                let checked = check(&file, position, step).await;
                assert!(checked.may_use_cache(position, step), "at {position}");
            }
        };
        crate::join_all(vec![Box::pin(replay()), Box::pin(replay())]).await;
        drop(reader);
        while file.has_readers() {
            crate::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(pages_from(&file.reader(), 0), end / 4096);
    });
}

#[test]
fn read_ahead_pauses_once_its_pages_are_evicted_unread() {
    on_page_cache("thrashing", |dir| async move {
        let (file, step) = (cold_file(&dir.join("file")).await, 1024 * 1024);
        file.reader().allow_read_ahead(u64::MAX);
        file.read_ahead(0..step);
        while file.has_readers() {
            crate::sleep(Duration::from_millis(1)).await;
        }
        assert_cached(uring(&file.reader()).file(), 0, step);
        // A direct write evicts the pages that it covers.
        file.write_at(AlignedBuffer::zeroed(4096), 0).await.unwrap();
        check(&file, 0, step).await;
        file.read_ahead(step..2 * step);
        assert!(!file.has_readers());
    });
}

#[test]
fn a_piece_that_is_evicted_during_its_fill_is_not_read_by_the_shard() {
    on_page_cache("evicted_fill", |dir| async move {
        let (file, length) = (cold_file(&dir.join("file")).await, 1024 * 1024);
        let reader = file.reader();
        assume_quiet(false);
        let permits = context::with(|context| context.cold.of(None).in_flight);
        let all = permits.try_acquire(permits.capacity()).unwrap();
        let sending = crate::spawn(crate::Queue::Latency, {
            let reader = reader.clone();
            async move {
                let filler = Filler::default();
                assert!(!filler.cache(uring(&reader), 0..length).await.unwrap());
                sends_the_range(&reader, 0, length).await;
            }
        });
        while !uring(&reader).is_filling(0, 1) {
            crate::sleep(Duration::from_micros(100)).await;
        }
        // Permits are granted in order, so this stops the fill after its first read.
        drop(all);
        let all = permits.acquire(permits.capacity()).await;
        assert_cached(uring(&reader).file(), 0, 4096);
        // A direct write evicts the pages that it covers.
        let mut start = AlignedBuffer::zeroed(128 * 1024);
        start.copy_from_slice(&pattern(0, 128 * 1024));
        file.write_at(start, 0).await.unwrap();
        assert!(!is_resident(&reader, 0, 4096));
        drop(all);
        sending.await;
        assert_cached(uring(&reader).file(), length - 4096, 4096);
        assert!(!is_resident(&reader, 0, 4096), "sendfile read the disk");
    });
}

#[test]
fn only_the_range_being_filled_counts_as_not_resident() {
    on_page_cache("filling", |dir| async move {
        let file = cold_file(&dir.join("file")).await;
        let reader = file.reader();
        let reader = uring(&reader);
        let at = 1024 * 1024;
        let filling = reader.begin_filling(at).unwrap();
        assert!(reader.begin_filling(0).is_none(), "one at a time");
        assert!(reader.is_filling(at - 1, 2) && !reader.is_filling(0, at));
        for range in [at..at + 4096, at + 4096..2 * at] {
            filling.fill(range, 2 * at).await.unwrap();
        }
        assert!(reader.is_filling(2 * at - 1, 1) && !reader.is_filling(at, 1));
        drop(filling);
        assert!(!reader.is_filling(0, 4 * at));
        assert_cached(reader.file(), at, at);
    });
}

#[test]
fn read_ahead_stays_within_its_extent_and_does_not_continue_on_the_shard() {
    on_page_cache("read_ahead", |dir| async move {
        let file = sparse_file(&dir.join("file"), 2 * read_ahead::EXTENT_SIZE).await;
        let reader = file.reader();
        assume_quiet(true);
        let (start, length) = (5 * 4096, 1024 * 1024);
        reader.allow_read_ahead(start + read_ahead::EXTENT_SIZE);
        let filling = uring(&reader).begin_filling(start).unwrap();
        let window = read_ahead::window_size(uring(&reader).file());
        assert_eq!(filling.try_read_ahead(start).await, window.is_some());
        filling.fill(start..start + length, u64::MAX).await.unwrap();
        drop(filling);
        let cached = window.map_or(length, |_| read_ahead::EXTENT_SIZE);
        assert_cached(uring(&reader).file(), start, cached);
        let Pair {
            mut client,
            mut server,
        } = pair().await;
        server.1.queue(Chunk::File {
            reader: file.reader(),
            position: start,
            length: cached,
        });
        let sending = crate::spawn(crate::Queue::Latency, async move {
            server.1.close().await.unwrap();
            server.0
        });
        receive(&mut client.0, usize::try_from(cached).unwrap()).await;
        sending.await;
        assert_eq!(pages_from(&reader, start + cached), 0);
    });
}

#[test]
fn read_ahead_ends_when_its_barrier_is_evicted() {
    on_page_cache("evicted_barrier", |dir| async move {
        let (path, end) = (dir.join("file"), read_ahead::EXTENT_SIZE);
        let file = sparse_file(&path, 2 * end).await;
        let reader = file.reader();
        let descriptor = uring(&reader).file();
        let evict = |position| {
            if position == 0 {
                // Shortening a file drops the cached pages beyond its end.
                let file = std::fs::File::options().write(true).open(&path).unwrap();
                file.set_len(end / 2).unwrap();
                file.set_len(2 * end).unwrap();
            }
        };
        read_ahead::cache_extent(descriptor, 0, evict).unwrap_err();
        assert_eq!(pages_from(&reader, end / 2), 0);
    });
}

#[test]
fn nothing_is_read_ahead_while_the_file_or_the_disk_may_be_written() {
    on_page_cache("no_read_ahead", |dir| async move {
        let file = sparse_file(&dir.join("file"), read_ahead::EXTENT_SIZE).await;
        let reader = file.reader();
        let step = 1024 * 1024;
        let fills_exactly = async |position| {
            let filling = uring(&reader).begin_filling(position).unwrap();
            assert!(!filling.try_read_ahead(position).await);
            filling
                .fill(position..position + step, u64::MAX)
                .await
                .unwrap();
            assert_eq!(pages_from(&reader, position), step / 4096);
        };
        assume_quiet(true);
        warm(&reader, 0, 4096).await;
        assert_eq!(pages_from(&reader, 0), 1);
        fills_exactly(0).await;
        reader.allow_read_ahead(read_ahead::EXTENT_SIZE - 4096);
        fills_exactly(0).await;
        reader.allow_read_ahead(u64::MAX);
        assume_quiet(false);
        fills_exactly(step).await;
        assume_quiet(true);
        let other = LongJob::try_begin(uring(&reader).file().pool()).unwrap();
        fills_exactly(2 * step).await;
        drop(other);
        file.set_len(8 * step).await.unwrap();
        fills_exactly(3 * step).await;
    });
}

#[test]
fn an_extent_is_only_read_after_a_run() {
    on_page_cache("read_ahead_run", |dir| async move {
        let file = sparse_file(&dir.join("file"), 2 * read_ahead::EXTENT_SIZE).await;
        let reader = file.reader();
        reader.allow_read_ahead(u64::MAX);
        assume_quiet(true);
        let (run, step) = (read_ahead::RUN_SIZE_MIN, 1024 * 1024);
        let window = read_ahead::window_size(uring(&reader).file());
        let extent = window.map_or(step, |_| read_ahead::EXTENT_SIZE);
        for (position, length, cached) in [(0, run, run), (run, step, extent)] {
            for index in 0..length / step {
                let position = position + index * step;
                let Pair {
                    mut client,
                    mut server,
                } = pair().await;
                server.1.queue(Chunk::File {
                    reader: check(&file, position, step).await,
                    position,
                    length: step,
                });
                let sending = crate::spawn(crate::Queue::Latency, async move {
                    server.1.flush().await.unwrap();
                    server
                });
                receive(&mut client.0, usize::try_from(step).unwrap()).await;
                drop(sending.await);
            }
            assert_eq!(pages_from(&reader, position), cached / 4096);
        }
    });
}

#[test]
fn bytes_that_replace_a_truncated_range_are_sent_instead_of_the_cached_ones() {
    on_page_cache("truncated", |dir| async move {
        let file = File::open(&dir.join("file"), OpenMode::CreateNew)
            .await
            .unwrap();
        let (size, kept) = (8 * 1024 * 1024, 5 * 1024 * 1024 + 4096);
        let mut old = AlignedBuffer::zeroed(size);
        old[..kept].copy_from_slice(&pattern(0, kept));
        file.write_at(old, 0).await.unwrap();
        let reader = file.reader();
        reader.allow_read_ahead(u64::MAX);
        assume_quiet(true);
        let (length, end) = (u64::try_from(size).unwrap(), u64::try_from(kept).unwrap());
        let filling = uring(&reader).begin_filling(0).unwrap();
        let mut new = AlignedBuffer::zeroed(size - kept);
        new.copy_from_slice(&pattern(end, size - kept));
        let fill = crate::spawn(crate::Queue::Latency, async move {
            filling.try_read_ahead(0).await;
            filling.fill(0..4096, 4096).await
        });
        while pages_from(&reader, 0) == 0 {
            crate::sleep(Duration::from_micros(100)).await;
        }
        file.set_len(end).await.unwrap();
        file.write_at(new, end).await.unwrap();
        fill.await.unwrap();
        assert!(!is_resident(&reader, end, 4096));
        sends_the_range(&reader, 0, length).await;
    });
}

#[test]
fn the_third_pass_in_pieces_caches_every_byte() {
    on_page_cache("hot_pieces", |dir| async move {
        let size: u64 = 4 * 1024 * 1024;
        let response: u64 = 1000 * 1024;
        let file = sparse_file(&dir.join("file"), size).await;
        let reader = file.reader();
        for _ in 0..3 {
            for position in (0..size).step_by(usize::try_from(response).unwrap()) {
                let length = response.min(size - position);
                let mut queue = SendQueue::default();
                queue.push(Chunk::File {
                    reader: check(&file, position, length).await,
                    position,
                    length,
                });
                let mut sender = send_file::FileSender::default();
                while !queue.is_empty() {
                    let bytes = sender.read(&queue, 128 * 1024).await.unwrap();
                    queue.advance(u64::try_from(bytes.len()).unwrap());
                }
            }
        }
        assert_cached(uring(&reader).file(), 0, size);
    });
}

#[test]
fn checked_bytes_that_left_the_page_cache_are_only_sent_unchanged() {
    on_page_cache("evicted_and_changed", |dir| async move {
        let file = cold_file(&dir.join("file")).await;
        while file.cached_reader(100, 9_000).is_none() {
            warm(&file.reader(), 0, 3 * 4096).await;
            check(&file, 100, 9_000).await;
        }
        let reader = check(&file, 100, 9_000).await;
        // A direct write evicts the pages that it covers.
        let mut same = AlignedBuffer::zeroed(4096);
        same.copy_from_slice(&pattern(8192, 4096));
        file.write_at(same, 8192).await.unwrap();
        sends_the_range(&reader, 200, 8_500).await;

        let other = AlignedBuffer::zeroed(4096);
        file.write_at(other, 8192).await.unwrap();
        // The read of a neighbor brings the changed page back.
        warm(&file.reader(), 10_000, 1).await;
        let chunk = Chunk::File {
            reader,
            position: 100,
            length: 9_000,
        };
        let mut ends = pair().await;
        ends.server.1.queue(chunk.clone());
        let sent = ends.server.1.flush().await.unwrap_err();
        assert_eq!(sent.kind(), std::io::ErrorKind::InvalidData);
        assert_eq!(chunk.read().await.unwrap_err().kind(), sent.kind());
        assert!(file.cached_reader(100, 9_000).is_none());
    });
}

#[test]
fn a_warm_range_arrives_whole() {
    on_page_cache("warm_range", |dir| async move {
        let file = cold_file(&dir.join("file")).await;
        let reader = file.reader();
        warm(&reader, 0, FILE_SIZE).await;
        let length = u64::try_from(FILE_SIZE).unwrap();
        assert_cached(uring(&reader).file(), 0, length);
        sends_the_range(&reader, 4_001, length - 4_001).await;
        sends_the_range(&reader, 0, 1).await;
        sends_the_range(&reader, 4095, 2).await;
        file.close().await.unwrap();
    });
}

#[test]
fn no_bytes_are_held_back_after_a_flush() {
    on_shard("uncorked", |dir| async move {
        let file = sparse_file(&dir.join("file"), 4096).await;
        warm(&file.reader(), 0, 4096).await;
        let listener = Listener::bind(any_port()).unwrap();
        let mut writer = tcp::connect(listener.local_addr()).await.unwrap().write;
        let mut queue = SendQueue::default();
        queue.push(Chunk::File {
            reader: file.reader(),
            position: 0,
            length: 100,
        });
        queue.push(Chunk::Memory(Bytes::from_static(b"tail")));
        writer.send(&mut queue).await.unwrap();
        assert!(!writer.socket().tcp_cork().unwrap());
    });
}

#[test]
fn a_partly_cached_range_arrives_whole() {
    on_shard("mixed_range", |dir| async move {
        let file = cold_file(&dir.join("file")).await;
        let reader = file.reader();
        warm(&reader, 0, 512 * 1024).await;
        sends_the_range(&reader, 100, 6 * 1024 * 1024).await;
        file.close().await.unwrap();
    });
}

#[test]
fn a_range_is_sent_after_its_file_was_closed_and_removed() {
    on_shard("removed_range", |dir| async move {
        let path = dir.join("file");
        let file = cold_file(&path).await;
        let reader = file.reader();
        file.close().await.unwrap();
        crate::remove_file(&path).await.unwrap();
        sends_the_range(&reader, 4096, 3 * 1024 * 1024).await;
    });
}

#[test]
fn a_range_past_the_end_of_the_file_is_an_error() {
    on_shard("short_file", |dir| async move {
        let file = File::open(&dir.join("file"), OpenMode::CreateNew)
            .await
            .unwrap();
        file.write_at(AlignedBuffer::zeroed(4096), 0).await.unwrap();
        let Pair { mut server, .. } = pair().await;
        let reader = file.reader();
        server.1.queue(Chunk::File {
            reader,
            position: 0,
            length: 8192,
        });
        let error = server.1.flush().await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof);
    });
}

/// Reruns a test in a child process, because a rejected system call is remembered process-wide.
/// Returns true in the child, where `calls` fail with `EPERM`.
fn run_with_denied(test: &str, calls: &[libc::c_long]) -> bool {
    if super::support::is_child() {
        for &call in calls {
            deny_syscall(call, libc::EPERM);
        }
        return true;
    }
    let output = super::support::in_child(&format!("uring::tests::send_file::{test}"), |_| ());
    assert!(output.status.success(), "{output:?}");
    false
}

#[test]
fn without_cachestat_cached_ranges_are_still_recognized() {
    let name = "without_cachestat_cached_ranges_are_still_recognized";
    if !shows_page_cache(&directory()) || !run_with_denied(name, &[sys::SYS_CACHESTAT]) {
        return;
    }
    on_shard("no_cachestat", |dir| async move {
        let file = cold_file(&dir.join("file")).await;
        let reader = file.reader();
        assert!(!is_resident(&reader, 0, 4096));
        warm(&reader, 0, FILE_SIZE).await;
        assert!(is_resident(&reader, 5_000, 300_000));
        sends_the_range(&reader, 0, 3_000_000).await;
    });
}

#[test]
fn without_cachestat_and_mincore_every_range_is_cold() {
    let name = "without_cachestat_and_mincore_every_range_is_cold";
    if !run_with_denied(name, &[sys::SYS_CACHESTAT, libc::SYS_mincore]) {
        return;
    }
    on_shard("no_mincore", |dir| async move {
        let file = cold_file(&dir.join("file")).await;
        let reader = file.reader();
        warm(&reader, 0, FILE_SIZE).await;
        assert!(!is_resident(&reader, 0, 4096));
        assert!(!residency::is_known());
        sends_the_range(&reader, 0, 3_000_000).await;
    });
}

/// Data that was read ahead for a stalled peer must not hold an in-flight read permit.
#[test]
fn slow_readers_of_cold_ranges_do_not_stop_others() {
    slow_readers_do_not_stop_others("slow_cold_readers", COLD_READ_SIZE);
}

#[test]
fn slow_readers_of_large_pieces_do_not_stop_others() {
    slow_readers_do_not_stop_others("slow_large_readers", LARGE_READ_SIZE);
}

fn slow_readers_do_not_stop_others(name: &'static str, read_size: u64) {
    on_shard(name, move |dir| async move {
        assume_quiet(read_size == LARGE_READ_SIZE);
        let file = cold_file(&dir.join("file")).await;
        let length = u64::try_from(FILE_SIZE).unwrap();
        let mut slow = Vec::new();
        for index in 0..6 {
            let Pair { client, mut server } = pair().await;
            // Use a separate file, because a shared one would become hot and be cached.
            let own = sparse_file(&dir.join(index.to_string()), length).await;
            let reader = own.reader();
            server.1.queue(Chunk::File {
                reader,
                position: 0,
                length,
            });
            let flush = crate::spawn(crate::Queue::Latency, async move {
                server.1.flush().await.ok();
            });
            slow.push((client, flush, own));
        }
        // Wait until every slow reader has filled its read-ahead and no read is in flight.
        let (memory, in_flight) =
            context::with(|context| (context.cold.memory.clone(), context.cold.of(None).in_flight));
        let ahead = 6 * u64::try_from(send_file::READS_AHEAD_MAX).unwrap() * read_size;
        let is_stuck = || {
            memory.capacity() - memory.available() == ahead
                && in_flight.available() == in_flight.capacity()
        };
        let stuck = async {
            while !is_stuck() {
                crate::sleep(Duration::from_millis(1)).await;
            }
        };
        let stuck = crate::timeout(DEADLINE, stuck).await;
        assert!(
            stuck.is_ok(),
            "the slow readers did not fill their read-ahead"
        );
        let reader = file.reader();
        let sent = sends_the_range(&reader, 0, length);
        let in_time = crate::timeout(DEADLINE, sent).await;
        assert!(in_time.is_ok(), "the read is blocked by slow readers");
    });
}

#[test]
fn a_cold_read_waits_for_a_permit() {
    on_page_cache("cold_turn", |dir| async move {
        let file = cold_file(&dir.join("file")).await;
        let permits = context::with(|context| context.cold.of(None).in_flight);
        let all = permits.try_acquire(permits.capacity()).unwrap();
        let reader = file.reader();
        let mut sent = pin!(sends_the_range(&reader, 777, 300_000));
        let early = crate::timeout(Duration::from_millis(100), sent.as_mut()).await;
        assert!(early.is_err(), "the read did not wait for a permit");
        drop(all);
        let in_time = crate::timeout(DEADLINE, sent).await;
        assert!(in_time.is_ok(), "the read did not resume");
    });
}

#[test]
fn a_cold_range_is_sent_when_read_ahead_memory_is_exhausted() {
    on_shard("no_cold_memory", |dir| async move {
        let file = cold_file(&dir.join("file")).await;
        let memory = context::with(|context| context.cold.memory.clone());
        let _all = memory.try_acquire(memory.capacity()).unwrap();
        let reader = file.reader();
        let sent = sends_the_range(&reader, 777, 3 * 1024 * 1024);
        let in_time = crate::timeout(DEADLINE, sent).await;
        assert!(in_time.is_ok(), "the read is blocked on memory");
    });
}

#[test]
fn residency_is_reported_per_page() {
    on_page_cache("residency", |dir| async move {
        let file = cold_file(&dir.join("file")).await;
        let reader = file.reader();
        warm(&reader, 8192, 100).await;
        assert!(is_resident(&reader, 8192, 4096));
        assert!(is_resident(&reader, 8292, 1));
        assert!(!is_resident(&reader, 0, 4097));
    });
}
