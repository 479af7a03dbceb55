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
    slots_max: usize,
}

struct State<T> {
    entries: VecDeque<T>,
    /// The number of entries taken but not yet completed: 0 or 1.
    taken: usize,
    ended: bool,
    reading: Option<Waker>,
    writing: Option<Waker>,
}

impl<T> Window<T> {
    /// Creates an empty window. Panics if `slots_max` is zero.
    pub(crate) fn new(slots_max: usize) -> Self {
        assert!(slots_max >= 1, "a window has at least one slot");
        let state = State {
            entries: VecDeque::new(),
            taken: 0,
            ended: false,
            reading: None,
            writing: None,
        };
        Self {
            state: RefCell::new(state),
            slots_max,
        }
    }

    /// Waits until there is a free slot for another request.
    pub(crate) async fn wait_for_slot(&self) {
        self.wait_until_below(self.slots_max).await;
    }

    /// Waits until fewer than `count` requests are in flight.
    pub(crate) async fn wait_until_below(&self, count: usize) {
        poll_fn(|context| self.poll_below(count, context)).await;
    }

    pub(crate) fn poll_below(&self, count: usize, context: &Context<'_>) -> Poll<()> {
        let mut state = self.state.borrow_mut();
        if state.in_flight() < count {
            return Poll::Ready(());
        }
        store_waker(&mut state.reading, context);
        Poll::Pending
    }

    /// Queues the entry for the next request.
    ///
    /// Panics if there is no free slot (invariant 1) or after [`Self::end`] (invariant 3).
    pub(crate) fn push(&self, entry: T) {
        let waker = {
            let mut state = self.state.borrow_mut();
            assert!(state.in_flight() < self.slots_max, "the window is full"); // Invariant 1.
            assert!(!state.ended, "the window has ended"); // Invariant 3.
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
            store_waker(&mut state.writing, context);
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
    pub(crate) fn in_flight(&self) -> usize {
        self.state.borrow().in_flight()
    }

    /// Frees the slot of the entry that was taken last.
    pub(crate) fn complete(&self) {
        let waker = {
            let mut state = self.state.borrow_mut();
            assert_eq!(state.taken, 1, "an entry is completed once");
            state.taken = 0;
            state.reading.take()
        };
        wake(waker);
    }
}

impl<T> State<T> {
    fn in_flight(&self) -> usize {
        self.entries.len() + self.taken
    }

    fn take(&mut self) -> Option<T> {
        assert_eq!(self.taken, 0, "the previous entry was not completed"); // Invariant 1.
        let entry = self.entries.pop_front()?;
        self.taken = 1;
        Some(entry)
    }
}

/// Stores the current task's waker, skipping the clone if it is unchanged.
pub(crate) fn store_waker(slot: &mut Option<Waker>, context: &Context<'_>) {
    match slot {
        Some(waker) if waker.will_wake(context.waker()) => {}
        _ => *slot = Some(context.waker().clone()),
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
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn poll<F: Future>(future: std::pin::Pin<&mut F>, wakes: &Arc<WakeCounter>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(&Waker::from(Arc::clone(wakes))))
    }

    #[test]
    fn entries_are_taken_in_fifo_order() {
        let window = Window::new(3);
        for entry in 1..=3 {
            window.push(entry);
        }
        for entry in 1..=3 {
            assert_eq!(window.try_next(), Some(entry));
            window.complete();
        }
        assert_eq!(window.try_next(), None);
    }

    #[test]
    fn a_full_window_has_no_slot_until_an_entry_completes() {
        let window = Window::new(2);
        let wakes = Arc::new(WakeCounter::default());
        window.push('a');
        window.push('b');
        let mut free_slot = pin!(window.wait_for_slot());
        assert!(poll(free_slot.as_mut(), &wakes).is_pending());
        assert_eq!(window.try_next(), Some('a'));
        assert!(
            poll(free_slot.as_mut(), &wakes).is_pending(),
            "the entry being written still holds its slot"
        );
        assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
        window.complete();
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
        assert!(poll(free_slot.as_mut(), &wakes).is_ready());
    }

    #[test]
    fn many_entries_wake_the_writing_half_once() {
        let window = Window::new(64);
        let wakes = Arc::new(WakeCounter::default());
        {
            let mut next = pin!(window.next());
            assert!(poll(next.as_mut(), &wakes).is_pending());
        }
        for entry in 0..64 {
            window.push(entry);
        }
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn entries_pushed_before_the_end_are_still_taken() {
        let window = Window::new(2);
        let wakes = Arc::new(WakeCounter::default());
        window.push(7);
        window.end();
        let mut next = pin!(window.next());
        assert_eq!(poll(next.as_mut(), &wakes), Poll::Ready(Some(7)));
        window.complete();
        let mut next = pin!(window.next());
        assert_eq!(poll(next.as_mut(), &wakes), Poll::Ready(None));
    }

    #[test]
    #[should_panic(expected = "the window is full")]
    fn pushing_into_a_full_window_panics() {
        let window = Window::new(1);
        window.push(1);
        window.push(2);
    }

    #[test]
    fn an_idle_window_shrinks_its_queue() {
        let window = Window::new(64);
        for entry in 0..64_u64 {
            window.push(entry);
        }
        while window.try_next().is_some() {
            window.complete();
        }
        let mut next = pin!(window.next());
        assert!(poll(next.as_mut(), &Arc::new(WakeCounter::default())).is_pending());
        assert!(window.state.borrow().entries.capacity() <= IDLE_CAPACITY);
    }
}
