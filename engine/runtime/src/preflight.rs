//! Checks of the system requirements for starting a shard.

use std::path::Path;

use crate::contract::Check;
#[cfg(not(feature = "uring"))]
use crate::contract::Outcome;

/// Raises the process's resource limits, then checks the kernel version, io_uring, locked memory
/// and CPUs. Never panics, and can be called outside a shard.
pub fn preflight() -> Vec<Check> {
    #[cfg(feature = "uring")]
    return crate::uring::preflight();
    #[cfg(not(feature = "uring"))]
    vec![Check {
        name: "io_uring",
        outcome: without_uring("start a shard"),
    }]
}

/// Checks that direct I/O and fdatasync work in an existing data directory. Never panics, and can
/// be called outside a shard.
pub fn check_data_dir(path: &Path) -> Check {
    #[cfg(feature = "uring")]
    let outcome = crate::uring::direct_io(path);
    #[cfg(not(feature = "uring"))]
    let outcome = without_uring(&format!("serve {}", path.display()));
    Check {
        name: "direct I/O",
        outcome,
    }
}

#[cfg(not(feature = "uring"))]
fn without_uring(undone: &str) -> Outcome {
    Outcome::Failed {
        what: format!("this build cannot {undone}"),
        fix: String::from("build with the feature `uring`"),
    }
}
