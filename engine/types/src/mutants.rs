//! Mutants are deliberate bugs that the tests must catch. A test that still passes with a mutant
//! enabled is too weak to be trusted.

/// Whether this build has mutants. Only tests and the simulator enable them, for all crates at once.
pub const HAS_MUTANTS: bool = cfg!(feature = "mutants");

/// Defines a crate's mutant enum, the functions `choose` and `switch` that enable mutants on the
/// current thread, and a function `is_on`.
///
/// Without this crate's `mutants` feature, `is_on` is the constant `false`.
#[macro_export]
macro_rules! mutants {
    (
        $(#[$doc:meta])*
        pub enum $name:ident {
            $($(#[$rule:meta])* $mutant:ident,)+
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$rule])* $mutant,)+
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$mutant),+];

            const fn bit(self) -> u128 {
                const { assert!(Self::ALL.len() <= 128) };
                1 << self as u32
            }
        }

        ::std::thread_local! {
            static CHOSEN: ::std::cell::Cell<u128> = const { ::std::cell::Cell::new(0) };
        }

        /// Enables only `mutant` on this thread, or disables all mutants if it is `None`.
        pub fn choose(mutant: Option<$name>) {
            CHOSEN.set(mutant.map_or(0, $name::bit));
        }

        /// Enables or disables `mutant` on this thread, and leaves the others as they are.
        pub fn switch(mutant: $name, is_enabled: bool) {
            let others = CHOSEN.get() & !mutant.bit();
            CHOSEN.set(if is_enabled { others | mutant.bit() } else { others });
        }

        /// Returns whether `mutant` is enabled on this thread.
        #[inline]
        pub fn is_on(mutant: $name) -> bool {
            $crate::mutants::HAS_MUTANTS && CHOSEN.get() & mutant.bit() != 0
        }
    };
}
