//! Mutants are deliberate bugs that the tests must catch. A test that still passes with a mutant
//! enabled is too weak to be trusted.

/// Defines a crate's mutant enum, a function `choose` that enables one mutant on the current
/// thread, and a function `is_on`.
///
/// Without the crate's `mutants` feature, `choose` does not exist and `is_on` is the constant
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

        #[cfg(feature = "mutants")]
        ::std::thread_local! {
            static CHOSEN: ::std::cell::Cell<Option<$name>> = const { ::std::cell::Cell::new(None) };
        }

        /// Enables `mutant` on this thread, or disables all mutants if it is `None`.
        #[cfg(feature = "mutants")]
        pub fn choose(mutant: Option<$name>) {
            CHOSEN.set(mutant);
        }

        /// Returns whether `mutant` is enabled on this thread.
        #[cfg(feature = "mutants")]
        pub(crate) fn is_on(mutant: $name) -> bool {
            CHOSEN.get() == Some(mutant)
        }

        /// Always returns `false`, because mutants are compiled out.
        #[cfg(not(feature = "mutants"))]
        pub(crate) const fn is_on(_: $name) -> bool {
            false
        }
    };
}
