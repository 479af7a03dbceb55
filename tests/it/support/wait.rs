//! The one way in which these tests wait for a condition.

use std::fmt::Debug;
use std::time::{Duration, Instant};

pub(crate) use runtime::testing::DEADLINE;

/// The pause between two attempts doubles up to the maximum. Without one, polling would starve the
/// nodes.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Repeats `attempt` until it returns `true`, `Some` or `Ok`, and returns the value.
///
/// Panics at the [`DEADLINE`] with the last observation. An `Err` can say the most, and [`equal`]
/// and [`such_that`] make one.
#[track_caller]
pub(crate) fn wait_for<O: Observation>(what: &str, mut attempt: impl FnMut() -> O) -> O::Value {
    let began = Instant::now();
    let mut pause = PAUSE_MIN;
    loop {
        match attempt().into_result() {
            Ok(value) => return value,
            Err(seen) => assert!(
                began.elapsed() < DEADLINE,
                "gave up waiting for {what}; the last observation was {seen:?}"
            ),
        }
        std::thread::sleep(pause);
        pause = PAUSE_MAX.min(2 * pause);
    }
}

/// Accepts an observation that equals `wanted`.
pub(crate) fn equal<T, U>(seen: &T, wanted: &U) -> Result<(), String>
where
    T: PartialEq<U> + Debug + ?Sized,
    U: Debug + ?Sized,
{
    if seen == wanted {
        Ok(())
    } else {
        Err(format!("{seen:?} instead of {wanted:?}"))
    }
}

/// Accepts an observation that satisfies the predicate.
pub(crate) fn such_that<T>(seen: T, predicate: impl FnOnce(&T) -> bool) -> Result<T, T> {
    if predicate(&seen) {
        Ok(seen)
    } else {
        Err(seen)
    }
}

/// Checks a promise that something takes less than `limit`, by repeating it until it does. A busy
/// machine delays some attempts, but a broken promise delays all of them.
#[track_caller]
pub(crate) fn wait_for_quick(what: &str, limit: Duration, mut attempt: impl FnMut() -> Duration) {
    let what = format!("{what} within {limit:?}");
    wait_for(&what, || such_that(attempt(), |took| *took < limit));
}

/// The result of one attempt of [`wait_for`].
pub(crate) trait Observation {
    type Value;
    type Seen: Debug;

    fn into_result(self) -> Result<Self::Value, Self::Seen>;
}

impl Observation for bool {
    type Value = ();
    type Seen = Self;

    fn into_result(self) -> Result<(), Self> {
        if self { Ok(()) } else { Err(self) }
    }
}

impl<T> Observation for Option<T> {
    type Value = T;
    type Seen = Option<()>;

    fn into_result(self) -> Result<T, Option<()>> {
        self.ok_or(None)
    }
}

impl<T, E: Debug> Observation for Result<T, E> {
    type Value = T;
    type Seen = E;

    fn into_result(self) -> Self {
        self
    }
}
