//! Decompression bombs: small batches that expand to a huge size.

use std::io::{Read, Write as _};

use super::librdkafka::Producer;
use super::raw::{Raw, request};

/// Sends one bomb per codec, and asserts that each is rejected.
pub(crate) fn send_each_codec(bootstrap: &str) {
    // A well-behaved client creates the topic.
    let producer = Producer::new(bootstrap, &[]);
    producer.send("bombed", 0, 0, b"x");
    producer.flush();
    let address = bootstrap.parse().expect("an address");
    let bombs = [(1, gzip()), (2, snappy()), (3, lz4()), (4, zstd())];
    for (codec, body) in bombs {
        let mut client = Raw::connect(address);
        client.send_frame(&produce("bombed", &batch(codec, &body)));
        let response = client.frame().expect("the broker responds");
        // The error code follows the correlation ID (4 bytes), topic count (4), name (2 + 6),
        // partition count (4) and index (4).
        let code = i16::from_be_bytes([response[24], response[25]]);
        assert!(
            code == 87 || code == 2 || code == 10,
            "codec {codec}: code {code}"
        );
    }
}

const ZEROS: usize = 1 << 30;
const BLOCK: usize = 1 << 20;

/// Compresses one block and repeats the result, which is much faster than compressing them all.
fn gzip() -> Vec<u8> {
    use flate2::{Compress, Compression, Crc, FlushCompress};
    let block = vec![0; BLOCK];
    let mut deflated = Vec::with_capacity(BLOCK);
    Compress::new(Compression::best(), false)
        .compress_vec(&block, &mut deflated, FlushCompress::Full)
        .unwrap();
    let (mut one, mut all) = (Crc::new(), Crc::new());
    one.update(&block);
    let mut body = vec![0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
    for _ in 0..ZEROS / BLOCK {
        body.extend_from_slice(&deflated);
        all.combine(&one);
    }
    // An empty final block.
    body.extend([0x03, 0x00]);
    body.extend(all.sum().to_le_bytes());
    body.extend(all.amount().to_le_bytes());
    assert_expands(flate2::read::GzDecoder::new(&body[..]));
    body
}

fn lz4() -> Vec<u8> {
    let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
    let block = vec![0; BLOCK];
    for _ in 0..200 {
        encoder.write_all(&block).unwrap();
    }
    encoder.finish().unwrap()
}

/// Returns one frame of run-length blocks (RFC 8878), each of which expands to 128 KiB.
fn zstd() -> Vec<u8> {
    const RUN: u32 = 128 * 1024;
    // The magic number, no optional fields, and a window of 2 MiB.
    let mut body = vec![0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x58];
    for left in (0..ZEROS / RUN as usize).rev() {
        // A header of three bytes, and the byte to repeat.
        body.extend((RUN << 3 | 1 << 1 | u32::from(left == 0)).to_le_bytes());
    }
    assert_expands(zstd::Decoder::new(&body[..]).unwrap());
    body
}

/// The broker would also reject a malformed bomb, which would prove nothing.
fn assert_expands(mut decoder: impl Read) {
    let mut start = vec![1; 3 * BLOCK];
    decoder.read_exact(&mut start).unwrap();
    assert!(start == vec![0; 3 * BLOCK]);
}

/// Returns a raw block whose leading varint declares a length of 4 GiB.
fn snappy() -> Vec<u8> {
    let mut body = vec![0xff, 0xff, 0xff, 0xff, 0x0f];
    body.extend([0xfe, 0x01, 0x00].repeat(1000));
    body
}

/// Returns a batch that declares one record and has `body` as its compressed records.
fn batch(codec: u8, body: &[u8]) -> Vec<u8> {
    let mut tail = Vec::new();
    tail.extend(i16::from(codec).to_be_bytes()); // attributes
    tail.extend(0_i32.to_be_bytes()); // last offset delta
    tail.extend(0_i64.to_be_bytes()); // base timestamp
    tail.extend(0_i64.to_be_bytes()); // max timestamp
    tail.extend((-1_i64).to_be_bytes()); // producer id
    tail.extend((-1_i16).to_be_bytes()); // producer epoch
    tail.extend((-1_i32).to_be_bytes()); // base sequence
    tail.extend(1_i32.to_be_bytes()); // count
    tail.extend(body);
    let mut batch = Vec::new();
    batch.extend(0_i64.to_be_bytes());
    batch.extend(i32::try_from(tail.len() + 9).unwrap().to_be_bytes());
    batch.extend((-1_i32).to_be_bytes());
    batch.push(2);
    batch.extend(crc32c::crc32c(&tail).to_be_bytes());
    batch.extend(tail);
    batch
}

/// Returns a Produce request for partition 0. Version 7 is the first that allows zstd.
fn produce(topic: &str, records: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    body.extend((-1_i16).to_be_bytes()); // no transactional id
    body.extend((-1_i16).to_be_bytes()); // acks
    body.extend(10_000_i32.to_be_bytes()); // timeout
    body.extend(1_i32.to_be_bytes());
    body.extend(i16::try_from(topic.len()).unwrap().to_be_bytes());
    body.extend(topic.as_bytes());
    body.extend(1_i32.to_be_bytes());
    body.extend(0_i32.to_be_bytes()); // partition
    body.extend(i32::try_from(records.len()).unwrap().to_be_bytes());
    body.extend(records);
    request(0, 7, 1, &body)
}
