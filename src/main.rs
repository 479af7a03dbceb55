//! The entry point of the `riverrun` binary.

use std::process::ExitCode;

use clap::Parser as _;
use cli::{Args, run};

/// A request makes about 16 small allocations. See docs/decisions/0017-allocator.md.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    run(Args::parse())
}
