//! The memory budget for one shard's connections. A request waits while its account is exhausted.
//!
//! The limits of the [accounts](crate::account) add up to more than the budget, so an account can
//! only grow beyond its reserved share while the total also has space. Once the total is exhausted
//! and responses hold more than a quarter of it, only reserved shares admit new frames.
//!
//! This cannot deadlock. A request acquires memory in the order frame, work, response, and never
//! waits for an earlier kind while it holds a later one. A response needs no further memory: it is
//! either written or its connection is aborted. Queued responses may be waiting for a request that
//! needs memory, so they only block new frames. A frame that has arrived holds its first charge
//! while it waits for the account of its kind, which admits it at the latest when it is empty.
//!
//! Invariants:
//! 1. A frame or work account exceeds its limit only while it holds a single charge. Tiny frames
//!    are limited per connection instead.
//! 2. Within an account, charges are granted in FIFO order.
//! 3. Every charge is released exactly once, when it is dropped. Dropping a waiting future removes
//!    it from the queue.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use runtime::Phase;
use types::ByteCount;
use wire::api::ApiKey;

use crate::account::Account;
use crate::window::store_waker;

/// The memory budget of one shard.
pub(crate) struct Budget {
    ledgers: [Ledger; Account::ALL.len()],
    total_max: u64,
    /// The bytes that count against the total: the sum of [`Ledger::counted`].
    counted: Cell<u64>,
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
    reserved: u64,
    /// The most that counts against the total. Frame and work accounts count only up to their
    /// limit, so one oversized request does not block all others.
    counted_max: u64,
    queue: RefCell<VecDeque<Rc<QueueEntry>>>,
}

