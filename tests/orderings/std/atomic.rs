//! Loom's atomics, with working `SeqCst` accesses and a way to weaken one operation.
//!
//! Loom lets a `SeqCst` load skip an old value only if a `SeqCst` store has written it, and leaves
//! concurrent stores unordered. So initial values are stored again, and such stores become swaps.

use std::panic::Location;
use std::sync::OnceLock;
pub use std::sync::atomic::Ordering;
use std::sync::atomic::Ordering::SeqCst;

/// The operation that runs with another ordering than its source states.
pub static WEAKENED: OnceLock<Weakened> = OnceLock::new();

pub struct Weakened {
    /// The end of the source file's path.
    pub file: &'static str,
    pub line: u32,
    pub operation: &'static str,
    pub ordering: Ordering,
}

#[track_caller]
fn effective(operation: &str, stated: Ordering) -> Ordering {
    let caller = Location::caller();
    let weakened = WEAKENED.get().filter(|it| {
        it.line == caller.line() && it.operation == operation && caller.file().ends_with(it.file)
    });
    weakened.map_or(stated, |it| it.ordering)
}

#[track_caller]
pub fn fence(ordering: Ordering) {
    loom::sync::atomic::fence(effective("fence", ordering));
}

macro_rules! atomic {
    ($name:ident, $value:ty, $($update:ident),*) => {
        #[derive(Debug)]
        pub struct $name(loom::sync::atomic::$name);

        impl Default for $name {
            fn default() -> Self {
                Self::new(Default::default())
            }
        }

        impl $name {
            pub fn new(value: $value) -> Self {
                let atomic = loom::sync::atomic::$name::new(value);
                atomic.store(value, SeqCst);
                Self(atomic)
            }

            #[track_caller]
            pub fn load(&self, ordering: Ordering) -> $value {
                self.0.load(effective("load", ordering))
            }

            #[track_caller]
            pub fn store(&self, value: $value, ordering: Ordering) {
                if ordering == SeqCst {
                    self.0.swap(value, effective("store", ordering));
                } else {
                    self.0.store(value, effective("store", ordering));
                }
            }

            #[track_caller]
            pub fn compare_exchange(
                &self,
                old: $value,
                new: $value,
                success: Ordering,
                failure: Ordering,
            ) -> Result<$value, $value> {
                self.0.compare_exchange(old, new, effective("compare_exchange", success), failure)
            }

            #[track_caller]
            pub fn try_update(
                &self,
                success: Ordering,
                failure: Ordering,
                update: impl FnMut($value) -> Option<$value>,
            ) -> Result<$value, $value> {
                self.0.fetch_update(effective("try_update", success), failure, update)
            }

            $(
                #[track_caller]
                pub fn $update(&self, value: $value, ordering: Ordering) -> $value {
                    self.0.$update(value, effective(stringify!($update), ordering))
                }
            )*
        }
    };
}

atomic!(AtomicBool, bool, swap);
atomic!(AtomicU8, u8, swap);
atomic!(AtomicU64, u64, swap, fetch_add, fetch_or);
