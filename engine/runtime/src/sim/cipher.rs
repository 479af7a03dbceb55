//! A deterministic stand-in for TLS, with the same framing and no secrecy.
//!
//! Each record is scrambled and tagged according to its position in the stream, so a record that is
//! lost, repeated, changed or sent in plaintext fails as it would with TLS.

use std::io;

use bytes::{Buf, BufMut};

use crate::cipher::{Cipher, RECORD_SIZE_MAX, Records};

const HEADER_SIZE: usize = 5;
const TAG_SIZE: usize = 16;

/// The record types of TLS.
const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
const DATA: u8 = 23;

/// A session whose handshake is one record in each direction, with the sender's key.
pub struct SimulatedCipher {
    key: [u8; 32],
    peer_key: Option<Vec<u8>>,
    sent: u64,
    received: u64,
    is_closed_by_peer: bool,
}

impl SimulatedCipher {
    pub fn new(key: [u8; 32]) -> Self {
        Self {
            key,
            peer_key: None,
            sent: 0,
            received: 0,
            is_closed_by_peer: false,
        }
    }

    fn put(&mut self, records: &mut Records, kind: u8, data: &[u8]) {
        let length = u16::try_from(data.len() + TAG_SIZE).expect("a record is small");
        let outgoing = &mut records.outgoing;
        outgoing.put_slice(&[kind, 3, 3]);
        outgoing.put_u16(length);
        let start = outgoing.len();
        outgoing.put_slice(data);
        scramble(&mut outgoing[start..], self.sent);
        outgoing.put_slice(&tag(kind, data, self.sent));
        self.sent += 1;
    }
}

impl Cipher for SimulatedCipher {
    fn decrypt(
        &mut self,
        records: &mut Records,
        plaintext: &mut dyn FnMut(&[u8]),
    ) -> io::Result<()> {
        let corrupt = || io::Error::new(io::ErrorKind::InvalidData, "a record is corrupt");
        if self.sent == 0 {
            let key = self.key;
            self.put(records, HANDSHAKE, &key);
        }
        while let Some(&[kind, 3, 3, high, low]) = records.incoming.first_chunk() {
            let length = usize::from(u16::from_be_bytes([high, low]));
            let Some(body) = records.incoming.get_mut(HEADER_SIZE..HEADER_SIZE + length) else {
                return Ok(());
            };
            let (data, found) = body.split_last_chunk_mut().ok_or_else(corrupt)?;
            scramble(data, self.received);
            if *found != tag(kind, data, self.received) {
                return Err(corrupt());
            }
            match (kind, self.received) {
                (HANDSHAKE, 0) => self.peer_key = Some(data.to_vec()),
                (DATA, 1..) => plaintext(data),
                (ALERT, _) => self.is_closed_by_peer = true,
                _ => return Err(corrupt()),
            }
            self.received += 1;
            records.incoming.advance(HEADER_SIZE + length);
        }
        if records.incoming.len() >= HEADER_SIZE {
            return Err(corrupt());
        }
        Ok(())
    }

    fn encrypt(&mut self, records: &mut Records, plaintext: &[u8]) -> io::Result<()> {
        for data in plaintext.chunks(RECORD_SIZE_MAX) {
            self.put(records, DATA, data);
        }
        Ok(())
    }

    fn close(&mut self, records: &mut Records) -> io::Result<()> {
        self.put(records, ALERT, &[]);
        Ok(())
    }

    fn is_handshaking(&self) -> bool {
        self.peer_key.is_none()
    }

    fn is_closed_by_peer(&self) -> bool {
        self.is_closed_by_peer
    }

    fn peer_credential(&self) -> Option<&[u8]> {
        self.peer_key.as_deref()
    }
}

fn scramble(data: &mut [u8], sequence: u64) {
    let mask = sequence.to_le_bytes()[0] | 0x80;
    for byte in data {
        *byte ^= mask;
    }
}

fn tag(kind: u8, data: &[u8], sequence: u64) -> [u8; TAG_SIZE] {
    let add = |sum: u64, &byte: &u8| sum.wrapping_mul(31).wrapping_add(byte.into());
    let sum = data.iter().fold(kind.into(), add);
    (u128::from(sequence) << 64 | u128::from(sum)).to_be_bytes()
}