struct QueueEntry {
    bytes: u64,
    granted: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Budget {
    pub(crate) fn new(total: ByteCount) -> Rc<Self> {
        Rc::new(Self {
            ledgers: Account::ALL.map(|account| Ledger {
                held: Cell::new(0),
                held_max: account.held_max(total.0),
                reserved: account.reserved(total.0),
                counted_max: if account.holds_responses() {
                    u64::MAX
                } else {
                    account.held_max(total.0)
                },
                queue: RefCell::default(),
            }),
            total_max: total.0,
            counted: Cell::new(Account::ALL.iter().map(|it| it.reserved(total.0)).sum()),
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
        if let Some(charge) = self.try_charge(account, size) {
            return charge;
        }
        Waiter::join(self, account, size.0).granted().await;
        Charge {
            budget: Rc::clone(self),
            account,
            bytes: size.0,
        }
    }

    /// Charges `size` to `account` if that needs no wait.
    pub(crate) fn try_charge(self: &Rc<Self>, account: Account, size: ByteCount) -> Option<Charge> {
        let is_admitted = !self.has_waiters(account) && self.admits(account, size.0);
        is_admitted.then(|| self.force(account, size))
    }

    /// Charges memory that replaces a larger charge, if it is within the limit of `account`. The
    /// total does not matter, because it is about to shrink.
    pub(crate) fn try_charge_part(
        self: &Rc<Self>,
        account: Account,
        size: ByteCount,
    ) -> Option<Charge> {
        let ledger = self.ledger(account);
        let fits = !self.has_waiters(account) && ledger.held.get() + size.0 <= ledger.held_max;
        fits.then(|| self.force(account, size))
    }

    fn force(self: &Rc<Self>, account: Account, size: ByteCount) -> Charge {
        self.update(account, |held| held + size.0);
        Charge {
            budget: Rc::clone(self),
            account,
            bytes: size.0,
        }
    }

    pub(crate) fn limit(&self, account: Account) -> ByteCount {
        ByteCount(self.ledger(account).held_max)
    }

    pub(crate) fn has_waiters(&self, account: Account) -> bool {
        !self.ledger(account).queue.borrow().is_empty()
    }

    /// Returns whether a charge of at least `size` is the next that waits for `account`.
    pub(crate) fn has_waiter_of(&self, account: Account, size: ByteCount) -> bool {
        let queue = self.ledger(account).queue.borrow();
        queue.front().is_some_and(|it| it.bytes >= size.0)
    }

    /// Creates an empty charge for [`Charge::add`].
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
    /// response gets a third of what is left.
    pub(crate) fn response_share(&self) -> ByteCount {
        ByteCount(self.records_left().0 / 3)
    }

    /// Returns the memory that is left for records in Fetch responses. The last quarter of their
    /// account is kept for the rest of such responses, which cannot be sent from a file.
    pub(crate) fn records_left(&self) -> ByteCount {
        let ledger = self.ledger(Account::FetchResponses);
        let left = (ledger.held_max / 4 * 3).saturating_sub(ledger.held.get());
        ByteCount(left.min(self.total_left()))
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

    fn total_left(&self) -> u64 {
        self.total_max.saturating_sub(self.counted.get())
    }

    fn responses_held(&self) -> u64 {
        let held = |account| self.ledger(account).held.get();
        held(Account::ControlResponses)
            + held(Account::FetchResponses)
            + held(Account::QueuedResponses)
    }

    fn update(&self, account: Account, change: impl FnOnce(u64) -> u64) {
        let ledger = self.ledger(account);
        let before = ledger.held.replace(change(ledger.held.get()));
        let after = ledger.counted(ledger.held.get());
        self.counted
            .update(|counted| counted + after - ledger.counted(before));
    }

    fn admits(&self, account: Account, bytes: u64) -> bool {
        let ledger = self.ledger(account);
        let held = ledger.held.get();
        let growth = ledger.counted(held + bytes.min(ledger.held_max)) - ledger.counted(held);
        let fits_total = growth == 0 || self.counted.get() + growth <= self.total_max;
        if ledger.fits(bytes) && fits_total {
            return true;
        }
        // With slow clients a response account may never be empty, so an oversized response only
        // waits until it is partly empty.
        match account {
            Account::FetchResponses => held <= ledger.held_max / 2,
            Account::ControlResponses => held <= ledger.reserved,
            Account::ControlFrames => held == 0,
            _ => held == 0 && !(account.holds_frames() && self.has_many_responses()),
        }
    }

    fn release(&self, account: Account, bytes: u64) {
        self.update(account, |held| held - bytes); // Invariant 3 rules out underflow.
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
                self.update(account, |held| held + head.bytes);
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
        // Slow senders and stalled producers wait only for each other. That is not true of large
        // frames, whose account a waiting Fetch may hold.
        let apart = [
            Account::StalledFrames,
            Account::ArrivingFrames,
            Account::ControlResponses,
            Account::FetchResponses,
        ];
        let apart: usize = apart.map(|it| length(self.ledger(it))).iter().sum();
        self.is_contended.set(waiting > apart);
    }
}

impl Ledger {
    /// Returns how much of the total the account takes if it holds `held` bytes.
    fn counted(&self, held: u64) -> u64 {
        held.min(self.counted_max).max(self.reserved)
    }

    /// Returns whether a charge fits within the account's limit (invariant 1).
    fn fits(&self, bytes: u64) -> bool {
        self.held.get() == 0 || self.held.get() + bytes <= self.held_max
    }
}

/// A position in an account's wait queue. Dropping it leaves the queue, and releases a charge that
/// was granted but not yet taken.
struct Waiter<'a> {
    budget: &'a Budget,
    account: Account,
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
            account,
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
            Phase::Memory.mark();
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
            let bytes = self.waiting.bytes;
            self.budget.update(self.account, |held| held - bytes);
        } else {
            let mut queue = self.budget.ledger(self.account).queue.borrow_mut();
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

    /// Returns whether the charge's account holds more than a quarter of what it can get. That is
    /// far less than its limit if slow clients hold most of the total.
    pub(crate) fn is_scarce(&self) -> bool {
        let ledger = self.budget.ledger(self.account);
        let held = ledger.held.get();
        let attainable = ledger.held_max.min(held + self.budget.total_left());
        self.account != Account::TinyFrames && held > attainable / 4
    }

    /// Adds to the charge of a response or a tiny frame without waiting, even past the limit,
    /// because the memory is already in use.
    pub(crate) fn add(&mut self, more: ByteCount) {
        // Invariant 1.
        debug_assert!(self.account.holds_responses() || self.account == Account::TinyFrames);
        self.bytes += more.0;
        self.budget.update(self.account, |held| held + more.0);
    }

    /// Releases all but `size` bytes. Panics if the charge is smaller.
    pub(crate) fn shrink_to(&mut self, size: ByteCount) {
        let released = std::mem::replace(&mut self.bytes, size.0) - size.0;
        if released > 0 {
            self.budget.release(self.account, released);
        }
    }

    /// Releases the whole charge.
    pub(crate) fn clear(&mut self) {
        self.shrink_to(ByteCount::ZERO);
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
    const PRODUCE: Option<ApiKey> = Some(ApiKey::Produce);

    /// Returns a budget with 8 KiB for Produce frames, 4 KiB for large frames, and 4 KiB guaranteed
    /// to responses.
    fn budget() -> Rc<Budget> {
        Budget::new(ByteCount::kib(16))
    }

    fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    fn charge(budget: &Rc<Budget>, length: u64) -> Charge {
        match poll(pin!(budget.charge_frame(ByteCount(length), PRODUCE))) {
            Poll::Ready(charge) => charge,
            Poll::Pending => panic!("{length} B should fit"),
        }
    }

    #[test]
    fn a_frame_waits_until_another_is_released() {
        let budget = budget();
        let first = charge(&budget, 6 * KIB);
        let mut second = pin!(budget.charge_frame(ByteCount::kib(4), PRODUCE));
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
        let mut long = pin!(budget.charge_frame(ByteCount::kib(7), PRODUCE));
        let mut short = pin!(budget.charge_frame(ByteCount::kib(1), PRODUCE));
        assert!(poll(long.as_mut()).is_pending());
        assert!(poll(short.as_mut()).is_pending());
        drop(first);
        assert!(poll(long.as_mut()).is_ready());
    }

    #[test]
    fn a_frame_larger_than_its_account_is_admitted_alone() {
        let budget = budget();
        let huge = charge(&budget, 100 * 1024 * KIB);
        let mut next = pin!(budget.charge_frame(ByteCount::mib(3), PRODUCE));
        assert!(poll(next.as_mut()).is_pending());
        drop(charge(&budget, KIB)); // Small frames are not blocked.
        drop(huge);
        assert!(poll(next.as_mut()).is_ready());
    }

    #[test]
    fn responses_that_exhaust_the_budget_block_small_and_large_frames() {
        let budget = budget();
        let mut responses = budget.open(Account::FetchResponses);
        responses.add(ByteCount::kib(10));
        // Responses exceed their share, but the total still has space for a frame.
        drop(charge(&budget, KIB));
        responses.add(ByteCount::kib(6));
        let mut small = pin!(budget.charge_frame(ByteCount(1), PRODUCE));
        let mut large = pin!(budget.charge_frame(ByteCount::mib(3), PRODUCE));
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
        let mut responses = budget.open(Account::FetchResponses);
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
            let mut ungranted = pin!(budget.charge_frame(ByteCount::kib(8), PRODUCE));
            assert!(poll(ungranted.as_mut()).is_pending());
        }
        assert_eq!(budget.pressure(), Pressure::None);
        {
            let mut granted = pin!(budget.charge_frame(ByteCount::kib(8), PRODUCE));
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
        let mut long = Box::pin(budget.charge_frame(ByteCount::kib(7), PRODUCE));
        let mut short = pin!(budget.charge_frame(ByteCount::kib(1), PRODUCE));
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
        assert!(poll(frame(1, ApiKey::Heartbeat).as_mut()).is_ready());
        assert!(poll(frame(160, ApiKey::ListOffsets).as_mut()).is_ready());
        drop(second);
        assert!(!budget.contention().get());
    }

    #[test]
    fn control_requests_are_admitted_while_data_exhausts_the_budget() {
        let budget = Budget::new(ByteCount::mib(32));
        let _frames = [(); 8].map(|()| charge(&budget, 2048 * KIB));
        let mut responses = budget.open(Account::FetchResponses);
        responses.add(ByteCount::mib(16));
        let mut produce = pin!(budget.charge_frame(ByteCount::kib(4), PRODUCE));
        assert!(poll(produce.as_mut()).is_pending());
        for account in [
            Account::of_frame(ByteCount::kib(256), Some(ApiKey::Metadata)),
            Account::LightWork,
            Account::of_response(ApiKey::Metadata),
        ] {
            let charges = [(); 4].map(|()| budget.try_charge(account, ByteCount::kib(256)));
            assert!(charges.iter().all(Option::is_some), "{account:?}");
        }
    }

    #[test]
    fn data_cannot_use_the_reserved_shares() {
        let budget = Budget::new(ByteCount::mib(32));
        let accounts = [
            Account::ProduceFrames,
            Account::LargeFrames,
            Account::ArrivingLargeFrames,
        ];
        let mut charges = Vec::new();
        for account in accounts {
            charges.extend(std::iter::from_fn(|| {
                budget.try_charge(account, ByteCount::mib(1))
            }));
        }
        assert_eq!(budget.held(), ByteCount::mib(28));
    }

    #[test]
    fn frames_are_scarce_at_a_quarter_of_what_other_accounts_leave() {
        let budget = Budget::new(ByteCount::mib(1));
        let frame = charge(&budget, 128 * KIB);
        assert!(!frame.is_scarce());
        assert!(charge(&budget, 1).is_scarce());
        drop(frame);
        let _slow = [
            (Account::FetchResponses, 384),
            (Account::ArrivingLargeFrames, 256),
            (Account::ArrivingFrames, 96),
        ]
        .map(|(account, kib)| budget.try_charge(account, ByteCount::kib(kib)).unwrap());
        // These and the reserved shares leave 160 KiB.
        let frame = charge(&budget, 40 * KIB);
        assert!(!frame.is_scarce());
        assert!(charge(&budget, 1).is_scarce());
    }

    #[test]
    fn a_response_waits_for_those_being_written_but_not_for_queued_ones() {
        let budget = budget();
        let response = || Box::pin(budget.charge(Account::FetchResponses, ByteCount::kib(6)));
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
