//! Authenticated connections and RPCs between the nodes of a cluster.
//!
//! ```text
//! connecting node                                listening node
//!   dial ── Hello: node, cluster, purpose ─────────► admit
//!        ◄─ Challenge, proof of the secret ──────────
//!        ── proof of the secret ────────────────────►
//!        ◄─ Verdict ─────────────────────────────────
//!   then length-prefixed frames, whose content depends on the purpose
//! ```
//!
//! Each node proves that it knows the cluster's shared secret with an HMAC over the handshake,
//! which includes a nonce from each side. The traffic is not encrypted.
//!
//! Start at [`dial`] and [`admit`]. [`Caller`] and [`serve_calls`] run RPCs over the resulting
//! connection.

mod calls;
mod handshake;

pub use calls::{Caller, Lost, Service, serve_calls};
pub use handshake::{
    Admitted, Connected, Error, Identity, Purpose, Secret, admit, dial, queue_frame,
};
