//! Turns a plaintext connection into an encrypted one.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use bytes::BytesMut;
use types::ByteCount;

use crate::chunk::Chunk;
use crate::cipher::{Cipher, Encrypted};
use crate::contract::Queue;
use crate::frame::FrameReader;
use crate::semaphore::Semaphore;
use crate::task::{in_background, spawn, yield_if_due};
use crate::tcp::ChunkWriter;

/// Runs computations that unauthenticated peers can cause, such as signatures. Clones share the
/// queue.
///
/// They run one at a time, and together get about a tenth of a saturated shard.
#[derive(Clone)]
pub struct Pacer(Semaphore);

impl Pacer {
    pub fn new() -> Self {
        Self(Semaphore::new(1))
    }

    /// Runs `work` on the shard, after all work that was submitted earlier. A request may have to
    /// wait for it, so it must be brief. Dropping the future cancels it.
    pub async fn run<T: 'static>(&self, work: impl FnOnce() -> T + 'static) -> T {
        self.in_turn(async move { work() }).await
    }

    async fn in_turn<T: 'static>(&self, work: impl Future<Output = T> + 'static) -> T {
        let _turn = self.0.acquire(1).await;
        let working = spawn(Queue::Background, async move {
            let result = work.await;
            yield_if_due().await;
            result
        });
        working.await
    }
}

impl Default for Pacer {
    fn default() -> Self {
        Self::new()
    }
}

/// Where the computations of a handshake run.
#[derive(Clone, Copy)]
pub enum Pacing<'a> {
    /// On the shard, at once. This suits the side that connects.
    Immediate,
    /// On the shard, in turn. This needs cheap keys, but proceeds whenever the shard does.
    OnShard(&'a Pacer),
    /// On the shard's low-priority thread, which other processes can starve. An RSA signature takes
    /// milliseconds, which is too long to occupy the shard.
    InBackground(&'a Pacer),
}

/// Runs the handshake of `cipher`. From then on, the two halves decrypt and encrypt.
///
/// On failure, the peer has been told why, and the connection can only be closed.
pub async fn handshake(
    reader: &mut FrameReader,
    writer: &mut ChunkWriter,
    cipher: Box<dyn Cipher>,
) -> io::Result<()> {
    paced_handshake(reader, writer, cipher, Pacing::Immediate, |_| {}).await
}

/// Like [`handshake`], but computes as `pacing` says, and passes the size of the received bytes
/// that it holds to `holds` whenever that grows.
pub async fn paced_handshake(
    reader: &mut FrameReader,
    writer: &mut ChunkWriter,
    cipher: Box<dyn Cipher>,
    pacing: Pacing<'_>,
    mut holds: impl FnMut(ByteCount),
) -> io::Result<()> {
    let mut encrypted = Encrypted::new(cipher, &reader.take_buffered());
    let mut received = encrypted.records.incoming.len();
    loop {
        // The cipher keeps parts of what it has consumed, such as certificates.
        holds(received.into());
        let step = move || (encrypted.decrypt(&mut BytesMut::new()), encrypted);
        let stepped;
        (stepped, encrypted) = match pacing {
            Pacing::Immediate => step(),
            Pacing::OnShard(pacer) => pacer.run(step).await,
            Pacing::InBackground(pacer) => pacer.in_turn(in_background(step)).await,
        };
        let outgoing = encrypted.take_outgoing();
        writer.queue(Chunk::Memory(outgoing));
        let flushed = writer.flush().await;
        stepped?;
        flushed?;
        if !encrypted.cipher.is_handshaking() {
            break;
        }
        let is_closed = encrypted.cipher.is_closed_by_peer();
        let count = if is_closed {
            0
        } else {
            reader.receive_records(&mut encrypted).await?
        };
        if count == 0 {
            let text = "the peer closed the connection during the TLS handshake";
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
        }
        received += count;
    }
    let shared = Rc::new(RefCell::new(encrypted));
    reader.set_cipher(Rc::clone(&shared));
    writer.set_cipher(shared);
    Ok(())
}

/// Returns a deterministic stand-in for TLS in the simulator, and `None` on a real shard. The peer
/// sees `key` as this side's credential.
pub fn simulated_cipher(key: [u8; 32]) -> Option<Box<dyn Cipher>> {
    match crate::backend::current() {
        crate::backend::Kind::Uring => {
            let _ = key;
            None
        }
        #[cfg(feature = "sim")]
        crate::backend::Kind::Sim => Some(Box::new(crate::sim::SimulatedCipher::new(key))),
    }
}
