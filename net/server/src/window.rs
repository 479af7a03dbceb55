//! The window of in-flight requests on one connection, which keeps responses in request order.
//!
//! The reading half pushes entries and the writing half takes them. Both run on the same shard. An
//! entry stands for a response, which may or may not be ready.
//!
//! ```text
//!  reader: wait_for_slot().await ─ push(x) ──► [x3 x2 x1] ──► next().await = x1 ─ complete() :writer
//!                ▲                                                                    │
//!                └────────────────────── woken when a slot is free ◄──────────────────┘
//! ```
//!
//! Invariants:
//! 1. The queued entries plus the one being written never exceed the window size.
//! 2. Entries are taken in FIFO order, each exactly once.
//! 3. Nothing is pushed after `end`, but earlier entries can still be taken.
//!
//! The futures in this module are cancel-safe: dropping one loses no entry and no slot.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

/// The queue capacity that an idle connection keeps. A busy one grows it up to the window size.
const IDLE_CAPACITY: usize = 4;

/// The bounded queue between the two halves of a connection.
pub(crate) struct Window<T> {
    state: RefCell<State<T>>,
    places_max: usize,
}

struct State<T> {
    entries: VecDeque<T>,
    /// The number of entries taken but not yet completed: 0 or 1.
    in_hand: usize,
    ended: bool,
    reading: Option<Waker>,
    writing: Option<Waker>,
}

impl<T> Window<T> {
    /// Creates an empty window. Panics if `slots_max` is zero.
    pub(crate) fn new(places_max: usize) -> Self {
        assert!(places_max >= 1, "a window has at least one place");
        let state = State {
            entries: VecDeque::new(),
            in_hand: 0,
            ended: false,
            reading: None,
            writing: None,
        };
        Self {
            state: RefCell::new(state),
            places_max,
        }
    }

    /// Waits until there is a free slot for another request.
    pub(crate) async fn vacancy(&self) {
        self.below(self.places_max).await;
    }

    /// Waits until fewer than `count` requests are in flight.
    pub(crate) async fn below(&self, count: usize) {
        poll_fn(|context| {
            let mut state = self.state.borrow_mut();
            if state.unanswered() < count {
                return Poll::Ready(());
            }
            remember(&mut state.reading, context);
            Poll::Pending
        })
        .await;
    }

    /// Queues the entry for the next request.
    ///
    /// Panics if there is no free slot (invariant 1) or after [`Self::end`] (invariant 3).
    pub(crate) fn enter(&self, entry: T) {
        let waker = {
            let mut state = self.state.borrow_mut();
            assert!(
                state.unanswered() < self.places_max,
                "a vacancy was awaited"
            ); // Invariant 1.
            assert!(!state.ended, "nothing is entered after the end"); // Invariant 3.
            state.entries.push_back(entry);
            state.writing.take()
        };
        wake(waker);
    }

    /// Signals that no more entries will be pushed.
    pub(crate) fn end(&self) {
        let waker = {
            let mut state = self.state.borrow_mut();
            state.ended = true;
            state.writing.take()
        };
        wake(waker);
    }

    /// Waits for the oldest entry and takes it. Returns `None` once the window has ended and is
    /// empty.
    ///
    /// Panics if [`Self::complete`] was not called for the previous entry (invariant 1).
    pub(crate) async fn next(&self) -> Option<T> {
        poll_fn(|context| {
            let mut state = self.state.borrow_mut();
            if let Some(entry) = state.take() {
                return Poll::Ready(Some(entry));
            }
            if state.ended {
                return Poll::Ready(None);
            }
            state.entries.shrink_to(IDLE_CAPACITY);
            remember(&mut state.writing, context);
            Poll::Pending
        })
        .await
    }

    /// Takes the oldest entry, if there is one.
    ///
    /// Panics in the same case as [`Self::next`].
    pub(crate) fn try_next(&self) -> Option<T> {
        self.state.borrow_mut().take()
    }

    /// Returns the number of requests that were pushed but not yet completed.
    pub(crate) fn unanswered(&self) -> usize {
        self.state.borrow().unanswered()
    }

