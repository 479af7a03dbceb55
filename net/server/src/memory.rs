//! The memory that one shard may hold for its connections. A request waits when its part of it is spent.
//!
//! Each use has an account with its own queue, so that one use cannot starve another:
//!
//! | account | holds | at most |
//! |---|---|---|
//! | small frames | requests up to [`SMALL_FRAME_MAX`] | 1/2 |
//! | large frames | longer requests | 1/4 |
//! | fetch and lookup frames | small Fetch and ListOffsets requests of many partitions | 1/16 each |
//! | light and heavy work | the decoded form of requests | 1/32 and 1/8 |
//! | produce work | the same for Produce requests | 1/16 |
//! | responses | responses that are being built or written | 1/2 |
//! | queued responses | responses that wait behind others of their connection | |
//!
//! The limits add up to more than the budget, so an account grows only while the total has room too. Once responses
//! hold more than a quarter and the total is spent, no frame is begun.
//!
//! A request takes memory in the order frame, work, response, and waits only for a later kind while it holds an
//! earlier one. A response needs no more memory: it is written out or its connection is cut. So requests cannot
//! block each other in a circle. Queued responses may wait for a request that needs memory, which is why they hold
//! up only new frames.
//!
//! Invariants:
//! 1. An account of frames or work exceeds its limit only while it holds a single charge.
//! 2. Within an account, charges are granted in the order in which they were requested.
//! 3. Every charge is returned exactly once, by dropping it; a future dropped while it waits
//!    leaves the line.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use types::ByteCount;
use types::limits::BATCH_SIZE_MAX_DEFAULT;
use wire::api::ApiKey;

use crate::window::remember;

/// The longest frame that counts as small: a produce request with one full batch does.
pub(crate) const SMALL_FRAME_MAX: ByteCount = ByteCount::mib(2);

/// A Fetch or ListOffsets request up to this size does not queue with those of many partitions.
const FEW_PARTITIONS_FRAME_MAX: ByteCount = ByteCount::kib(2);

const _: () = assert!(BATCH_SIZE_MAX_DEFAULT.0 < SMALL_FRAME_MAX.0);

/// The budget of one shard.
pub(crate) struct Budget {
    ledgers: [Ledger; Account::ALL.len()],
    total_max: u64,
    /// How many charges wait, over all accounts.
    waiting: Cell<usize>,
    /// Whether one of them is for a frame or for work.
    is_contended: Rc<Cell<bool>>,
}

/// What requests wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pressure {
    /// Nothing.
    None,
    /// Other frames to be received and answered.
    Frames,
    /// Answers to be taken by their clients.
    Answers,
}

/// The state of one account; whoever was let in has left the line.
struct Ledger {
    held: Cell<u64>,
    held_max: u64,
    line: RefCell<VecDeque<Rc<Waiting>>>,
}

struct Waiting {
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
    /// In the order of their declaration.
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

    /// Chooses the account of a frame, whose API key is known if its first bytes have arrived.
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

    fn is_of_frames(self) -> bool {
        matches!(
            self,
            Self::SmallFrames | Self::LargeFrames | Self::FetchFrames | Self::LookupFrames
        )
    }

    fn is_of_responses(self) -> bool {
        matches!(self, Self::Responses | Self::QueuedResponses)
    }
}

impl Budget {
    /// Makes a budget of `total` bytes, none of them held.
    pub(crate) fn new(total: ByteCount) -> Rc<Self> {
        Rc::new(Self {
            ledgers: Account::ALL.map(|account| Ledger {
                held: Cell::new(0),
                held_max: account.held_max(total.0),
                line: RefCell::default(),
            }),
            total_max: total.0,
            waiting: Cell::new(0),
            is_contended: Rc::default(),
        })
    }

    /// Charges a frame of `length`, waiting in line until it fits.
    pub(crate) async fn charge_frame(
        self: &Rc<Self>,
        length: ByteCount,
        key: Option<ApiKey>,
    ) -> Charge {
        self.charge(Account::of_frame(length, key), length).await
    }

    /// Waits in the line of an account until `size` fits.
    ///
    /// *Cost*: no allocation unless it waits.
    pub(crate) async fn charge(self: &Rc<Self>, account: Account, size: ByteCount) -> Charge {
        let ledger = self.ledger(account);
        if ledger.line.borrow().is_empty() && self.lets_in(account, size.0) {
            ledger.held.update(|held| held + size.0);
        } else {
            Place::join(self, account, size.0).granted().await;
        }
        Charge {
            budget: Rc::clone(self),
            account,
            bytes: size.0,
        }
    }

