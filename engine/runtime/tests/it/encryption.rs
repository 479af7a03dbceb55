//! Tests of encrypted connections, with the simulator's cipher on both backends.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use runtime::sim::SimulatedCipher;
use runtime::{
    Accepted, AlignedBuffer, Chunk, ChunkWriter, File, FrameReader, Listener, OpenMode, Pacer,
    Pacing, Queue, both_backends, connect, handshake, paced_handshake, spawn, timeout,
};
use types::ByteCount;

const FRAME_MAX: ByteCount = ByteCount::mib(8);

type Halves = (FrameReader, ChunkWriter);

/// Returns both ends of a connection after their handshake.
async fn pair() -> (Halves, Halves) {
    let listener = Listener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port is free");
    let address = listener.local_addr();
    let client = spawn(Queue::Latency, async move {
        let (mut reader, mut writer) = connect(address).await.expect("it listens").split();
        let cipher = Box::new(SimulatedCipher::new([1; 32]));
        let done = handshake(&mut reader, &mut writer, cipher).await;
        done.expect("the handshake succeeds");
        (reader, writer)
    });
    let accepted = listener.accept().await.expect("a client connects");
    let (mut reader, mut writer) = accepted.into_connection().expect("it is open").split();
    assert_eq!(reader.peek_bytes().await.expect("it is open")[0], 22);
    let (cipher, pacer) = (Box::new(SimulatedCipher::new([2; 32])), Pacer::new());
    let done = paced_handshake(
        &mut reader,
        &mut writer,
        cipher,
        Pacing::InBackground(&pacer),
        |_| {},
    )
    .await;
    done.expect("the handshake succeeds");
    assert_eq!(reader.peer_credential(), Some(vec![1; 32]));
    (client.await, (reader, writer))
}

fn pattern(len: usize) -> Bytes {
    let byte = |index: usize| u8::try_from((index / 3 + index / 4096) % 251).expect("below 251");
    (0..len).map(byte).collect()
}

fn queue_length(writer: &mut ChunkWriter, length: usize) {
    let length = i32::try_from(length).expect("frames are small");
    writer.queue(Chunk::Memory(length.to_be_bytes().to_vec().into()));
}

both_backends!(frames_survive_moves_and_cancelled_flushes, |_dir| async {
    const SIZES: [usize; 9] = [0, 1, 16_380, 16_384, 5, 40_000, 300_000, 7, 131_072];
    let ((_kept, mut sender), (mut reader, mut writer)) = pair().await;
    let sending = spawn(Queue::Latency, async move {
        for size in SIZES {
            queue_length(&mut sender, size);
            sender.queue(Chunk::Memory(pattern(size)));
        }
        while timeout(Duration::from_micros(50), sender.flush())
            .await
            .is_err()
        {}
        sender.close().await.expect("the peer reads");
    });
    for size in SIZES {
        let frame = reader.frame(FRAME_MAX).await.expect("frames are whole");
        assert!(frame == Some(pattern(size)), "{size}");
        // Only an open connection can move.
        if size == 16_384 {
            let moved = Accepted::reunite(reader, writer).await.expect("it is open");
            (reader, writer) = moved.into_connection().expect("it is open").split();
        }
    }
    assert_eq!(
        reader.frame(FRAME_MAX).await.expect("it ends cleanly"),
        None
    );
    sending.await;
});

both_backends!(file_ranges_are_encrypted, |dir| async move {
    let content = pattern(512 * 1024);
    let file = File::open(&dir.join("f"), OpenMode::CreateNew).await;
    let file = file.expect("the directory is empty");
    let mut buffer = AlignedBuffer::zeroed(content.len());
    buffer.copy_from_slice(&content);
    file.write_at(buffer, 0).await.expect("the disk has space");
    let ((mut reader, _kept), (_also_kept, mut writer)) = pair().await;
    let range = Chunk::File {
        reader: file.reader(),
        position: 1001,
        length: 300_000,
    };
    // The range is cold at first, and in the page cache after a few reads.
    let sending = spawn(Queue::Latency, async move {
        for _ in 0..4 {
            queue_length(&mut writer, 300_000);
            writer.queue(range.clone());
            assert_eq!(writer.encryption_memory(), ByteCount::kib(256));
            writer.flush().await.expect("the peer reads");
        }
        writer
    });
    for _ in 0..4 {
        let frame = reader.frame(FRAME_MAX).await.expect("frames are whole");
        assert!(frame == Some(content.slice(1001..301_001)));
    }
    assert_eq!(sending.await.encryption_memory(), ByteCount::ZERO);
    file.close().await.expect("the file closes");
});

both_backends!(
    a_frame_arrives_in_its_socket_without_being_read,
    |_dir| async {
        const SIZES: [usize; 4] = [1_000_000, 5, 20_000, 300_000];
        let ((_kept, mut sender), (mut reader, _writer)) = pair().await;
        for size in SIZES {
            let sending = spawn(Queue::Latency, async move {
                queue_length(&mut sender, size);
                sender.queue(Chunk::Memory(pattern(size)));
                sender.flush().await.unwrap();
                sender
            });
            let announced = reader.announced_size(FRAME_MAX).await.unwrap().unwrap();
            reader.wait_for_arrival(announced).await.unwrap();
            assert_eq!(reader.frame(FRAME_MAX).await.unwrap(), Some(pattern(size)));
            sender = sending.await;
        }
        queue_length(&mut sender, 100_000);
        sender.close().await.unwrap();
        let announced = reader.announced_size(FRAME_MAX).await.unwrap().unwrap();
        reader.wait_for_arrival(announced).await.unwrap();
        assert!(reader.buffer_frame(announced).await.is_err());
    }
);
