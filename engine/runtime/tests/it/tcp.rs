//! Tests of reading frames from connections and writing chunks to them.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use runtime::testing::time_limit;
use runtime::{
    AlignedBuffer, Chunk, ChunkWriter, Connection, File, FrameReader, Listener, OpenMode, Queue,
    bind_retrying, both_backends, connect, sleep, spawn, timeout,
};
use types::ByteCount;

const FRAME_MAX: ByteCount = ByteCount::mib(8);
const TIMEOUT: Duration = Duration::from_secs(20);

fn any_port() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

/// Opens a loopback connection, and returns the connecting end and the accepted end.
async fn pair() -> (Connection, Connection) {
    let listener = Listener::bind(any_port()).expect("a port is free");
    let address = listener.local_addr();
    let connecting = spawn(Queue::Latency, connect(address));
    let accepted = listener.accept().await.expect("a client connects");
    assert_eq!(accepted.local_addr(), address);
    let accepting = accepted.into_connection();
    let connecting = connecting.await.expect("the listener is open");
    let accepting = accepting.expect("the connection is open");
    assert_eq!(connecting.peer_addr(), address);
    assert_eq!(connecting.local_addr(), accepting.peer_addr());
    assert_eq!(accepting.local_addr(), address);
    (connecting, accepting)
}

fn frame(content: &[u8]) -> Chunk {
    let length = i32::try_from(content.len()).expect("frames are small");
    let mut bytes = length.to_be_bytes().to_vec();
    bytes.extend_from_slice(content);
    Chunk::Memory(bytes.into())
}

fn raw(bytes: &'static [u8]) -> Chunk {
    Chunk::Memory(Bytes::from_static(bytes))
}

/// Returns position-dependent bytes.
fn pattern(len: usize) -> Vec<u8> {
    let byte = |index: usize| u8::try_from((index / 3 + index / 4096) % 251).expect("below 251");
    (0..len).map(byte).collect()
}

/// Echoes every frame until EOF.
async fn echo(mut reader: FrameReader, mut writer: ChunkWriter) {
    while let Some(content) = reader.frame(FRAME_MAX).await.expect("frames are whole") {
        writer.queue(frame(&content));
        if !reader.has_frame() {
            writer.flush().await.expect("the peer reads");
        }
    }
    writer.close().await.expect("the peer reads to the end");
}

both_backends!(
    frames_of_every_size_come_back_as_they_were_sent,
    |_dir| async {
        let (connecting, accepting) = pair().await;
        let (reader, writer) = accepting.split();
        let server = spawn(Queue::Latency, echo(reader, writer));
        let (mut reader, mut writer) = connecting.split();
        for size in [0, 1, 5, 4091, 4092, 4093, 65_536, 1_000_000, 3_000_000, 17] {
            let content = pattern(size);
            writer.queue(frame(&content));
            // A large frame fills the socket buffers, so sending and receiving must run
            // concurrently.
            let sending = spawn(Queue::Latency, async move {
                writer.flush().await.unwrap();
                writer
            });
            let received = reader.frame(FRAME_MAX).await.unwrap().unwrap();
            assert!(received == content, "{size} bytes");
            writer = sending.await;
        }
        writer.close().await.unwrap();
        assert_eq!(reader.frame(FRAME_MAX).await.unwrap(), None);
        server.await;
    }
);

both_backends!(many_small_frames_are_split_in_order, |_dir| async {
    let (connecting, accepting) = pair().await;
    let (mut reader, _writer) = accepting.split();
    let (_reader, mut writer) = connecting.split();
    let sender = spawn(Queue::Latency, async move {
        for number in 0..5000_u32 {
            writer.queue(frame(&number.to_be_bytes()));
            if number % 700 == 0 {
                writer.flush().await.unwrap();
            }
        }
        writer.close().await.unwrap();
    });
    let mut together = 0;
    for number in 0..5000_u32 {
        let ready = reader.has_frame();
        together += u32::from(ready);
        let wait = if ready {
            Duration::ZERO
        } else {
            time_limit(TIMEOUT)
        };
        let received = timeout(wait, reader.frame(ByteCount(4))).await.unwrap();
        assert_eq!(received.unwrap().unwrap()[..], number.to_be_bytes());
    }
    assert!(
        together > 2500,
        "most were served without another read: {together}"
    );
    assert!(!reader.has_frame());
    assert_eq!(reader.frame(ByteCount(4)).await.unwrap(), None);
    sender.await;
});

