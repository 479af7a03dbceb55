//! The writing half of a connection: writes responses in order, with one flush for all that are
//! ready.
//!
//! Headers and small chunks are copied into one buffer, so a burst of small responses takes one
//! system call. Large chunks and file ranges are passed through without copying. A response is
//! flushed in pieces of at most [`FLUSH_SIZE_MAX`]. The write timeout applies to each piece,
//! whatever the total size, and other connections can run between pieces.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;

use bytes::{BufMut, BytesMut};
use runtime::{Chunk, ChunkWriter, Either, Phase};
use types::{ByteCount, Monotonic};
use wire::api::ApiKey;
use wire::frame::LENGTH_SIZE;
use wire::header::ResponseHeader;

use crate::account::Account;
use crate::connection::{Connection, Pending};
use crate::error::{Error, Refusal, RequestSummary};
use crate::liveness::Writing;
use crate::memory::Charge;
use crate::service::{DeferredReply, Outcome, Reply, Response};
use crate::timing::{Timing, default_phase};

/// Responses are written in pieces of at most this size, so that other connections can run in
/// between.
const FLUSH_SIZE_MAX: ByteCount = ByteCount::mib(1);

/// Other connections may run before a response of this size, because one append can complete the
/// fetches of many consumers.
const YIELD_SIZE_MIN: ByteCount = ByteCount::kib(64);

/// Chunks up to this size are copied, which is cheaper than another entry in a vectored write.
const COPIED_SIZE_MAX: usize = 1024;

/// The size of a length prefix and a flexible response header.
const HEAD_SIZE_MAX: usize = 9;

/// The buffer capacity that an idle connection may keep.
const IDLE_BUFFER_MAX: usize = 512;

/// Writes responses until the window ends, then returns the writer. Returns `None` if the
/// connection is aborted, which any error here causes.
pub(crate) async fn write_responses<S>(
    connection: Rc<Connection<S>>,
    writer: ChunkWriter,
) -> Option<ChunkWriter> {
    let budget = &connection.shared.budget;
    let half = WritingHalf {
        connection: Rc::clone(&connection),
        writer,
        small: BytesMut::new(),
        fetch_responses: budget.open(Account::FetchResponses),
        control_responses: budget.open(Account::ControlResponses),
        unsent: None,
    };
    let running = pin!(half.run());
    let running = pin!(connection.gate.measure(running));
    let running = connection.session.stopwatch().measure(running);
    match runtime::race(connection.liveness.writing_aborted(), running).await {
        Either::Right(Ok(writer)) => Some(writer),
        Either::Right(Err(error)) => {
            connection.liveness.abort(error);
            None
        }
        Either::Left(()) => None,
    }
}

struct WritingHalf<S> {
    connection: Rc<Connection<S>>,
    writer: ChunkWriter,
    /// Coalesced bytes that have not been passed to `writer` yet.
    small: BytesMut,
    fetch_responses: Charge,
    control_responses: Charge,
    /// The last response and the time at which it was ready, until it is sent or another follows.
    unsent: Option<(ApiKey, Timing, Monotonic)>,
}

impl<S> WritingHalf<S> {
    async fn run(mut self) -> Result<ChunkWriter, Error> {
        while let Some(mut pending) = self.next().await? {
            let queued_charge = pending.queued_charge.take();
            let (key, received) = (pending.api.key, pending.received);
            let header_size = pending.header_size;
            let request = RequestSummary {
                key: key.wire(),
                version: pending.version,
                correlation_id: pending.correlation_id,
            };
            let timing = pending.timing;
            let (head, reply) = {
                let resolved = pin!(self.resolve(pending));
                default_phase(key).during(resolved).await?
            };
            self.record_phases();
            let (size, outcome) = match &reply {
                DeferredReply::Response(response) => {
                    (head.frame_size(response), response.outcome())
                }
                DeferredReply::None => (ByteCount::ZERO, Outcome::Served),
                DeferredReply::Close(_) => (ByteCount::ZERO, Outcome::Refused),
            };
            let ready = runtime::now();
            let took = ready.since(received);
            self.connection
                .shared
                .metrics
                .borrow_mut()
                .completed(key, size, outcome, took);
            (self.connection.session.usage()).note_response(size, outcome.error_code());
            if let DeferredReply::Response(response) = &reply {
                match Account::of_response(key) {
                    Account::FetchResponses => self.fetch_responses.add(response.memory()),
                    _ => self.control_responses.add(response.memory()),
                }
            }
            drop(queued_charge); // The response was just charged to another account.
            if matches!(key, ApiKey::JoinGroup | ApiKey::SyncGroup) {
                // All members of a group get these responses in the same turn.
                runtime::yield_if_due().await;
            }
            match reply {
                DeferredReply::Response(response) => self.send(&head, response).await?,
                DeferredReply::None => {}
                DeferredReply::Close(refusal) => {
                    self.flush().await?;
                    self.writer.close().await?;
                    let refusal = refusal.offset_by_header(header_size);
                    return Err(Error::Refused { request, refusal });
                }
            }
            self.unsent = Some((key, timing, ready));
            self.connection.window.complete();
        }
        self.flush().await?;
        Ok(self.writer)
    }

