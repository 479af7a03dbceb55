//! The memory budget for one shard's connections. A request waits while its account is exhausted.
//!
//! Each kind of use has its own account and wait queue, so that one cannot starve another:
//!
//! | account | holds | share of the budget |
//! |---|---|---|
//! | small frames | requests up to [`SMALL_FRAME_MAX`] | 1/2 |
//! | large frames | larger requests | 1/4 |
//! | fetch and lookup frames | small Fetch and ListOffsets requests for many partitions | 1/16 each |
//! | light and heavy work | decoded requests | 1/32 and 1/8 |
//! | produce work | decoded Produce requests | 1/16 |
//! | responses | responses being built or written | 1/2 |
//! | queued responses | responses queued behind others on their connection | |
//!
//! The shares add up to more than the budget, so an account can only grow while the total also has
//! space. Once the total is exhausted and responses hold more than a quarter of it, no new frame is
//! read.
//!
//! This cannot deadlock. A request acquires memory in the order frame, work, response, and never
//! waits for an earlier kind while it holds a later one. A response needs no further memory: it is
//! either written or its connection is aborted. Queued responses may be waiting for a request that
//! needs memory, so they only block new frames.
//!
//! Invariants:
//! 1. A frame or work account exceeds its limit only while it holds a single charge.
//! 2. Within an account, charges are granted in FIFO order.
//! 3. Every charge is released exactly once, when it is dropped. Dropping a waiting future removes
//!    it from the queue.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use types::ByteCount;
use types::limits::BATCH_SIZE_MAX_DEFAULT;
use wire::api::ApiKey;

use crate::window::store_waker;

/// The size limit for small frames. It is large enough for a Produce request with one full batch.
pub(crate) const SMALL_FRAME_MAX: ByteCount = ByteCount::mib(2);

/// Fetch and ListOffsets requests up to this size do not queue behind those for many partitions.
const FEW_PARTITIONS_FRAME_MAX: ByteCount = ByteCount::kib(2);

const _: () = assert!(BATCH_SIZE_MAX_DEFAULT.0 < SMALL_FRAME_MAX.0);

/// The memory budget of one shard.
pub(crate) struct Budget {
    ledgers: [Ledger; Account::ALL.len()],
    total_max: u64,
    /// The number of waiters across all accounts.
    waiting: Cell<usize>,
    /// Whether any waiter needs frame or work memory.
    is_contended: Rc<Cell<bool>>,
}

/// The kind of memory that blocked requests are waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pressure {
    /// No request is blocked.
    None,
    /// Memory held by other frames, which is released when those requests complete.
    Frames,
    /// Memory held by responses, which is released when clients read them.
    Responses,
}

/// The state of one account. A waiter is removed from `queue` when its charge is granted.
struct Ledger {
    held: Cell<u64>,
    held_max: u64,
    queue: RefCell<VecDeque<Rc<QueueEntry>>>,
}

struct QueueEntry {
    bytes: u64,
    granted: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Account {
    SmallFrames,
    LargeFrames,
    FetchFrames,
    LookupFrames,
    LightWork,
    HeavyWork,
    ProduceWork,
    Responses,
    QueuedResponses,
}

impl Account {
    /// All accounts in declaration order, which `Budget::ledger` relies on.
    const ALL: [Self; 9] = [
        Self::SmallFrames,
        Self::LargeFrames,
        Self::FetchFrames,
        Self::LookupFrames,
        Self::LightWork,
        Self::HeavyWork,
        Self::ProduceWork,
        Self::Responses,
        Self::QueuedResponses,
    ];

    /// Chooses the account for a frame. `key` is `None` if the API key is unknown or has not
    /// arrived yet.
    fn of_frame(length: ByteCount, key: Option<ApiKey>) -> Self {
        match key {
            _ if length > SMALL_FRAME_MAX => Self::LargeFrames,
            _ if length <= FEW_PARTITIONS_FRAME_MAX => Self::SmallFrames,
            Some(ApiKey::Fetch) => Self::FetchFrames,
            Some(ApiKey::ListOffsets) => Self::LookupFrames,
            _ => Self::SmallFrames,
        }
    }

    fn held_max(self, total: u64) -> u64 {
        match self {
            Self::SmallFrames | Self::Responses | Self::QueuedResponses => total / 2,
            Self::LargeFrames => total / 4,
            Self::HeavyWork => total / 8,
            Self::FetchFrames | Self::LookupFrames | Self::ProduceWork => total / 16,
            Self::LightWork => total / 32,
        }
    }

    fn holds_frames(self) -> bool {
        matches!(
            self,
            Self::SmallFrames | Self::LargeFrames | Self::FetchFrames | Self::LookupFrames
        )
    }