both_backends!(an_invalid_length_is_rejected_immediately, |_dir| async {
    for length in [&[0xff, 0xff, 0xff, 0xff], &[0x80, 0, 0, 0], &[0, 0, 4, 1]] {
        let (connecting, accepting) = pair().await;
        let (mut reader, _writer) = accepting.split();
        let (_reader, mut writer) = connecting.split();
        writer.queue(raw(length));
        writer.flush().await.unwrap();
        // The frame's body is never sent.
        let refused = timeout(time_limit(TIMEOUT), reader.frame(ByteCount(1024)))
            .await
            .unwrap();
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::InvalidData);
        assert!(!reader.has_frame());
    }
});

both_backends!(eof_anywhere_within_a_frame_is_an_error, |_dir| async {
    const WHOLE: &[u8] = b"\0\0\0\x05hello";
    for len in 1..WHOLE.len() {
        let (connecting, accepting) = pair().await;
        let (mut reader, _writer) = accepting.split();
        let (_reader, mut writer) = connecting.split();
        writer.queue(raw(&WHOLE[..len]));
        writer.close().await.unwrap();
        let ended = reader.frame(FRAME_MAX).await.unwrap_err();
        assert_eq!(
            ended.kind(),
            ErrorKind::UnexpectedEof,
            "EOF after {len} bytes"
        );
    }
});

both_backends!(responses_are_delivered_after_a_half_close, |_dir| async {
    let (connecting, accepting) = pair().await;
    let (mut server_reader, mut server_writer) = accepting.split();
    let (mut reader, mut writer) = connecting.split();
    writer.queue(frame(b"request"));
    writer.close().await.unwrap();
    let request = server_reader.frame(FRAME_MAX).await.unwrap().unwrap();
    assert_eq!(request, &b"request"[..]);
    assert_eq!(server_reader.frame(FRAME_MAX).await.unwrap(), None);
    server_writer.queue(frame(&pattern(100_000)));
    let responding = spawn(Queue::Latency, server_writer.close());
    let response = reader.frame(FRAME_MAX).await.unwrap().unwrap();
    assert_eq!(response, pattern(100_000));
    responding.await.unwrap();
    assert_eq!(reader.frame(FRAME_MAX).await.unwrap(), None);
});

both_backends!(a_dropped_connection_is_aborted, |_dir| async {
    let (connecting, accepting) = pair().await;
    let (mut reader, mut writer) = accepting.split();
    drop(connecting);
    let ended = timeout(time_limit(TIMEOUT), reader.frame(FRAME_MAX))
        .await
        .unwrap();
    assert_eq!(ended.unwrap_err().kind(), ErrorKind::ConnectionReset);
    writer.queue(frame(&pattern(1_000_000)));
    assert!(
        timeout(time_limit(TIMEOUT), writer.flush())
            .await
            .unwrap()
            .is_err()
    );
});

both_backends!(a_stalled_reader_blocks_the_writer, |_dir| async {
    let (connecting, accepting) = pair().await;
    let (mut reader, _writer) = accepting.split();
    let (_reader, mut writer) = connecting.split();
    let content = pattern(6_000_000);
    for _ in 0..4 {
        writer.queue(frame(&content));
    }
    let whole = writer.queued();
    assert_eq!(whole, ByteCount(4 * 6_000_004));
    let stuck = Duration::from_millis(300);
    assert!(timeout(stuck, writer.flush()).await.is_err());
    let left = writer.queued();
    assert!(left > ByteCount::ZERO && left < whole, "{left} of {whole}");
    // Resuming the cancelled flush must neither lose nor duplicate bytes.
    let sending = spawn(Queue::Latency, async move { writer.close().await });
    for _ in 0..4 {
        let received = reader.frame(FRAME_MAX).await.unwrap().unwrap();
        assert!(received == content, "the frame is as it was sent");
    }
    assert_eq!(reader.frame(FRAME_MAX).await.unwrap(), None);
    sending.await.unwrap();
});

