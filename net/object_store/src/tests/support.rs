//! Builds settings and requests.

use bytes::Bytes;

use crate::{InvalidSettings, Listing, Range, Request, Settings};

/// Parses settings such as `url=s3://bucket`, whose keys lack their common prefix.
pub(super) fn settings(lines: &[&str]) -> Result<Settings, InvalidSettings> {
    let get = |key: &str| {
        let key = key.strip_prefix("remote.storage.")?;
        lines
            .iter()
            .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
    };
    Settings::from_keys(get, "/data/remote".into())
}

pub(super) fn put(key: &str, parts: &[&'static str]) -> Request {
    let parts = parts.iter().map(|&part| Bytes::from(part)).collect();
    Request::Put {
        key: key.to_owned(),
        parts,
        crc: None,
    }
}

pub(super) fn get(key: &str, range: Range) -> Request {
    Request::Get {
        key: key.to_owned(),
        range,
    }
}

pub(super) fn list(prefix: &str, listing: Listing, token: Option<&str>) -> Request {
    let (prefix, token) = (prefix.to_owned(), token.map(str::to_owned));
    Request::List {
        prefix,
        listing,
        token,
    }
}

pub(super) fn delete(key: &str) -> Request {
    Request::Delete {
        key: key.to_owned(),
    }
}