    /// Takes the oldest request. If there is none, flushes before waiting.
    async fn next(&mut self) -> Result<Option<Pending>, Error> {
        if let Some(pending) = self.connection.window.try_next() {
            return Ok(Some(pending));
        }
        self.flush().await?;
        if self.small.try_reclaim(IDLE_BUFFER_MAX + 1) {
            self.small = BytesMut::new();
        }
        Ok(self.connection.window.next().await)
    }

    /// Waits for a reply to resolve, flushing in the meantime, and then releases the request's
    /// memory.
    async fn resolve(&mut self, pending: Pending) -> Result<(Head, DeferredReply), Error> {
        let head = Head {
            correlation_id: pending.correlation_id,
            flexible: ResponseHeader::is_flexible(pending.api, pending.version),
        };
        let account = Account::of_response(pending.api.key);
        let reply = match pending.reply {
            Reply::Now(response) => DeferredReply::Response(response),
            Reply::None => DeferredReply::None,
            Reply::Close(refusal) => DeferredReply::Close(refusal),
            // A Produce request has been executed already. Without its response, the client would
            // send the records again.
            Reply::Later(_)
                if self.connection.session.has_expired() && pending.api.key != ApiKey::Produce =>
            {
                DeferredReply::Close(Refusal::SessionExpired)
            }
            Reply::Later(later) if self.queued() == 0 => {
                self.release();
                later.await
            }
            Reply::Later(mut later) => {
                match poll_fn(|context| Poll::Ready(later.as_mut().poll(context))).await {
                    Poll::Ready(reply) => reply,
                    Poll::Pending => self.flush_during(later, account).await?,
                }
            }
        };
        drop(pending.charge);
        Ok((head, reply))
    }

    /// Flushes while also polling a reply. The client may be slow, and the reply may hold memory
    /// that other requests are waiting for.
    async fn flush_during(
        &mut self,
        mut later: Pin<Box<dyn Future<Output = DeferredReply>>>,
        account: Account,
    ) -> Result<DeferredReply, Error> {
        let mut held = self.connection.shared.budget.open(account);
        let mut flush = pin!(self.flush());
        match runtime::race(&mut flush, &mut later).await {
            Either::Left(flushed) => {
                flushed?;
                Ok(later.await)
            }
            Either::Right(reply) => {
                drop(later);
                if let DeferredReply::Response(response) = &reply {
                    held.add(response.memory());
                }
                flush.await?;
                Ok(reply)
            }
        }
    }

    /// Queues one response, flushing whenever [`FLUSH_SIZE_MAX`] is reached.
    async fn send(&mut self, head: &Head, response: Response) -> Result<(), Error> {
        if response.size() >= YIELD_SIZE_MIN {
            runtime::yield_if_due().await;
        }
        // Each large chunk splits the buffer, whose remainder would otherwise be reallocated.
        let sizes = response.chunks().iter().map(|it| it.size().as_usize());
        let copied: usize = sizes.filter(|&it| it <= COPIED_SIZE_MAX).sum();
        (self.small).reserve(HEAD_SIZE_MAX + copied.min(FLUSH_SIZE_MAX.as_usize()));
        head.put(&response, &mut self.small);
        for chunk in response.into_chunks() {
            if let Chunk::Memory(bytes) = &chunk
                && bytes.len() <= COPIED_SIZE_MAX
            {
                self.small.extend_from_slice(bytes);
                if self.queued() >= FLUSH_SIZE_MAX.0 {
                    self.seal();
                    self.flush_piece().await?;
                    runtime::yield_if_due().await;
                }
                continue;
            }
            self.seal();
            self.send_in_pieces(chunk).await?;
        }
        if self.queued() >= FLUSH_SIZE_MAX.0 {
            self.flush().await?;
            runtime::yield_if_due().await;
        }
        Ok(())
    }

