//! Recognizes a version 1 EndTxn that was delayed on a connection that its client has abandoned.
//!
//! Version 1 cannot tell a request for an earlier transaction from a current one. But a client that
//! gives up on a request closes that connection and never returns to it. A connection is identified
//! by the time at which this node accepted it.

use types::Monotonic;

use crate::identity::Protocol;
use crate::mutants::{Mutant, is_on};
use crate::request::TransactionError;

/// What a coordinator knows of the connections of one producer epoch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Connections {
    /// The newest connection that has added a partition.
    added_on: Monotonic,
    /// The newest connection that has sent a version 1 EndTxn.
    ended_on: Monotonic,
    /// Older connections may have been abandoned under an earlier coordinator.
    doubtful_before: Monotonic,
}

impl Connections {
    /// Returns the state for a producer that a coordinator has taken over at `now`.
    pub(crate) fn inherited(now: Monotonic) -> Self {
        let mut inherited = Self::default();
        if is_on(Mutant::InheritedConnectionsClosed) {
            inherited.added_on = now;
        } else if !is_on(Mutant::EndOnClosedConnection) {
            inherited.doubtful_before = now;
        }
        inherited
    }

    pub(crate) fn note_addition(&mut self, connection: Monotonic) {
        self.added_on = self.added_on.max(connection);
    }

    pub(crate) fn note_end(&mut self, connection: Monotonic, is_awaited: bool) {
        self.ended_on = self.ended_on.max(connection);
        if is_awaited {
            self.added_on = self.added_on.max(connection);
            self.doubtful_before = Monotonic::ZERO;
        }
    }

    /// Checks that a connection may end a transaction whose writes had the given protocol.
    pub(crate) fn check_end(
        &self,
        connection: Monotonic,
        writes: Protocol,
    ) -> Result<(), TransactionError> {
        // Version 2 writes do not use this connection, so there the previous EndTxn shows which one
        // is current.
        let newest = if writes == Protocol::V2 && !is_on(Mutant::EndAfterV2WritesOnOlderConnection)
        {
            self.added_on.max(self.ended_on)
        } else {
            self.added_on
        };
        if connection < newest && !is_on(Mutant::EndOnOlderConnection) {
            return Err(TransactionError::OlderConnection);
        }
        if connection < self.doubtful_before {
            return Err(TransactionError::DoubtfulConnection);
        }
        Ok(())
    }
}
