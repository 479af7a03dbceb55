//! Adapts the unbuffered API of rustls to the runtime. No other file uses that API.

use std::io;
use std::sync::Arc;

use bytes::{Buf as _, BytesMut};
use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::pki_types::ServerName;
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus, WriteTraffic,
};
use rustls::{ClientConfig, CommonState, ServerConfig};
use types::cipher::{Cipher, Records};

use crate::error::to_io;

/// Room for the header, nonce and tag of each 16 KiB record.
const RECORD_OVERHEAD: usize = 32;

pub(crate) fn server(config: &Arc<ServerConfig>) -> io::Result<Box<dyn Cipher>> {
    let connection = UnbufferedServerConnection::new(Arc::clone(config));
    Ok(Session::boxed(connection.map_err(|it| to_io(&it))?))
}

pub(crate) fn client(
    config: &Arc<ClientConfig>,
    name: ServerName<'static>,
) -> io::Result<Box<dyn Cipher>> {
    let connection = UnbufferedClientConnection::new(Arc::clone(config), name);
    Ok(Session::boxed(connection.map_err(|it| to_io(&it))?))
}

/// What both sides of a connection have in common.
trait Side: Send + 'static {
    type Data;

    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data>;

    fn common(&self) -> &CommonState;
}

impl Side for UnbufferedServerConnection {
    type Data = ServerConnectionData;

    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(input)
    }

    fn common(&self) -> &CommonState {
        self
    }
}

impl Side for UnbufferedClientConnection {
    type Data = ClientConnectionData;

    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(input)
    }

    fn common(&self) -> &CommonState {
        self
    }
}

struct Session<S> {
    side: S,
    is_closed_by_peer: bool,
    /// After an error, rustls must not see the incoming bytes again, since it has changed them.
    has_failed: bool,
}

/// What to send once all incoming records are processed.
#[derive(Clone, Copy)]
enum Output<'a> {
    Nothing,
    Data(&'a [u8]),
    Close,
}

impl<S: Side> Session<S> {
    fn boxed(side: S) -> Box<dyn Cipher> {
        Box::new(Self {
            side,
            is_closed_by_peer: false,
            has_failed: false,
        })
    }

    fn run(
        &mut self,
        records: &mut Records,
        plaintext: &mut dyn FnMut(&[u8]),
        output: Output<'_>,
    ) -> io::Result<()> {
        if self.has_failed {
            return Err(io::Error::other("the TLS session has failed"));
        }
        let result = self.advance(records, plaintext, output);
        self.has_failed = result.is_err();
        // Collect the alert that tells the peer what went wrong.
        while self.has_failed
            && self.side.common().wants_write()
            && let Ok(ConnectionState::EncodeTlsData(alert)) = self.side.process(&mut []).state
        {
            encode(alert, &mut records.outgoing);
        }
        result
    }

    fn advance(
        &mut self,
        records: &mut Records,
        plaintext: &mut dyn FnMut(&[u8]),
        output: Output<'_>,
    ) -> io::Result<()> {
        loop {
            let UnbufferedStatus { mut discard, state } = self.side.process(&mut records.incoming);
            let mut result = None;
            match state.map_err(|it| to_io(&it))? {
                ConnectionState::ReadTraffic(mut traffic) => {
                    while let Some(record) = traffic.next_record() {
                        let record = record.map_err(|it| to_io(&it))?;
                        discard += record.discard;
                        plaintext(record.payload);
                    }
                }
                ConnectionState::EncodeTlsData(data) => encode(data, &mut records.outgoing),
                ConnectionState::TransmitTlsData(data) => data.done(),
                ConnectionState::PeerClosed => self.is_closed_by_peer = true,
                ConnectionState::WriteTraffic(traffic) => {
                    result = Some(write(traffic, output, &mut records.outgoing));
                }
                _ => {
                    result = Some(match output {
                        Output::Data(_) => Err(io::ErrorKind::BrokenPipe.into()),
                        Output::Nothing | Output::Close => Ok(()),
                    });
                }
            }
            records.incoming.advance(discard);
            if let Some(result) = result {
                return result;
            }
        }
    }
}

fn encode<Data>(mut data: EncodeTlsData<'_, Data>, outgoing: &mut BytesMut) {
    if let Err(EncodeError::InsufficientSize(needs)) = data.encode(&mut []) {
        let start = outgoing.len();
        outgoing.resize(start + needs.required_size, 0);
        let encoded = data.encode(&mut outgoing[start..]);
        encoded.expect("the buffer has the required size");
    }
}

fn write<Data>(
    mut traffic: WriteTraffic<'_, Data>,
    output: Output<'_>,
    outgoing: &mut BytesMut,
) -> io::Result<()> {
    let start = outgoing.len();
    let mut size = match output {
        Output::Nothing => return Ok(()),
        Output::Data(data) => data.len() + (1 + (data.len() >> 14)) * RECORD_OVERHEAD,
        Output::Close => RECORD_OVERHEAD,
    };
    loop {
        outgoing.resize(start + size, 0);
        let written = match output {
            Output::Data(data) => traffic.encrypt(data, &mut outgoing[start..]),
            _ => traffic.queue_close_notify(&mut outgoing[start..]),
        };
        outgoing.truncate(start + *written.as_ref().unwrap_or(&0));
        match written {
            Ok(_) => return Ok(()),
            // A key update is due, and goes first.
            Err(EncryptError::InsufficientSize(needs)) => size = needs.required_size,
            Err(error) => return Err(io::Error::other(error)),
        }
    }
}

impl<S: Side> Cipher for Session<S> {
    fn decrypt(
        &mut self,
        records: &mut Records,
        plaintext: &mut dyn FnMut(&[u8]),
    ) -> io::Result<()> {
        self.run(records, plaintext, Output::Nothing)
    }

    fn encrypt(&mut self, records: &mut Records, plaintext: &[u8]) -> io::Result<()> {
        self.run(records, &mut unexpected, Output::Data(plaintext))
    }

    fn close(&mut self, records: &mut Records) -> io::Result<()> {
        self.run(records, &mut unexpected, Output::Close)
    }

    fn is_handshaking(&self) -> bool {
        self.side.common().is_handshaking()
    }

    fn is_closed_by_peer(&self) -> bool {
        self.is_closed_by_peer
    }

    fn peer_credential(&self) -> Option<&[u8]> {
        Some(self.side.common().peer_certificates()?.first()?)
    }
}

fn unexpected(_: &[u8]) {
    unreachable!("every read decrypts all complete records");
}