    async fn send_in_pieces(&mut self, mut rest: Chunk) -> Result<(), Error> {
        while !rest.is_empty() {
            let space = FLUSH_SIZE_MAX.0.saturating_sub(self.queued());
            if space == 0 {
                self.flush_piece().await?;
                runtime::yield_if_due().await;
                continue;
            }
            let piece = take_front(&mut rest, space);
            self.writer.queue(piece);
        }
        Ok(())
    }

    /// Sends everything that is queued and releases its memory charge.
    async fn flush(&mut self) -> Result<(), Error> {
        self.seal();
        if self.queued() > 0 {
            self.flush_piece().await?;
        }
        self.release();
        Ok(())
    }

    /// Releases the memory of the responses that have been sent, and ends their timing.
    fn release(&mut self) {
        self.fetch_responses.clear();
        self.control_responses.clear();
        self.record_phases();
    }

    fn record_phases(&mut self) {
        if let Some((key, timing, ready)) = self.unsent.take() {
            let ended = ready.max(runtime::coarse_now());
            self.connection.record_phases(key, timing, ended);
        }
    }

    /// Sends what is queued, which may be only part of a response. A caller that has more to send
    /// must yield.
    async fn flush_piece(&mut self) -> Result<(), Error> {
        let liveness = &self.connection.liveness;
        let queued = self.writer.queued();
        liveness.writing.set(Writing::Sending {
            since: runtime::coarse_now(),
            queued,
        });
        let mut encrypted = None;
        let size = self.writer.encryption_memory();
        if size > ByteCount::ZERO {
            let charge = self.connection.shared.budget.open(Account::FetchResponses);
            encrypted.insert(charge).add(size);
        }
        Phase::Socket.during(pin!(self.writer.flush())).await?;
        drop(encrypted);
        liveness.writing.set(Writing::Idle {
            since: runtime::coarse_now(),
        });
        Ok(())
    }

    /// Passes the coalesced bytes to the writer.
    fn seal(&mut self) {
        if !self.small.is_empty() {
            self.writer
                .queue(Chunk::Memory(self.small.split().freeze()));
        }
    }

    fn queued(&self) -> u64 {
        self.writer.queued().0 + ByteCount::from(self.small.len()).0
    }
}

/// The fields of a response header.
struct Head {
    correlation_id: i32,
    flexible: bool,
}

impl Head {
    /// Returns the size of the whole frame, including its length prefix.
    fn frame_size(&self, response: &Response) -> ByteCount {
        ByteCount(ByteCount::from(LENGTH_SIZE).0 + self.length(response))
    }

    /// Writes the length prefix and the response header.
    ///
    /// Panics if the frame is 2 GiB or larger, which is far above all response size limits.
    fn put(&self, response: &Response, buffer: &mut BytesMut) {
        let length =
            i32::try_from(self.length(response)).expect("a response is smaller than 2 GiB");
        buffer.put_i32(length);
        if response.is_bare {
            return;
        }
        buffer.put_i32(self.correlation_id);
        if self.flexible {
            buffer.put_u8(0); // No tagged fields.
        }
    }

    fn length(&self, response: &Response) -> u64 {
        let header = 4 + u64::from(self.flexible);
        response.size().0 + if response.is_bare { 0 } else { header }
    }
}

/// Splits at most `size` bytes off the front of a chunk.
fn take_front(rest: &mut Chunk, size: u64) -> Chunk {
    let size = size.min(rest.size().0);
    match rest {
        Chunk::Memory(bytes) => Chunk::Memory(bytes.split_to(ByteCount(size).as_usize())),
        Chunk::File {
            reader,
            position,
            length,
        } => {
            let front = Chunk::File {
                reader: reader.clone(),
                position: *position,
                length: size,
            };
            *position += size;
            *length -= size;
            front
        }
    }
}
