//! The standard library, with atomics, channels and eventfds that loom controls.
//!
//! The product's source files therefore compile here unchanged.

mod atomic;
mod fd;
mod mpsc;

pub use std::*;

pub mod sync {
    pub use std::sync::*;

    pub mod atomic {
        pub use crate::atomic::*;
    }

    pub mod mpsc {
        pub use crate::mpsc::*;
    }
}

pub mod os {
    pub mod fd {
        pub use crate::fd::*;
    }
}
