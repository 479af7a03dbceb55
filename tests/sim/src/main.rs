//! Entry point of `cargo sim`. See `docs/simulator.md` or `cargo sim --help`.

use std::process::ExitCode;

fn main() -> ExitCode {
    sim::run()
}
