//! A non-blocking connection that buffers partial writes and reassembles response frames.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;

use bytes::{Buf, Bytes, BytesMut};
use wire::frame::LENGTH_SIZE;

use crate::connection::{self, Connection};
use crate::error::Error;

/// The maximum number of bytes per read.
const READ_SIZE: usize = 4 << 10;

/// A non-blocking socket with its send and receive buffers.
#[derive(Debug)]
pub(crate) struct Channel {
    connection: Connection,
    /// The remainder of a partially written request.
    unsent: BytesMut,
    /// Received bytes that have not been returned as a frame yet.
    received: BytesMut,
}

impl Channel {
    /// Takes over a connection that has no request in flight.
    pub(crate) fn new(mut connection: Connection) -> Result<Self, Error> {
        connection.socket().set_blocking(false)?;
        Ok(Self {
            connection,
            unsent: BytesMut::new(),
            received: BytesMut::new(),
        })
    }

    pub(crate) fn tcp(&self) -> &TcpStream {
        self.connection.tcp()
    }

    /// Blocks until the brokers have processed requests that get no response. They handle requests
    /// in order, so the response to a later one shows that.
    pub(crate) fn wait_until_processed(mut channels: Vec<Self>) -> Result<(), Error> {
        let request = client::metadata::request(Some(&[]), false);
        for it in &mut channels {
            it.connection.socket().set_blocking(true)?;
            it.connection.socket().write_all(&it.unsent)?;
            it.connection.send(&request)?;
        }
        channels
            .iter_mut()
            .try_for_each(|it| it.connection.receive(|_| Ok(())))
    }

    /// Writes `pieces` as one request and returns whether all of it was written. Call
    /// [`Self::flush`] to write the remainder.
    pub(crate) fn send(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<bool> {
        assert!(
            self.unsent.is_empty(),
            "the previous request was fully written"
        );
        let size: usize = pieces.iter().map(|piece| piece.len()).sum();
        let mut written = zero_if_blocked(self.connection.socket().write_vectored(pieces))?;
        if written == size {
            return self.flush();
        }
        for piece in pieces {
            let skipped = written.min(piece.len());
            written -= skipped;
            self.unsent.extend_from_slice(&piece[skipped..]);
        }
        self.flush()
    }

    /// Writes buffered bytes and returns whether the buffer is now empty.
    pub(crate) fn flush(&mut self) -> io::Result<bool> {
        while !self.unsent.is_empty() {
            match zero_if_blocked(self.connection.socket().write(&self.unsent))? {
                0 => return Ok(false),
                written => self.unsent.advance(written),
            }
        }
        Ok(zero_if_blocked(self.connection.socket().flush().map(|()| 1))? > 0)
    }

    /// Reads available bytes into the receive buffer.
    pub(crate) fn receive(&mut self) -> Result<(), Error> {
        let mut buffer = [0; READ_SIZE];
        loop {
            match self.connection.socket().read(&mut buffer) {
                Ok(0) => return Err(Error::Disconnected),
                Ok(count) => self.received.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error.into()),
            }
            if !self.connection.has_buffered_data() {
                return Ok(());
            }
        }
    }

    /// Returns the next complete frame, without its length prefix.
    pub(crate) fn frame(&mut self) -> Result<Option<Bytes>, Error> {
        let Some(length) = self.received.first_chunk::<LENGTH_SIZE>() else {
            return Ok(None);
        };
        let size = connection::frame_size(*length)?;
        if self.received.len() < LENGTH_SIZE + size {
            return Ok(None);
        }
        self.received.advance(LENGTH_SIZE);
        Ok(Some(self.received.split_to(size).freeze()))
    }
}

/// Maps `WouldBlock` to a write of zero bytes.
fn zero_if_blocked(result: io::Result<usize>) -> io::Result<usize> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use client::blocking::Socket;
    use types::TopicId;
    use wire::Message;
    use wire::header::RequestHeader;
    use wire::messages::produce;

    use super::*;
    use crate::load::envelope::Envelope;
    use crate::topic::Topic;
    use crate::workload::Acks;

    fn connected() -> (Channel, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let connection = Connection::new(Socket::plaintext(client), "");
        (
            Channel::new(connection).unwrap(),
            listener.accept().unwrap().0,
        )
    }

    #[test]
    fn a_request_is_sent_intact_with_the_given_correlation_id() {
        let (mut channel, mut server) = connected();
        let topic = Topic {
            name: "t".to_owned(),
            id: TopicId::ZERO,
            partitions: 9,
            replicas: 1,
            is_temporary: false,
        };
        let mut envelope = Envelope::new(&topic, Acks::All, 9).unwrap();
        for (size, correlation_id) in [(100, 1), (60 << 10, -2), (100, i32::MAX)] {
            let batch: Vec<u8> = (0..=250).cycle().take(size).collect();
            envelope.begin(correlation_id, 1);
            channel.send(&envelope.finish(7, &batch)).unwrap();
            let frame = std::thread::scope(|scope| {
                scope.spawn(|| {
                    while !channel.flush().unwrap() {
                        std::thread::yield_now();
                    }
                });
                let mut length = [0; LENGTH_SIZE];
                server.read_exact(&mut length).unwrap();
                let mut frame = vec![0; connection::frame_size(length).unwrap()];
                server.read_exact(&mut frame).unwrap();
                Bytes::from(frame)
            });
            let (header, body) = RequestHeader::parse(&frame).unwrap();
            assert_eq!(header.correlation_id, correlation_id);
            let request = produce::Request::decode(&body, 9).unwrap();
            let data = produce::PartitionData {
                index: 7,
                records: Some(batch.into()),
            };
            let want = produce::TopicData {
                name: topic.name.clone(),
                topic_id: topic.id,
                partition_data: vec![data],
            };
            assert_eq!((request.acks, request.topic_data), (-1, vec![want]));
        }
    }

    #[test]
    fn partial_writes_are_buffered_and_partial_frames_are_reassembled() {
        let (mut channel, mut server) = connected();
        let middle = vec![7; 64 << 20];
        let pieces = [b"head", &middle[..], b"tail"].map(IoSlice::new);
        assert!(!channel.send(&pieces).unwrap());
        let reader = std::thread::scope(|scope| {
            let reader = scope.spawn(|| {
                let mut all = vec![0; middle.len() + 8];
                server.read_exact(&mut all).unwrap();
                all
            });
            while !channel.flush().unwrap() {
                std::thread::yield_now();
            }
            reader.join().unwrap()
        });
        assert!(reader.starts_with(b"head") && reader.ends_with(b"tail"));
        assert!(reader[4..reader.len() - 4] == middle);

        let receive = |channel: &mut Channel, length: usize| {
            while channel.received.len() < length {
                channel.receive().unwrap();
            }
        };
        server.write_all(&[0, 0, 0, 2, 5]).unwrap();
        receive(&mut channel, 5);
        assert_eq!(channel.frame().unwrap(), None);
        server.write_all(&[6, 0, 0, 0, 1, 9]).unwrap();
        receive(&mut channel, 11);
        assert_eq!(channel.frame().unwrap().as_deref(), Some(&[5, 6][..]));
        assert_eq!(channel.frame().unwrap().as_deref(), Some(&[9][..]));
        assert_eq!(channel.frame().unwrap(), None);
    }
}
