//! The entry point of the `riverrun` binary.

mod allocator;

use std::process::ExitCode;

use clap::Parser as _;
use cli::{Args, run};

fn main() -> ExitCode {
    runtime::start_clocks();
    allocator::configure();
    run(Args::parse())
}
