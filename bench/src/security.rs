//! The TLS and SASL settings for new connections. A process measures one cluster at a time, so
//! they are global.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use client::properties::Properties;
use client::security::Security;

use crate::error::Error;

static CURRENT: Mutex<Option<Security>> = Mutex::new(None);

/// Reads a file of Kafka client properties, if there is one.
pub(crate) fn read(path: Option<&Path>) -> Result<Properties, Error> {
    Ok(path.map(Properties::read).transpose()?.unwrap_or_default())
}

/// Merges the properties of two files and of the command line, in rising precedence.
pub(crate) fn merged(files: [Option<&Path>; 2], pairs: &[String]) -> Result<Properties, Error> {
    let mut properties = read(files[0])?;
    for (name, value) in read(files[1])?.iter() {
        properties.set(name, value);
    }
    for property in pairs {
        let pair = property.split_once('=');
        let (name, value) =
            pair.ok_or_else(|| Error::Invalid(format!("invalid client property: {property}")))?;
        properties.set(name.trim(), value.trim());
    }
    Ok(properties)
}

/// Makes all later connections use the security settings among `properties`.
pub(crate) fn set(properties: &Properties) -> Result<(), Error> {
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