    fn holds_responses(self) -> bool {
        matches!(self, Self::Responses | Self::QueuedResponses)
    }
}

impl Budget {
    pub(crate) fn new(total: ByteCount) -> Rc<Self> {
        Rc::new(Self {
            ledgers: Account::ALL.map(|account| Ledger {
                held: Cell::new(0),
                held_max: account.held_max(total.0),
                queue: RefCell::default(),
            }),
            total_max: total.0,
            waiting: Cell::new(0),
            is_contended: Rc::default(),
        })
    }

    /// Charges a frame of `length` bytes, waiting until it fits.
    pub(crate) async fn charge_frame(
        self: &Rc<Self>,
        length: ByteCount,
        key: Option<ApiKey>,
    ) -> Charge {
        self.charge(Account::of_frame(length, key), length).await
    }

    /// Charges `size` to `account`, waiting until it fits. Allocates only if it has to wait.
    pub(crate) async fn charge(self: &Rc<Self>, account: Account, size: ByteCount) -> Charge {
        let ledger = self.ledger(account);
        if ledger.queue.borrow().is_empty() && self.admits(account, size.0) {
            ledger.held.update(|held| held + size.0);
        } else {
            Waiter::join(self, account, size.0).granted().await;
        }
        Charge {
            budget: Rc::clone(self),
            account,
            bytes: size.0,
        }
    }

    /// Creates an empty charge on a response account.
    pub(crate) fn open(self: &Rc<Self>, account: Account) -> Charge {
        Charge {
            budget: Rc::clone(self),
            account,
            bytes: 0,
        }
    }

    /// Returns the bytes held in all accounts.
    pub(crate) fn held(&self) -> ByteCount {
        ByteCount(self.ledgers.iter().map(|it| it.held.get()).sum())
    }

    /// Returns how much memory a response may use beyond its required minimum.
    ///
    /// Clients may read responses slowly. To keep a few of them from starving the rest, each
    /// response gets a third of what is left, and the last quarter of the account is reserved for
    /// the required minimums.
    pub(crate) fn response_share(&self) -> ByteCount {
        let shared = self.ledger(Account::Responses).held_max / 4 * 3;
        let left = shared.saturating_sub(self.responses_held());
        ByteCount(left.min(self.total_max.saturating_sub(self.counted())) / 3)
    }

    /// Returns whether responses hold more than their guaranteed quarter.
    pub(crate) fn has_many_responses(&self) -> bool {
        self.responses_held() > self.total_max / 4
    }

    /// Returns the flag that is set while a request is waiting for frame or work memory.
    pub(crate) fn contention(&self) -> &Rc<Cell<bool>> {
        &self.is_contended
    }

    pub(crate) fn pressure(&self) -> Pressure {
        let mut pressure = Pressure::None;
        for account in Account::ALL {
            let ledger = self.ledger(account);
            let Some(bytes) = ledger.queue.borrow().front().map(|head| head.bytes) else {
                continue;
            };
            if account.holds_responses() || (ledger.fits(bytes) && self.has_many_responses()) {
                return Pressure::Responses;
            }
            if account.holds_frames() {
                pressure = Pressure::Frames;
            }
        }
        pressure
    }

    fn ledger(&self, account: Account) -> &Ledger {
        &self.ledgers[account as usize]
    }

    fn responses_held(&self) -> u64 {
        self.ledger(Account::Responses).held.get()
            + self.ledger(Account::QueuedResponses).held.get()
    }

    /// Returns the bytes that count against the total. Frame and work accounts count only up to
    /// their limit, so one oversized request does not block all others.
    fn counted(&self) -> u64 {
        let counted = |(account, ledger): (&Account, &Ledger)| {
            let held = ledger.held.get();
            if account.holds_responses() {
                held
            } else {
                held.min(ledger.held_max)
            }
        };
        Account::ALL.iter().zip(&self.ledgers).map(counted).sum()
    }

    fn admits(&self, account: Account, bytes: u64) -> bool {
        let ledger = self.ledger(account);
        let held = ledger.held.get();
        let fits_total = self.counted() + bytes.min(ledger.held_max) <= self.total_max;
        if account.holds_responses() {
            // With slow clients the account may never be empty, so an oversized batch only waits
            // until it is half empty.
            return held <= ledger.held_max / 2 || (fits_total && ledger.fits(bytes));
        }
        let may_exceed = held == 0 && !(account.holds_frames() && self.has_many_responses());
        ledger.fits(bytes) && (fits_total || may_exceed)
    }

    fn release(&self, account: Account, bytes: u64) {
        let held = &self.ledger(account).held;
        held.update(|held| held - bytes); // Invariant 3 rules out underflow.
        if self.waiting.get() > 0 {
            self.grant_waiters();
        }
    }

