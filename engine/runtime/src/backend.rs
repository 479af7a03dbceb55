//! The current thread's backend, and the macros that dispatch to it.
//!
//! The launcher sets the backend once per shard thread. The simulator sets it around every poll.

use std::cell::Cell;

/// Identifies a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The real kernel, through io_uring or threads.
    Uring,
    /// The deterministic simulator.
    #[cfg(feature = "sim")]
    Sim,
}

thread_local! {
    static CURRENT: Cell<Option<Kind>> = const { Cell::new(None) };
}

/// Returns the current thread's backend.
///
/// Panics if called outside a shard or a simulated node.
pub(crate) fn current() -> Kind {
    CURRENT
        .get()
        .expect("the runtime must be used on a shard or a simulated node")
}

/// Sets the current thread's backend and returns the previous one.
pub(crate) fn replace(kind: Option<Kind>) -> Option<Kind> {
    CURRENT.replace(kind)
}

/// Evaluates an expression in the current backend's module, as in `dispatch!(now())`.
///
/// The form `dispatch!(FileBackend => File::open(path, mode).await?)` also wraps the result in the
/// matching variant of the named enum.
macro_rules! dispatch {
    ($wrap:ident => $($call:tt)*) => {
        match $crate::backend::current() {
            $crate::backend::Kind::Uring => $wrap::Uring($crate::uring::$($call)*),
            #[cfg(feature = "sim")]
            $crate::backend::Kind::Sim => $wrap::Sim($crate::sim::$($call)*),
        }
    };
    ($($call:tt)*) => {
        match $crate::backend::current() {
            $crate::backend::Kind::Uring => $crate::uring::$($call)*,
            #[cfg(feature = "sim")]
            $crate::backend::Kind::Sim => $crate::sim::$($call)*,
        }
    };
}

/// Declares the private enum behind a public type. It has one variant per backend, which holds that
/// backend's type of the given name.
macro_rules! backend_enum {
    ($(#[$meta:meta])* $visibility:vis $name:ident$(<$($generic:ident),+>)? of $type:ident) => {
        $(#[$meta])*
        $visibility enum $name$(<$($generic),+>)? {
            Uring($crate::uring::$type$(<$($generic),+>)?),
            #[cfg(feature = "sim")]
            Sim($crate::sim::$type$(<$($generic),+>)?),
        }
    };
}

/// Evaluates the same expression for whichever backend's variant a value holds. With `as Enum`, the
/// result is wrapped in the matching variant of that enum.
macro_rules! on_backend {
    ($value:expr, $enum:ident, $inner:ident => $call:expr) => {
        match $value {
            $enum::Uring($inner) => $call,
            #[cfg(feature = "sim")]
            $enum::Sim($inner) => $call,
        }
    };
    ($value:expr, $enum:ident as $wrap:ident, $inner:ident => $call:expr) => {
        match $value {
            $enum::Uring($inner) => $wrap::Uring($call),
            #[cfg(feature = "sim")]
            $enum::Sim($inner) => $wrap::Sim($call),
        }
    };
}
