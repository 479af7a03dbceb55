//! Mutants are deliberate bugs that the tests must catch. A test that still passes with a mutant
//! enabled is too weak to be trusted.

/// Whether this build has mutants. Only tests and the simulator enable them, for all crates at once.
pub const HAS_MUTANTS: bool = cfg!(feature = "mutants");

/// Defines a crate's mutant enum, a function `choose` that enables one mutant on the current
/// thread, and a function `is_on`.
///
/// Without this crate's `mutants` feature, `choose` has no effect and `is_on` is the constant
/// `false`.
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
        }

        ::std::thread_local! {
            static CHOSEN: ::std::cell::Cell<Option<$name>> = const { ::std::cell::Cell::new(None) };
        }

        /// Enables `mutant` on this thread, or disables all mutants if it is `None`.
        pub fn choose(mutant: Option<$name>) {
            CHOSEN.set(mutant);
        }

        /// Returns whether `mutant` is enabled on this thread.
        #[inline]
        pub fn is_on(mutant: $name) -> bool {
            $crate::mutants::HAS_MUTANTS && CHOSEN.get() == Some(mutant)
        }
    };
}
