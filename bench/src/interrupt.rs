//! SIGINT and SIGTERM. The first signal ends a run early, so that it can write its results and
//! delete its topics. A second one ends the process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use crate::error::Error;

static IS_LISTENING: AtomicBool = AtomicBool::new(false);
static IS_SET: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Starts catching the signals. The caller must then check [`is_set`] regularly.
pub(crate) fn listen() -> Result<(), Error> {
    if IS_LISTENING.swap(true, Ordering::Relaxed) {
        return Ok(());
    }
    let register = |signal| {
        flag::register_conditional_shutdown(
            signal,
            Error::Interrupted.exit_code().into(),
            Arc::clone(&IS_SET),
        )?;
        flag::register(signal, Arc::clone(&IS_SET)).map(drop)
    };
    let registered = [SIGINT, SIGTERM].into_iter().try_for_each(register);
    registered.map_err(|source| Error::System {
        action: "cannot handle signals".to_owned(),
        source,
    })
}

pub(crate) fn is_set() -> bool {
    IS_SET.load(Ordering::Relaxed)
}

/// Fails with [`Error::Interrupted`] after a signal.
pub(crate) fn check() -> Result<(), Error> {
    if is_set() {
        Err(Error::Interrupted)
    } else {
        Ok(())
    }
}
