//! The delay before a follower dials its leader again.

use std::io::ErrorKind;
use std::time::Duration;

use peer::Error;

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// A leader that is down is dialed often, so that its followers are back as soon as it is. One with
/// too many handshakes closes the oldest, and quick retries would keep evicting each other.
#[derive(Default)]
pub(super) struct Backoff {
    /// The limit of the last delay, if it followed a closed handshake.
    limit: Duration,
}

impl Backoff {
    pub(super) fn after(&mut self, error: &Error, random: u8) -> Duration {
        let was_closed = match error {
            Error::Io(it) => matches!(
                it.kind(),
                ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof
            ),
            other => matches!(other, Error::NotAPeer),
        };
        if !was_closed {
            self.limit = Duration::ZERO;
            return BACKOFF_MIN;
        }
        self.limit = (self.limit * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.limit * (256 + u32::from(random)) / 512
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_closed_handshakes_double_the_delay() {
        let mut backoff = Backoff::default();
        let delays = [0, 0, 0, 0, 0, 0, 0, 0, 255]
            .map(|random| backoff.after(&Error::NotAPeer, random).as_millis());
        assert_eq!(delays, [25, 50, 100, 200, 400, 800, 1_000, 1_000, 1_996]);
        let refused = Error::Io(ErrorKind::ConnectionRefused.into());
        assert_eq!(backoff.after(&refused, 255), BACKOFF_MIN);
        assert_eq!(backoff.after(&Error::NotAPeer, 0).as_millis(), 25);
    }
}
