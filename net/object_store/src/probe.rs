//! Tries every operation on a store, for `riverrun doctor`.

use bytes::Bytes;
use types::ByteCount;

use crate::client::Client;
use crate::error::{Cause, Error};
use crate::request::{Listing, Operation, Range, Request, Response, random_name};
use crate::settings::Settings;

/// A small object goes first, so that a mistake in the settings shows at once on a slow network.
const SMALL_SIZE: usize = 16;

/// A store may fail single requests although it works.
const ATTEMPTS_MAX: usize = 3;

const KEEPS_VERSIONS: &str = "the bucket has versioning, and each renewal of the claim will leave \
    a version and a delete marker, which slow listings down; allow s3:DeleteObjectVersion for \
    claims and for doctor/*, or add lifecycle rules that remove both";

/// Writes, reads, lists and deletes a small object and one of `size`. Returns a warning, if there
/// is one, or else the first operation that goes wrong. This blocks, and needs no shard.
pub fn probe(
    settings: &Settings,
    size: ByteCount,
) -> Result<Option<&'static str>, (Operation, Error)> {
    let mut keeps_versions = false;
    for size in [SMALL_SIZE, size.as_usize().max(SMALL_SIZE)] {
        let mut content = vec![0; size];
        aws_lc_rs::rand::fill(&mut content).expect("the kernel has random numbers");
        // The previous client would take the removal of its directory for an unmount.
        let client = Client::new(settings);
        try_object(&client, &content.into())?;
        keeps_versions |= matches!(client, Client::S3(bucket) if bucket.keeps_versions());
    }
    Ok(keeps_versions.then_some(KEEPS_VERSIONS))
}

fn try_object(client: &Client, content: &Bytes) -> Result<(), (Operation, Error)> {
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
    let read = |range, wanted: Bytes| {
        let wanted = Ok(Response::Bytes(wanted));
        expect(get(range), &|result| *result == wanted)
    };
    let parts = vec![content.clone()];
    expect(
        Request::Put {
            key: key(),
            parts,
            crc: None,
        },
        &Result::is_ok,
    )?;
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
        content.slice(5..8),
    )
    .and_then(|()| {
        read(
            Range::Last(ByteCount::of(content).0 + 1_000),
            content.clone(),
        )
    })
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
