//! The counters of one connection, or of the closed connections of one client.

use std::ops::AddAssign;

use types::{ByteCount, ErrorCode};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of connections that were opened.
    pub connects: u64,
    pub requests: u64,
    /// The bytes of requests.
    pub received: u64,
    /// The bytes of responses.
    pub sent: u64,
    /// The responses with an error code, and the connections that ended with an error.
    pub errors: u64,
    /// The delays that quotas have imposed.
    pub throttled_ms: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.connects += other.connects;
        self.requests += other.requests;
        self.received += other.received;
        self.sent += other.sent;
        self.errors += other.errors;
        self.throttled_ms = self.throttled_ms.saturating_add(other.throttled_ms);
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) total: Counts,
    pub(crate) last_error: Option<&'static str>,
    /// The total at the older and at the newer mark. It takes no memory until somebody looks.
    marks: Option<Box<[Counts; 2]>>,
}

impl Usage {
    pub(crate) fn of_new_connection() -> Self {
        let mut usage = Self::default();
        usage.total.connects = 1;
        usage
    }

    pub(crate) fn note_response(&mut self, size: ByteCount, error_code: Option<i16>) {
        self.total.sent += size.0;
        // Every consumer gets this code when it first joins a group.
        if let Some(code) = error_code.filter(|&it| it != ErrorCode::MemberIdRequired.code()) {
            self.note_error(ErrorCode::from_wire(code).map_or("OTHER", ErrorCode::name));
        }
    }

    pub(crate) fn note_error(&mut self, name: &'static str) {
        self.total.errors += 1;
        self.last_error = Some(name);
    }

    pub(crate) fn mark(&mut self) {
        let marks = self.marks.get_or_insert_default();
        **marks = [marks[1], self.total];
    }

    /// Returns the growth since the older mark.
    pub(crate) fn recent(&self) -> Counts {
        let older = self.marks.as_ref().map_or_default(|it| it[0]);
        Counts {
            connects: self.total.connects - older.connects,
            requests: self.total.requests - older.requests,
            received: self.total.received - older.received,
            sent: self.total.sent - older.sent,
            errors: self.total.errors - older.errors,
            throttled_ms: self.total.throttled_ms - older.throttled_ms,
        }
    }

    /// Adds another's counters together with their marks, so that closing a connection changes no
    /// rate.
    pub(crate) fn absorb(&mut self, other: &Self) {
        self.total += other.total;
        self.last_error = other.last_error.or(self.last_error);
        if let Some(theirs) = &other.marks {
            let marks = self.marks.get_or_insert_default();
            marks[0] += theirs[0];
            marks[1] += theirs[1];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closing_a_connection_does_not_make_its_old_traffic_recent() {
        let (mut open, mut closed) = (Usage::of_new_connection(), Usage::default());
        open.note_response(ByteCount(1000), None);
        open.mark();
        open.note_response(ByteCount(7), Some(87));
        closed.absorb(&open);
        closed.absorb(&Usage::of_new_connection());
        closed.mark();
        let recent = closed.recent();
        assert_eq!((recent.sent, recent.errors, recent.connects), (7, 1, 1));
        assert_eq!((closed.total.sent, closed.total.connects), (1007, 2));
        assert_eq!(closed.last_error, Some("INVALID_RECORD"));
    }
}
