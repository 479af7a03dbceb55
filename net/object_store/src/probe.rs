//! Tries every operation on a store, for `riverrun doctor`.

use bytes::Bytes;

use crate::client::Client;
use crate::error::{Cause, Error};
use crate::request::{Listing, Operation, Range, Request, Response, random_name};
use crate::settings::Settings;

const CONTENT: &[u8] = b"riverrun doctor";

/// A store may fail single requests although it works.
const ATTEMPTS_MAX: usize = 3;

/// Writes, reads, lists and deletes an object, and returns the first operation that goes wrong.
/// This blocks, and needs no shard.
pub fn probe(settings: &Settings) -> Result<(), (Operation, Error)> {
    let client = Client::new(settings);
    let execute = |request: &Request| {
        let is_final = |result: &Result<_, Error>| {
            result.as_ref().err().and_then(Error::cause) != Some(Cause::Unavailable)
        };
        let mut results = (1..ATTEMPTS_MAX).map(|_| client.execute(request));
        results
            .find(is_final)
            .unwrap_or_else(|| client.execute(request))
    };
    let expect = |request: Request, is_right: &dyn Fn(&Result<Response, Error>) -> bool| {
        let error = match execute(&request) {
            result if is_right(&result) => return Ok(()),
            Err(error @ Error::Failed { .. }) => error,
            _ => Error::failed(
                Cause::Endpoint,
                "the response does not match what was written",
            ),
        };
        Err((request.operation(), error))
    };
    let prefix = format!("doctor/{}/", random_name());
    let key = || format!("{prefix}probe");
    let get = |range| Request::Get { key: key(), range };
    let read = |range, wanted: &'static [u8]| {
        expect(get(range), &|result| {
            *result == Ok(Response::Bytes(wanted.into()))
        })
    };
    let parts = vec![Bytes::from_static(CONTENT)];
    expect(Request::Put { key: key(), parts }, &Result::is_ok)?;
    let list = Request::List {
        prefix: prefix.clone(),
        listing: Listing::Keys,
        token: None,
    };
    let found = read(
        Range::At {
            position: 5,
            size: 3,
        },
        b"run",
    )
    .and_then(|()| read(Range::Last(1_000), CONTENT))
    .and_then(|()| {
        expect(
            list,
            &|it| matches!(it, Ok(Response::Page(page)) if page.names == [key()]),
        )
    });
    let deleted = expect(Request::Delete { key: key() }, &Result::is_ok);
    found.and(deleted)?;
    // Without the permission to list the bucket, S3 denies this instead of reporting it as missing.
    expect(get(Range::Last(1)), &|result| {
        *result == Err(Error::Missing)
    })
}
