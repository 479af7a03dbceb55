//! The `differential` binary. See the crate documentation or `differential --help`.

use std::process::ExitCode;

fn main() -> ExitCode {
    differential::run()
}
