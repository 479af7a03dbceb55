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
use crate::task::{spawn, yield_if_due};
use crate::tcp::ChunkWriter;

/// Runs computations that unauthenticated peers can cause, such as signatures. Clones share the
/// queue.
///
/// They run one at a time in [`Queue::Background`]. A request thus waits for at most one of them,
/// and together they get a tenth of a saturated shard.
#[derive(Clone)]
pub struct Pacer(Semaphore);

impl Pacer {
    pub fn new() -> Self {
        Self(Semaphore::new(1))
    }

    /// Runs `work` after all work that was submitted earlier. Dropping the future cancels it.
    pub async fn run<T: 'static>(&self, work: impl FnOnce() -> T + 'static) -> T {
        let _turn = self.0.acquire(1).await;
        let working = spawn(Queue::Background, async move {
            let result = work();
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

/// Runs the handshake of `cipher`. From then on, the two halves decrypt and encrypt.
///
/// On failure, the peer has been told why, and the connection can only be closed.
pub async fn handshake(
    reader: &mut FrameReader,
    writer: &mut ChunkWriter,
    cipher: Box<dyn Cipher>,
) -> io::Result<()> {
    paced_handshake(reader, writer, cipher, None, |_| {}).await
}

/// Like [`handshake`], but computes in `pacer`, and passes the size of the received bytes that it
/// holds to `holds` whenever that grows.
pub async fn paced_handshake(
    reader: &mut FrameReader,
    writer: &mut ChunkWriter,
    cipher: Box<dyn Cipher>,
    pacer: Option<&Pacer>,
    mut holds: impl FnMut(ByteCount),
) -> io::Result<()> {
    let encrypted = Encrypted::new(cipher, &reader.take_buffered());
    let mut received = encrypted.records.incoming.len();
    let shared = Rc::new(RefCell::new(encrypted));
    loop {
        // The cipher keeps parts of what it has consumed, such as certificates.
        holds(received.into());
        let step = {
            let shared = Rc::clone(&shared);
            move || shared.borrow_mut().decrypt(&mut BytesMut::new())
        };
        let stepped = match pacer {
            Some(pacer) => pacer.run(step).await,
            None => step(),
        };
        let outgoing = shared.borrow_mut().take_outgoing();
        writer.queue(Chunk::Memory(outgoing));
        let flushed = writer.flush().await;
        stepped?;
        flushed?;
        if !shared.borrow().cipher.is_handshaking() {
            break;
        }
        let is_closed = shared.borrow().cipher.is_closed_by_peer();
        let count = if is_closed {
            0
        } else {
            reader.receive_records(&shared).await?
        };
        if count == 0 {
            let text = "the peer closed the connection during the TLS handshake";
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
        }
        received += count;
    }
    reader.set_cipher(Rc::clone(&shared));
    writer.set_cipher(shared);
    Ok(())
}

/// Returns a deterministic stand-in for TLS in the simulator, and `None` on a real shard. The peer
/// sees `key` as this side's credential.
pub fn simulated_cipher(key: [u8; 32]) -> Option<Box<dyn Cipher>> {
    match crate::backend::current() {
        #[cfg(feature = "uring")]
        crate::backend::Kind::Uring => {
            let _ = key;
            None
        }
        #[cfg(feature = "sim")]
        crate::backend::Kind::Sim => Some(Box::new(crate::sim::SimulatedCipher::new(key))),
    }
}