    /// Grants waiting charges in FIFO order for as long as they fit (invariant 2).
    fn grant_waiters(&self) {
        for account in Account::ALL {
            let ledger = self.ledger(account);
            loop {
                let head = ledger.queue.borrow().front().map(Rc::clone);
                let Some(head) = head.filter(|head| self.admits(account, head.bytes)) else {
                    break;
                };
                ledger.queue.borrow_mut().pop_front();
                ledger.held.update(|held| held + head.bytes);
                head.granted.set(true);
                let waker = head.waker.borrow_mut().take();
                waker.inspect(Waker::wake_by_ref);
            }
        }
        self.count_waiting();
    }

    fn count_waiting(&self) {
        let length = |ledger: &Ledger| ledger.queue.borrow().len();
        let waiting = self.ledgers.iter().map(length).sum();
        self.waiting.set(waiting);
        self.is_contended
            .set(waiting > length(self.ledger(Account::Responses)));
    }
}

impl Ledger {
    /// Returns whether a charge fits within the account's limit (invariant 1).
    fn fits(&self, bytes: u64) -> bool {
        self.held.get() == 0 || self.held.get() + bytes <= self.held_max
    }
}

/// A position in an account's wait queue. Dropping it leaves the queue, and releases a charge that
/// was granted but not yet taken.
struct Waiter<'a> {
    budget: &'a Budget,
    ledger: &'a Ledger,
    waiting: Rc<QueueEntry>,
    taken: bool,
}

impl<'a> Waiter<'a> {
    fn join(budget: &'a Budget, account: Account, bytes: u64) -> Self {
        let waiting = Rc::new(QueueEntry {
            bytes,
            granted: Cell::new(false),
            waker: RefCell::new(None),
        });
        let ledger = budget.ledger(account);
        ledger.queue.borrow_mut().push_back(Rc::clone(&waiting));
        budget.count_waiting();
        Self {
            budget,
            ledger,
            waiting,
            taken: false,
        }
    }

    async fn granted(mut self) {
        poll_fn(|context| {
            if self.waiting.granted.get() {
                return Poll::Ready(());
            }
            store_waker(&mut self.waiting.waker.borrow_mut(), context);
            Poll::Pending
        })
        .await;
        self.taken = true;
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if self.taken {
            return;
        }
        if self.waiting.granted.get() {
            self.ledger.held.update(|held| held - self.waiting.bytes);
        } else {
            let mut queue = self.ledger.queue.borrow_mut();
            queue.retain(|waiting| !Rc::ptr_eq(waiting, &self.waiting));
        }
        // The next waiter may fit now.
        self.budget.grant_waiters();
    }
}

/// Memory charged to the budget. It is released on drop.
pub(crate) struct Charge {
    budget: Rc<Budget>,
    account: Account,
    bytes: u64,
}

impl Charge {
    pub(crate) fn size(&self) -> ByteCount {
        ByteCount(self.bytes)
    }

    /// Adds to a response charge without waiting, even past the limit, because the memory is
    /// already in use.
    pub(crate) fn add(&mut self, more: ByteCount) {
        debug_assert!(self.account.holds_responses()); // Invariant 1.
        self.bytes += more.0;
        self.budget
            .ledger(self.account)
            .held
            .update(|held| held + more.0);
    }