both_backends!(reading_a_frame_is_cancel_safe, |_dir| async {
    let (connecting, accepting) = pair().await;
    let (mut reader, _writer) = accepting.split();
    let (_reader, mut writer) = connecting.split();
    let sending = spawn(Queue::Latency, async move {
        for part in [&b"\0\0"[..], b"\0\x0bhel", b"lo ", b"world"] {
            writer.queue(Chunk::Memory(Bytes::copy_from_slice(part)));
            writer.flush().await.unwrap();
            sleep(Duration::from_millis(7)).await;
        }
        writer
    });
    let mut timeouts = 0;
    let received = loop {
        match timeout(Duration::from_millis(2), reader.frame(FRAME_MAX)).await {
            Ok(received) => break received.unwrap().unwrap(),
            Err(_) => timeouts += 1,
        }
    };
    assert_eq!(received, &b"hello world"[..]);
    assert!(timeouts > 0, "some reads timed out");
    drop(sending.await);
});

both_backends!(file_and_memory_chunks_are_sent_in_order, |dir| async move {
    const BLOCK: usize = 4096;
    let file = File::open(&dir.join("f"), OpenMode::Create).await.unwrap();
    let mut buffer = AlignedBuffer::zeroed(300 * BLOCK);
    let content = pattern(300 * BLOCK);
    buffer.copy_from_slice(&content);
    file.write_at(buffer, 0).await.unwrap();
    let (connecting, accepting) = pair().await;
    let (mut reader, _writer) = accepting.split();
    let (_reader, mut writer) = connecting.split();
    let range = |position: usize, length: usize| Chunk::File {
        reader: file.reader(),
        position: u64::try_from(position).unwrap(),
        length: u64::try_from(length).unwrap(),
    };
    let ranges = [(0, 1), (777, 1_000_001), (299 * BLOCK, BLOCK), (5, 0)];
    let mut expected = Vec::new();
    let total: usize = ranges.iter().map(|(_, length)| length + 3).sum();
    writer.queue(Chunk::Memory(Bytes::copy_from_slice(
        &u32::try_from(total).unwrap().to_be_bytes(),
    )));
    for (position, length) in ranges {
        writer.queue(raw(b"abc"));
        writer.queue(range(position, length));
        expected.extend_from_slice(b"abc");
        expected.extend_from_slice(&content[position..position + length]);
    }
    // The queued readers keep the data accessible after the close.
    file.close().await.unwrap();
    let sending = spawn(Queue::Latency, writer.close());
    let received = reader.frame(FRAME_MAX).await.unwrap().unwrap();
    assert!(received == expected, "ranges arrive whole and in order");
    sending.await.unwrap();
    assert_eq!(reader.frame(FRAME_MAX).await.unwrap(), None);
});

both_backends!(a_file_range_past_the_end_is_an_error, |dir| async move {
    let file = File::open(&dir.join("f"), OpenMode::Create).await.unwrap();
    file.write_at(AlignedBuffer::zeroed(4096), 0).await.unwrap();
    let (connecting, _accepting) = pair().await;
    let (_reader, mut writer) = connecting.split();
    writer.queue(Chunk::File {
        reader: file.reader(),
        position: 4000,
        length: 200,
    });
    let ended = timeout(time_limit(TIMEOUT), writer.flush()).await.unwrap();
    assert_eq!(ended.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    file.close().await.unwrap();
});

both_backends!(unframed_bytes_are_returned_as_they_arrive, |_dir| async {
    let (connecting, accepting) = pair().await;
    let (mut reader, _writer) = accepting.split();
    let (_reader, mut writer) = connecting.split();
    writer.queue(raw(b"GET / HTTP/1.1\r\n\r\n"));
    writer.close().await.unwrap();
    let mut received = Vec::new();
    while let Some(bytes) = reader.bytes().await.unwrap() {
        assert!(!bytes.is_empty());
        received.extend_from_slice(&bytes);
    }
    assert_eq!(received, b"GET / HTTP/1.1\r\n\r\n");
});

both_backends!(
    a_port_in_use_rejects_binds_and_a_closed_port_refuses_connections,
    |_dir| async {
        let listener = Listener::bind(any_port()).unwrap();
        let address = listener.local_addr();
        assert_ne!(address.port(), 0);
        let taken = Listener::bind(address).unwrap_err();
        assert_eq!(taken.kind(), ErrorKind::AddrInUse);
        let closing = spawn(Queue::Latency, async move {
            sleep(Duration::from_millis(100)).await;
            drop(listener);
        });
        // On a stalled machine, the retries may run out before the other listener is closed.
        let again = bind_retrying(address, &[]).await;
        closing.await;
        let listener = again.or_else(|_| Listener::bind(address)).unwrap();
        drop(listener);
        sleep(Duration::from_millis(10)).await;
        let refused = connect(address).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    }
);
