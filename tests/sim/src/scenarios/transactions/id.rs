//! What the instances of one transactional ID have done, as far as it can fence or delay them.

use std::time::Duration;

use types::Monotonic;

/// The time for which a request without a response may still be executed.
const STRAY_TIME_MAX: Duration = Duration::from_secs(15);

/// One InitProducerId request of a new instance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Init {
    index: usize,
    sent: Monotonic,
}

#[derive(Debug, Default)]
pub(crate) struct IdHistory {
    /// The time until which each [`Init`] could take effect, or `None` while it is in flight.
    inits: Vec<Option<Monotonic>>,
    /// When a transaction last tried to use the unreplicated partition.
    used_unreplicated: Option<Monotonic>,
    /// The start and the end of the latest request that proved all earlier transactions complete.
    completed: [Monotonic; 2],
}

impl IdHistory {
    pub(crate) fn begin_init(&mut self, sent: Monotonic) -> Init {
        self.inits.push(None);
        let index = self.inits.len() - 1;
        Init { index, sent }
    }

    pub(crate) fn end_init(&mut self, init: Init, now: Monotonic, is_stray: bool) {
        let end = if is_stray {
            now.after(STRAY_TIME_MAX)
        } else {
            now
        };
        self.inits[init.index] = Some(end);
    }

    /// Returns whether another InitProducerId may have taken effect after this one.
    pub(crate) fn has_rival(&self, init: Init) -> bool {
        let mut others = self.inits.iter().enumerate();
        others.any(|(index, end)| index != init.index && end.is_none_or(|end| end >= init.sent))
    }

    pub(crate) fn use_unreplicated(&mut self, now: Monotonic) {
        self.used_unreplicated = Some(now);
    }

    /// Records that no transaction from before a request's start has markers left to write.
    pub(crate) fn complete(&mut self, request: [Monotonic; 2]) {
        if self.needs_unreplicated() {
            self.completed = self.completed.max(request);
        }
    }

    /// Returns whether the ID's current or previous transaction may wait for that partition.
    pub(crate) fn needs_unreplicated(&self) -> bool {
        self.used_unreplicated >= Some(self.completed[0])
    }

    /// Returns when the ID last stopped needing the unreplicated partition.
    pub(crate) fn released(&self) -> Monotonic {
        self.completed[1]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn only_a_request_that_may_have_come_later_is_a_rival() {
        let mut history = IdHistory::default();
        let first = history.begin_init(at(1));
        history.end_init(first, at(2), false);
        assert!(!history.has_rival(first));
        let second = history.begin_init(at(3));
        assert!(history.has_rival(first) && !history.has_rival(second));
        history.end_init(second, at(4), true);
        let third = history.begin_init(at(5));
        assert!(history.has_rival(third));
    }

    #[test]
    fn a_completed_transaction_no_longer_excuses_waiting() {
        let mut history = IdHistory::default();
        assert!(!history.needs_unreplicated());
        history.use_unreplicated(at(2));
        history.complete([1, 3].map(at));
        assert!(history.needs_unreplicated());
        history.complete([4, 5].map(at));
        assert!(!history.needs_unreplicated());
        assert_eq!(history.released(), at(5));
    }
}
