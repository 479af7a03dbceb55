//! The TLS and SASL settings for new connections. A process measures one cluster at a time, so
//! they are global.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use client::properties::Properties;
use client::security::Security;

use crate::args::ClientProperty;
use crate::error::Error;

static CURRENT: Mutex<Option<Security>> = Mutex::new(None);

/// Reads a file of Kafka client properties, if there is one.
pub(crate) fn read(path: Option<&Path>) -> Result<Properties, Error> {
    let properties = path.map(Properties::read).transpose()?.unwrap_or_default();
    remember(&properties);
    Ok(properties)
}

/// Merges the properties of two files and of the command line, in rising precedence.
pub(crate) fn merged(
    files: [Option<&Path>; 2],
    pairs: &[ClientProperty],
) -> Result<Properties, Error> {
    let mut properties = read(files[0])?;
    for (name, value) in read(files[1])?.iter() {
        properties.set(name, value);
    }
    for (number, property) in (1_usize..).zip(pairs) {
        let (name, value) = property.name_and_value().ok_or_else(|| {
            Error::Invalid(format!(
                "client property {number} is not NAME=VALUE: a value with spaces needs quotes"
            ))
        })?;
        properties.set(name, value);
    }
    remember(&properties);
    Ok(properties)
}

/// Makes all later connections use the security settings among `properties`.
pub(crate) fn set(properties: &Properties) -> Result<(), Error> {
    remember(properties);
    let security = Security::from_properties(properties)?;
    *CURRENT.lock().unwrap_or_else(PoisonError::into_inner) = Some(security);
    Ok(())
}

pub(crate) fn current() -> Security {
    CURRENT
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone()
        .unwrap_or_default()
}

/// Keeps the secrets out of errors, because a broker may quote what it has been sent.
fn remember(properties: &Properties) {
    for (name, value) in properties.iter() {
        perf::secrets::remember(name, value);
    }
}