    /// Opens a charge of an account of responses, with nothing charged yet.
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

    /// Returns how much a response may take beyond what it cannot do without.
    ///
    /// Clients may take responses slowly. So that a few of them leave enough for the others, each gets a third of
    /// what is left, and the last quarter of the account is kept for what responses cannot do without.
    pub(crate) fn response_share(&self) -> ByteCount {
        let shared = self.ledger(Account::Responses).held_max / 4 * 3;
        let left = shared.saturating_sub(self.responses_held());
        ByteCount(left.min(self.total_max.saturating_sub(self.counted())) / 3)
    }

    /// Returns whether responses hold more than their guaranteed quarter.
    pub(crate) fn has_many_responses(&self) -> bool {
        self.responses_held() > self.total_max / 4
    }

    /// Returns the flag that is set while a request waits for memory that other requests hold.
    pub(crate) fn contention(&self) -> &Rc<Cell<bool>> {
        &self.is_contended
    }

    /// Returns what requests wait for now.
    pub(crate) fn pressure(&self) -> Pressure {
        let mut pressure = Pressure::None;
        for account in Account::ALL {
            let ledger = self.ledger(account);
            let Some(bytes) = ledger.line.borrow().front().map(|head| head.bytes) else {
                continue;
            };
            if account.is_of_responses() || (ledger.fits(bytes) && self.has_many_responses()) {
                return Pressure::Answers;
            }
            if account.is_of_frames() {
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

    /// Returns what counts against the total. A request that is larger than its account does not hold up the others.
    fn counted(&self) -> u64 {
        let counted = |(account, ledger): (&Account, &Ledger)| {
            let held = ledger.held.get();
            if account.is_of_responses() {
                held
            } else {
                held.min(ledger.held_max)
            }
        };
        Account::ALL.iter().zip(&self.ledgers).map(counted).sum()
    }

    fn lets_in(&self, account: Account, bytes: u64) -> bool {
        let ledger = self.ledger(account);
        let held = ledger.held.get();
        let fits_total = self.counted() + bytes.min(ledger.held_max) <= self.total_max;
        if account.is_of_responses() {
            // Slow clients may never leave the account empty, so a large batch does not wait for that.
            return held <= ledger.held_max / 2 || (fits_total && ledger.fits(bytes));
        }
        let may_exceed = held == 0 && !(account.is_of_frames() && self.has_many_responses());
        ledger.fits(bytes) && (fits_total || may_exceed)
    }

    fn release(&self, account: Account, bytes: u64) {
        let held = &self.ledger(account).held;
        held.update(|held| held - bytes); // underflow panics: invariant 3
        if self.waiting.get() > 0 {
            self.let_in();
        }
    }

    /// Lets in the heads of all lines as far as they fit (invariant 2).
    fn let_in(&self) {
        for account in Account::ALL {
            let ledger = self.ledger(account);
            loop {
                let head = ledger.line.borrow().front().map(Rc::clone);
                let Some(head) = head.filter(|head| self.lets_in(account, head.bytes)) else {
                    break;
                };
                ledger.line.borrow_mut().pop_front();
                ledger.held.update(|held| held + head.bytes);
                head.granted.set(true);
                let waker = head.waker.borrow_mut().take();
                waker.inspect(Waker::wake_by_ref);
            }
        }
        self.count_waiting();
    }

    fn count_waiting(&self) {
        let length = |ledger: &Ledger| ledger.line.borrow().len();
        let waiting = self.ledgers.iter().map(length).sum();
        self.waiting.set(waiting);
        self.is_contended
            .set(waiting > length(self.ledger(Account::Responses)));
    }
}

impl Ledger {
    /// Returns whether a charge is within the limit of the account (invariant 1).
    fn fits(&self, bytes: u64) -> bool {
        self.held.get() == 0 || self.held.get() + bytes <= self.held_max
    }
}

/// A place in a line. Dropping it ungranted leaves the line; dropping it granted and not taken
/// returns what was granted.
struct Place<'a> {
    budget: &'a Budget,
    ledger: &'a Ledger,
    waiting: Rc<Waiting>,
    taken: bool,
}

impl<'a> Place<'a> {
    fn join(budget: &'a Budget, account: Account, bytes: u64) -> Self {
        let waiting = Rc::new(Waiting {
            bytes,
            granted: Cell::new(false),
            waker: RefCell::new(None),
        });
        let ledger = budget.ledger(account);
        ledger.line.borrow_mut().push_back(Rc::clone(&waiting));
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
            remember(&mut self.waiting.waker.borrow_mut(), context);
            Poll::Pending
        })
        .await;
        self.taken = true;
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if self.taken {
            return;
        }
        if self.waiting.granted.get() {
            self.ledger.held.update(|held| held - self.waiting.bytes);
        } else {
            let mut line = self.ledger.line.borrow_mut();
            line.retain(|waiting| !Rc::ptr_eq(waiting, &self.waiting));
        }
        // Whoever stands behind may fit now.
        self.budget.let_in();
    }
}