    /// Frees the slot of the entry that was taken last.
    pub(crate) fn answered(&self) {
        let waker = {
            let mut state = self.state.borrow_mut();
            assert_eq!(state.in_hand, 1, "an entry is answered once");
            state.in_hand = 0;
            state.reading.take()
        };
        wake(waker);
    }
}

impl<T> State<T> {
    fn unanswered(&self) -> usize {
        self.entries.len() + self.in_hand
    }

    fn take(&mut self) -> Option<T> {
        assert_eq!(self.in_hand, 0, "one entry is in hand at a time"); // Invariant 1.
        let entry = self.entries.pop_front()?;
        self.in_hand = 1;
        Some(entry)
    }
}

/// Stores the current task's waker, skipping the clone if it is unchanged.
pub(crate) fn remember(place: &mut Option<Waker>, context: &Context<'_>) {
    match place {
        Some(waker) if waker.will_wake(context.waker()) => {}
        _ => *place = Some(context.waker().clone()),
    }
}

/// Wakes a task. Call this with no `RefCell` borrowed, because a waker can run arbitrary code.
pub(crate) fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    /// A waker that counts its wake-ups.
    #[derive(Default)]
    struct Bell(AtomicUsize);

    impl Wake for Bell {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn poll<F: Future>(future: std::pin::Pin<&mut F>, bell: &Arc<Bell>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(&Waker::from(Arc::clone(bell))))
    }

    #[test]
    fn entries_leave_in_the_order_they_came() {
        let order = Window::new(3);
        for entry in 1..=3 {
            order.enter(entry);
        }
        for entry in 1..=3 {
            assert_eq!(order.try_next(), Some(entry));
            order.answered();
        }
        assert_eq!(order.try_next(), None);
    }

    #[test]
    fn a_full_window_has_no_vacancy_until_an_answer_left() {
        let order = Window::new(2);
        let bell = Arc::new(Bell::default());
        order.enter('a');
        order.enter('b');
        let mut vacancy = pin!(order.vacancy());
        assert!(poll(vacancy.as_mut(), &bell).is_pending());
        assert_eq!(order.try_next(), Some('a'));
        assert!(
            poll(vacancy.as_mut(), &bell).is_pending(),
            "the one in hand counts"
        );
        assert_eq!(bell.0.load(Ordering::Relaxed), 0);
        order.answered();
        assert_eq!(bell.0.load(Ordering::Relaxed), 1);
        assert!(poll(vacancy.as_mut(), &bell).is_ready());
    }

    #[test]
    fn many_entries_wake_the_writing_half_once() {
        let order = Window::new(64);
        let bell = Arc::new(Bell::default());
        {
            let mut next = pin!(order.next());
            assert!(poll(next.as_mut(), &bell).is_pending());
        }
        for entry in 0..64 {
            order.enter(entry);
        }
        assert_eq!(bell.0.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn what_was_entered_before_the_end_is_still_taken() {
        let order = Window::new(2);
        let bell = Arc::new(Bell::default());
        order.enter(7);
        order.end();
        let mut next = pin!(order.next());
        assert_eq!(poll(next.as_mut(), &bell), Poll::Ready(Some(7)));
        order.answered();
        let mut next = pin!(order.next());
        assert_eq!(poll(next.as_mut(), &bell), Poll::Ready(None));
    }

    #[test]
    #[should_panic(expected = "a vacancy was awaited")]
    fn entering_without_a_vacancy_is_a_broken_promise() {
        let order = Window::new(1);
        order.enter(1);
        order.enter(2);
    }

    #[test]
    fn an_idle_window_gives_its_memory_back() {
        let order = Window::new(64);
        for entry in 0..64_u64 {
            order.enter(entry);
        }
        while order.try_next().is_some() {
            order.answered();
        }
        let mut next = pin!(order.next());
        assert!(poll(next.as_mut(), &Arc::new(Bell::default())).is_pending());
        assert!(order.state.borrow().entries.capacity() <= IDLE_CAPACITY);
    }
}
