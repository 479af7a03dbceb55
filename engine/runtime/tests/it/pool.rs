//! Tests of writes from the page pool. Without huge pages, they test the copies that replace them.

use bytes::Bytes;
use runtime::{
    Discard, File, Gather, OpenMode, PagePool, Piece, Synced, WriteBuffer, both_backends,
};
use types::ByteCount;

const POOL_SIZE: ByteCount = ByteCount::mib(16);

fn pattern(len: usize, salt: usize) -> Vec<u8> {
    let bytes: Vec<u8> = (1..=251).cycle().skip(salt % 251).take(251).collect();
    bytes.repeat(len / 251 + 1).split_at(len).0.to_vec()
}

fn piece(pool: &PagePool, bytes: &[u8], position: usize, before: &[u8]) -> Piece {
    let (head, body) = bytes.split_at(bytes.len().min(61));
    let pooled = pool.copy(
        &[head, body],
        ByteCount::from(position).0,
        before,
        POOL_SIZE,
    );
    pooled.unwrap_or_else(|| Bytes::copy_from_slice(bytes).into())
}

fn trim(pool: &PagePool) {
    while pool.discard(Discard::Quiet) {}
    pool.mark_quiet();
}

fn gathered(pieces: &[Piece]) -> WriteBuffer {
    let mut gather = Gather::with_capacity(0);
    for piece in pieces {
        gather.push(piece);
    }
    gather.finish()
}

async fn check_written(file: &File, buffer: WriteBuffer, synced: Synced, mut expected: Vec<u8>) {
    expected.resize(expected.len().next_multiple_of(4096), 0);
    assert_eq!(buffer.size(), ByteCount::of(&expected));
    assert!(buffer.copy_last_block(4096) == expected[expected.len() - 4096..]);
    file.try_write_at(buffer, 4096, synced).await.unwrap();
    assert!(file.read_at(4096, expected.len()).await.unwrap()[..] == expected);
}

both_backends!(
    a_write_has_its_pieces_whatever_their_alignment_and_prefix,
    |dir| async move {
        let file = File::open(&dir.join("f"), OpenMode::Create).await.unwrap();
        let pool = PagePool::new(POOL_SIZE);
        let pick = |from: &[usize]| from[usize::from(runtime::random_bytes::<1>()[0]) % from.len()];
        for synced in [Synced::No, Synced::Yes, Synced::Cached].repeat(20) {
            let (mut pieces, mut expected) = (Vec::new(), Vec::new());
            for salt in 0..pick(&[1, 2, 8]) {
                let len = pick(&[1, 100, 4_095, 4_096, 4_097, 8_192, 20_001]);
                let (bytes, wrong) = (pattern(len, salt), [0xee; 4096]);
                let position = expected.len() + pick(&[0, 0, 0, 1]);
                let before = [&expected[..], &wrong, &[]][pick(&[0, 0, 1, 2])];
                let mut rest = piece(&pool, &bytes, position, before);
                pieces.push(rest.split_to(len.min(pick(&[0, 0, 1, 5_000]))));
                pieces.push(rest);
                expected.extend(bytes);
            }
            check_written(&file, gathered(&pieces), synced, expected).await;
        }
    }
);

both_backends!(
    consecutive_pieces_are_not_copied_however_many_they_are,
    |dir| async move {
        let file = File::open(&dir.join("f"), OpenMode::Create).await.unwrap();
        let pool = PagePool::new(POOL_SIZE);
        let (mut pieces, mut expected) = (Vec::new(), Vec::new());
        // One system call takes 1,024 slices.
        for salt in 0..1_100 {
            let bytes = pattern(4_099, salt);
            pieces.push(piece(&pool, &bytes, expected.len(), &expected));
            expected.extend(bytes);
        }
        let buffer = gathered(&pieces);
        let is_pooled = pieces.iter().all(Piece::is_pooled);
        assert_eq!(buffer.copied_size() == ByteCount(4096), is_pooled);
        // The write alone keeps the memory from being reused.
        drop(pieces);
        let _other = piece(&pool, &pattern(100_000, 7), 0, &[]);
        check_written(&file, buffer, Synced::No, expected).await;
    }
);

both_backends!(
    a_pool_stays_within_its_limit_and_returns_its_pages,
    |_dir| async move {
        let (pool, limit) = (PagePool::new(POOL_SIZE), ByteCount::mib(4));
        let bytes = pattern(60_000, 0);
        let copy = || pool.copy(&[&bytes, &[]], 0, &[], limit);
        let kept: Vec<Bytes> = std::iter::from_fn(copy).map(|it| it.to_bytes()).collect();
        assert!([(0, ByteCount::ZERO), (68, limit)].contains(&(kept.len(), pool.resident())));
        trim(&pool);
        trim(&pool);
        assert!(kept.iter().all(|it| *it == bytes));
        let had_pages = !kept.is_empty();
        drop(kept);
        assert_eq!(pool.unused(), pool.resident());
        trim(&pool);
        assert_eq!(pool.resident(), ByteCount::ZERO);
        // A returned page can become a huge page again.
        assert_eq!(copy().is_some_and(|it| *it == *bytes), had_pages);
    }
);

both_backends!(
    a_pool_that_has_grown_takes_copies_without_touching_new_memory,
    |_dir| async move {
        let (pool, limit) = (PagePool::new(POOL_SIZE), ByteCount::mib(4));
        let bytes = pattern(60_000, 0);
        let copy = || pool.copy(&[&bytes], 0, &[], ByteCount::ZERO);
        assert!(copy().is_none());
        while pool.grow(limit).await {}
        let kept: Vec<Piece> = std::iter::from_fn(copy).collect();
        assert_eq!((kept.len(), pool.resident()), (68, limit));
        assert!(!pool.discard(Discard::AnyFree));
        drop(kept);
        while pool.discard(Discard::AnyFree) {}
        assert_eq!(pool.resident(), ByteCount::ZERO);
    }
);