/// Bytes held of the budget; dropping it returns them.
pub(crate) struct Charge {
    budget: Rc<Budget>,
    account: Account,
    bytes: u64,
}

impl Charge {
    pub(crate) fn size(&self) -> ByteCount {
        ByteCount(self.bytes)
    }

    /// Charges more for responses at once, even beyond the limit: they exist already.
    pub(crate) fn add(&mut self, more: ByteCount) {
        debug_assert!(self.account.is_of_responses()); // invariant 1
        self.bytes += more.0;
        self.budget
            .ledger(self.account)
            .held
            .update(|held| held + more.0);
    }

    /// Returns everything.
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

    /// 8 KiB of small frames, 4 KiB of large ones, 4 KiB of answers.
    fn budget() -> Rc<Budget> {
        Budget::new(ByteCount::kib(16))
    }

    fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    fn charge(budget: &Rc<Budget>, length: u64) -> Charge {
        match poll(pin!(budget.charge_frame(ByteCount(length), None))) {
            Poll::Ready(charge) => charge,
            Poll::Pending => panic!("{length} B fit"),
        }
    }

    #[test]
    fn a_frame_waits_until_another_is_answered() {
        let budget = budget();
        let first = charge(&budget, 6 * KIB);
        let mut second = pin!(budget.charge_frame(ByteCount::kib(4), None));
        assert!(poll(second.as_mut()).is_pending());
        assert_eq!(budget.pressure(), Pressure::Frames);
        drop(first);
        let Poll::Ready(second) = poll(second.as_mut()) else {
            panic!("the first was returned")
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
    fn a_frame_longer_than_its_share_is_let_in_alone() {
        let budget = budget();
        let huge = charge(&budget, 100 * 1024 * KIB);
        let mut next = pin!(budget.charge_frame(ByteCount::mib(3), None));
        assert!(poll(next.as_mut()).is_pending());
        drop(charge(&budget, KIB)); // small frames go on meanwhile
        drop(huge);
        assert!(poll(next.as_mut()).is_ready());
    }

    #[test]
    fn spent_answers_stop_frames_of_both_kinds() {
        let budget = budget();
        let mut answers = budget.open(Account::Responses);
        answers.add(ByteCount::kib(10));
        // More than their share, and frames have left it to them.
        drop(charge(&budget, KIB));
        answers.add(ByteCount::kib(6));
        let mut small = pin!(budget.charge_frame(ByteCount(1), None));
        let mut large = pin!(budget.charge_frame(ByteCount::mib(3), None));
        assert!(poll(small.as_mut()).is_pending());
        assert!(poll(large.as_mut()).is_pending());
        assert_eq!(budget.pressure(), Pressure::Answers);
        answers.clear();
        assert_eq!(budget.responses_held(), 0);
        assert!(poll(small.as_mut()).is_ready());
        assert!(poll(large.as_mut()).is_ready());
    }

    #[test]
    fn whatever_answers_hold_the_next_may_take_a_share_of_the_rest() {
        let budget = budget();
        let mut answers = budget.open(Account::Responses);
        let mut shares = Vec::new();
        for _ in 0..15 {
            shares.push(budget.response_share().0);
            answers.add(budget.response_share());
        }
        assert_eq!(shares[0], 2 * KIB);
        assert!(shares.is_sorted_by(|larger, smaller| larger > smaller));
        assert!(shares[14] > 0 && budget.held() < ByteCount::kib(16));
        drop(charge(&budget, 100));
    }

    #[test]
    fn whoever_gives_up_leaves_the_line_and_returns_what_was_granted() {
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
    fn giving_up_lets_in_whoever_stands_behind() {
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
    fn large_fetch_requests_do_not_hold_up_other_requests() {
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
        assert_eq!(budget.pressure(), Pressure::Answers);
        drop(first);
        assert!(poll(second.as_mut()).is_ready());
    }
}
