//! Logs on standard error: for people by default, JSON on request.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal as _};

use tracing_subscriber::EnvFilter;

use super::console::Console;
use crate::config::{LogFormat, NodeConfig};

/// A log that is written; what is left of it is when this goes.
pub(super) struct Logging(pub(super) Console);

impl Logging {
    /// Starts logging, once a process; panics are told there too.
    ///
    /// *Errors*: no thread can be started.
    pub(super) fn start(config: &NodeConfig) -> io::Result<Self> {
        let console = Console::open()?;
        let filter =
            EnvFilter::try_new(config.log_level).unwrap_or_else(|_| EnvFilter::new("info"));
        let writer = console.clone();
        let builder = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_ansi(is_coloured())
            .log_internal_errors(false)
            .with_writer(move || writer.clone());
        match config.log_format {
            LogFormat::Human => builder.with_target(false).init(),
            LogFormat::Json => builder.json().init(),
        }
        tell_panics(console.clone());
        Ok(Self(console))
    }
}

impl Drop for Logging {
    fn drop(&mut self) {
        self.0.flush();
    }
}

/// The standard library would write to standard error itself, and wait for whoever reads it.
fn tell_panics(console: Console) {
    std::panic::set_hook(Box::new(move |panic| {
        let trace = Backtrace::capture();
        if trace.status() == BacktraceStatus::Captured {
            tracing::error!("{panic}\n{trace}");
        } else {
            tracing::error!("{panic}");
        }
        console.flush();
    }));
}

/// Colours are for terminals, and for people who did not refuse them (no-color.org).
fn is_coloured() -> bool {
    let is_refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    io::stderr().is_terminal() && !is_refused
}
