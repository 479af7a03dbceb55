//! Decides whether an upload over TLS has a CRC-32C instead of a signed SHA-256.
//!
//! Some stores ignore the CRC, refuse it, or return it unchecked. So uploads are signed until
//! a trial has shown that the store verifies it, and again after any failure.

use std::sync::{Mutex, MutexGuard, PoisonError};

pub(super) const CRC_HEADER: &str = "x-amz-checksum-crc32c";

/// The most signed uploads between two trials.
const PAUSE_MAX: u32 = 1_024;

#[derive(Default)]
pub(super) struct Checksums(Mutex<State>);

#[derive(Default)]
struct State {
    is_verified: bool,
    /// The number of signed uploads since the last trial.
    signed: u32,
    /// The number that the next trial waits for. It grows until an upload with a CRC succeeds.
    pause: u32,
}

impl Checksums {
    pub(super) fn is_verified(&self) -> bool {
        self.state().is_verified
    }

    /// Counts a signed upload that has succeeded, and returns whether a trial is due.
    pub(super) fn on_signed(&self) -> bool {
        let state = &mut *self.state();
        if state.is_verified {
            return false;
        }
        state.signed += 1;
        let is_due = state.signed >= state.pause;
        if is_due {
            state.signed = 0;
            state.pause = (4 * state.pause).clamp(4, PAUSE_MAX);
        }
        is_due
    }

    pub(super) fn on_trial(&self, is_verified: bool) {
        self.state().is_verified = is_verified;
    }

    pub(super) fn on_unsigned(&self, is_stored: bool) {
        if is_stored {
            self.state().pause = 0;
        } else {
            self.state().is_verified = false;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn header_value(crc: u32) -> String {
    reqsign_core::hash::base64_encode(&crc.to_be_bytes())
}