    /// Releases the whole charge.
    pub(crate) fn clear(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        self.budget.release(self.account, bytes);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::Context;

    use super::*;

    const KIB: u64 = 1024;

    /// Returns a budget with 8 KiB for small frames, 4 KiB for large frames, and 4 KiB guaranteed
    /// to responses.
    fn budget() -> Rc<Budget> {
        Budget::new(ByteCount::kib(16))
    }

    fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    fn charge(budget: &Rc<Budget>, length: u64) -> Charge {
        match poll(pin!(budget.charge_frame(ByteCount(length), None))) {
            Poll::Ready(charge) => charge,
            Poll::Pending => panic!("{length} B should fit"),
        }
    }

    #[test]
    fn a_frame_waits_until_another_is_released() {
        let budget = budget();
        let first = charge(&budget, 6 * KIB);
        let mut second = pin!(budget.charge_frame(ByteCount::kib(4), None));
        assert!(poll(second.as_mut()).is_pending());
        assert_eq!(budget.pressure(), Pressure::Frames);
        drop(first);
        let Poll::Ready(second) = poll(second.as_mut()) else {
            panic!("the first charge was released")
        };
        assert_eq!(budget.held(), ByteCount::kib(4));
        drop(second);
        assert_eq!(budget.held(), ByteCount::ZERO);
        assert_eq!(budget.pressure(), Pressure::None);
    }

    #[test]
    fn a_short_frame_does_not_overtake_a_longer_one() {
        let budget = budget();
        let first = charge(&budget, 6 * KIB);
        let mut long = pin!(budget.charge_frame(ByteCount::kib(7), None));
        let mut short = pin!(budget.charge_frame(ByteCount::kib(1), None));
        assert!(poll(long.as_mut()).is_pending());
        assert!(poll(short.as_mut()).is_pending());
        drop(first);
        assert!(poll(long.as_mut()).is_ready());
    }

    #[test]
    fn a_frame_larger_than_its_account_is_admitted_alone() {
        let budget = budget();
        let huge = charge(&budget, 100 * 1024 * KIB);
        let mut next = pin!(budget.charge_frame(ByteCount::mib(3), None));
        assert!(poll(next.as_mut()).is_pending());
        drop(charge(&budget, KIB)); // Small frames are not blocked.
        drop(huge);
        assert!(poll(next.as_mut()).is_ready());
    }

    #[test]
    fn responses_that_exhaust_the_budget_block_small_and_large_frames() {
        let budget = budget();
        let mut responses = budget.open(Account::Responses);
        responses.add(ByteCount::kib(10));
        // Responses exceed their share, but the total still has space for a frame.
        drop(charge(&budget, KIB));
        responses.add(ByteCount::kib(6));
        let mut small = pin!(budget.charge_frame(ByteCount(1), None));
        let mut large = pin!(budget.charge_frame(ByteCount::mib(3), None));
        assert!(poll(small.as_mut()).is_pending());
        assert!(poll(large.as_mut()).is_pending());
        assert_eq!(budget.pressure(), Pressure::Responses);
        responses.clear();
        assert_eq!(budget.responses_held(), 0);
        assert!(poll(small.as_mut()).is_ready());
        assert!(poll(large.as_mut()).is_ready());
    }

    #[test]
    fn each_response_gets_a_share_of_the_remaining_memory() {
        let budget = budget();
        let mut responses = budget.open(Account::Responses);
        let mut shares = Vec::new();
        for _ in 0..15 {
            shares.push(budget.response_share().0);
            responses.add(budget.response_share());
        }
        assert_eq!(shares[0], 2 * KIB);
        assert!(shares.is_sorted_by(|larger, smaller| larger > smaller));
        assert!(shares[14] > 0 && budget.held() < ByteCount::kib(16));
        drop(charge(&budget, 100));
    }

    #[test]
    fn a_cancelled_waiter_leaves_the_queue_and_releases_its_grant() {
        let budget = budget();
        let first = charge(&budget, 8 * KIB);
        {
            let mut ungranted = pin!(budget.charge_frame(ByteCount::kib(8), None));
            assert!(poll(ungranted.as_mut()).is_pending());
        }
        assert_eq!(budget.pressure(), Pressure::None);
        {
            let mut granted = pin!(budget.charge_frame(ByteCount::kib(8), None));
            assert!(poll(granted.as_mut()).is_pending());
            drop(first);
            assert_eq!(budget.held(), ByteCount::kib(8), "granted, not yet taken");
        }
        assert_eq!(budget.held(), ByteCount::ZERO);
    }

    #[test]
    fn cancelling_a_waiter_admits_the_next() {
        let budget = budget();
        let _first = charge(&budget, 6 * KIB);
        let mut long = Box::pin(budget.charge_frame(ByteCount::kib(7), None));
        let mut short = pin!(budget.charge_frame(ByteCount::kib(1), None));
        assert!(poll(long.as_mut()).is_pending());
        assert!(poll(short.as_mut()).is_pending());
        drop(long);
        assert!(poll(short.as_mut()).is_ready());
    }

    #[test]
    fn large_fetch_requests_do_not_block_other_requests() {
        let budget = Budget::new(ByteCount::mib(16));
        let frame = |size, key| Box::pin(budget.charge_frame(ByteCount::kib(size), Some(key)));
        let _first = poll(frame(1024, ApiKey::Fetch).as_mut());
        let mut second = frame(160, ApiKey::Fetch);
        assert!(poll(second.as_mut()).is_pending());
        assert!(budget.contention().get());
        assert!(poll(frame(1024, ApiKey::Produce).as_mut()).is_ready());
        assert!(poll(frame(1, ApiKey::Fetch).as_mut()).is_ready());
        assert!(poll(frame(160, ApiKey::ListOffsets).as_mut()).is_ready());
        drop(second);
        assert!(!budget.contention().get());
    }

    #[test]
    fn a_response_waits_for_those_being_written_but_not_for_queued_ones() {
        let budget = budget();
        let response = || Box::pin(budget.charge(Account::Responses, ByteCount::kib(6)));
        let mut queued = budget.open(Account::QueuedResponses);
        queued.add(ByteCount::kib(100));
        let first = poll(response().as_mut());
        assert!(first.is_ready());
        let mut second = response();
        assert!(poll(second.as_mut()).is_pending());
        assert_eq!(budget.pressure(), Pressure::Responses);
        drop(first);
        assert!(poll(second.as_mut()).is_ready());
    }
}
