//! A progress bar for long operations, shown if standard error is a terminal.

use std::fmt;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use indicatif::{HumanFloatCount, ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle};
use types::Monotonic;

use crate::failure::print_stderr;

/// The bar appears only after this delay, so that short operations do not show one.
const SHOW_DELAY: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Bytes,
    Partitions,
    Records,
}

/// The progress of an operation. Dropping it clears the bar.
#[derive(Debug)]
pub(crate) struct Progress {
    started: Monotonic,
    done: u64,
    /// Created at the start and hidden at first, so that its rates cover the whole operation.
    bar: ProgressBar,
    is_shown: bool,
    is_enabled: bool,
}

impl Progress {
    /// Starts counting towards `total`, if known. Shows nothing unless standard error is a
    /// terminal.
    pub(crate) fn start(unit: Unit, total: Option<u64>, now: Monotonic) -> Self {
        let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::hidden());
        bar.set_style(style(unit, total));
        Self {
            started: now,
            done: 0,
            bar,
            is_shown: false,
            is_enabled: io::stderr().is_terminal(),
        }
    }

    /// Creates a progress counter that never shows a bar.
    pub(crate) fn silent(now: Monotonic) -> Self {
        let mut progress = Self::start(Unit::Records, None, now);
        progress.is_enabled = false;
        progress
    }

    pub(crate) fn advance(&mut self, now: Monotonic, count: u64) {
        self.done += count;
        if !self.is_enabled {
            return;
        }
        self.bar.set_position(self.done);
        if !self.is_shown && now.since(self.started) >= SHOW_DELAY {
            self.bar.set_draw_target(ProgressDrawTarget::stderr());
            self.is_shown = true;
        }
    }

    /// Prints a message to standard error, above the bar if it is shown.
    pub(crate) fn note(&self, text: &str) {
        self.bar.suspend(|| print_stderr(text));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

fn style(unit: Unit, total: Option<u64>) -> ProgressStyle {
    let template = match (unit, total) {
        (Unit::Bytes, Some(_)) => "{wide_bar} {bytes}/{total_bytes}  {bytes_per_sec}  {eta}",
        (Unit::Bytes, None) => "{spinner} {bytes}  {bytes_per_sec}",
        (Unit::Partitions, _) => "{wide_bar} {human_pos}/{human_len} partitions  {eta}",
        (Unit::Records, Some(_)) => "{wide_bar} {human_pos}/{human_len}  {rate}  {eta}",
        (Unit::Records, None) => "{spinner} {human_pos}  {rate}",
    };
    let style = ProgressStyle::with_template(template);
    let style = style.expect("the templates above are well formed");
    style.with_key(
        "rate",
        |state: &ProgressState, text: &mut dyn fmt::Write| {
            // Writing to the bar's buffer cannot fail in a way that matters.
            let _ignored = write!(text, "{:.0}/s", HumanFloatCount(state.per_sec()));
        },
    )
}

#[cfg(test)]
mod tests {

    use super::*;

    fn enabled(unit: Unit, total: Option<u64>) -> Progress {
        let mut progress = Progress::start(unit, total, Monotonic::ZERO);
        progress.is_enabled = true;
        progress
    }

    #[test]
    fn a_bar_appears_after_the_delay_for_every_unit() {
        for unit in [Unit::Bytes, Unit::Partitions, Unit::Records] {
            for total in [None, Some(10)] {
                let mut progress = enabled(unit, total);
                progress.advance(Monotonic::ZERO.after(SHOW_DELAY / 2), 4);
                assert!(!progress.is_shown);
                progress.advance(Monotonic::ZERO.after(SHOW_DELAY), 2);
                assert!(progress.is_shown);
                assert_eq!(progress.bar.position(), 6);
            }
        }
    }

    #[test]
    fn silent_progress_shows_no_bar() {
        let mut silent = Progress::silent(Monotonic::ZERO);
        silent.advance(Monotonic::ZERO.after(SHOW_DELAY * 2), 1);
        assert!(!silent.is_shown);
    }
}
