//! What the S3 client takes for a success, and where it ends a listing.

use super::server::{error, page, response, result_of, stored, with_client, with_header};
use super::support::{delete, get, list, put};
use crate::{Cause, Error, Listing, Range, Response};

const MAINTENANCE: &str = "<html><body>Down for maintenance</body></html>";

fn sized(size: u64) -> String {
    page(&[("a", size), ("ab", 3)], None)
}

fn absent() -> String {
    page(&[("ab", 3)], None)
}

fn cause(result: Result<Response, Error>) -> Result<Response, Cause> {
    result.map_err(|it| it.cause().unwrap())
}

#[test]
fn an_upload_needs_an_etag_or_an_entry_in_a_listing() {
    let bare = response(200, "");
    let maintenance = response(200, MAINTENANCE);
    let tagged = |body| with_header(200, "etag: \"1\"", body);
    let blank_file = with_header(
        200,
        "etag: \"1\"\r\nlast-modified: Fri, 01 Jan 2021 00:00:00 GMT",
        "",
    );
    let failure = "<Error><Code>InternalError</Code></Error>";
    for (responses, wanted) in [
        (vec![stored()], Ok(())),
        (vec![blank_file, absent()], Err(Cause::Endpoint)),
        (vec![bare.clone(), sized(3)], Ok(())),
        (vec![tagged("<Result/>"), sized(3)], Ok(())),
        (vec![bare.clone(), sized(2)], Err(Cause::Endpoint)),
        (vec![bare.clone(), absent()], Err(Cause::Endpoint)),
        (vec![bare.clone(), bare], Err(Cause::Endpoint)),
        (vec![maintenance.clone(), maintenance], Err(Cause::Endpoint)),
        (vec![tagged(MAINTENANCE), absent()], Err(Cause::Endpoint)),
        (vec![response(200, failure)], Err(Cause::Unavailable)),
        (vec![tagged(failure)], Err(Cause::Unavailable)),
        (vec![response(202, "")], Err(Cause::Endpoint)),
        (vec![error(404, "NoSuchKey")], Err(Cause::Rejected)),
    ] {
        let found = cause(result_of(&put("a", &["abc"]), &responses));
        assert_eq!(found, wanted.map(|()| Response::Done), "{responses:?}");
    }
}

#[test]
fn a_deletion_needs_status_204_or_a_listing_without_the_object() {
    let maintenance = response(200, MAINTENANCE);
    for (responses, wanted) in [
        (vec![response(204, "")], Ok(())),
        (vec![response(200, ""), absent()], Ok(())),
        (vec![maintenance.clone(), sized(3)], Err(Cause::Endpoint)),
        (
            vec![maintenance, page(&[], Some("t"))],
            Err(Cause::Endpoint),
        ),
        (vec![error(200, "AccessDenied")], Err(Cause::Permission)),
    ] {
        let found = cause(result_of(&delete("a"), &responses));
        assert_eq!(found, wanted.map(|()| Response::Done), "{responses:?}");
    }
}

#[test]
fn a_download_has_all_that_the_object_has_in_its_range() {
    let part = |range: &str, body| with_header(206, &format!("content-range: bytes {range}"), body);
    let position = 2;
    let size = 4;
    let middle = Range::At { position, size };
    let tail = Range::Last(100);
    for (range, responses, wanted) in [
        (middle, vec![part("2-5/9", "cdef")], Some("cdef")),
        (middle, vec![part("2-3/4", "cd")], Some("cd")),
        (middle, vec![part("2-5/*", "cdef")], Some("cdef")),
        (middle, vec![part("2-5/9", "cd")], None),
        (middle, vec![part("2-3/9", "cd")], None),
        (middle, vec![part("0-3/9", "abcd")], None),
        (middle, vec![response(206, "cdefg")], None),
        (middle, vec![response(206, "cd"), sized(4)], Some("cd")),
        (middle, vec![response(206, "cd"), sized(9)], None),
        (middle, vec![response(416, ""), sized(2)], Some("")),
        (middle, vec![response(416, ""), sized(9)], None),
        (tail, vec![part("0-2/3", "abc")], Some("abc")),
        (tail, vec![part("1-2/3", "bc")], None),
        (tail, vec![response(200, "abc"), sized(3)], Some("abc")),
        (tail, vec![response(200, MAINTENANCE), sized(900)], None),
        (tail, vec![response(200, ""), sized(900)], None),
        (tail, vec![response(200, ""), absent()], None),
        (tail, vec![error(200, "NoSuchKey")], None),
    ] {
        let found = cause(result_of(&get("a", range), &responses)).ok();
        let wanted = wanted.map(|it| Response::Bytes(it.into()));
        assert_eq!(found, wanted, "{responses:?}");
    }
}

#[test]
fn an_empty_object_has_no_bytes_however_the_store_says_so() {
    for status in [200, 206, 416] {
        let found = result_of(&get("a", Range::Last(1)), &[response(status, ""), sized(0)]);
        assert_eq!(found, Ok(Response::Bytes("".into())));
    }
}

/// Follows a listing of `prefix`, in which page N has the key and the token that `make` returns for
/// N. Returns the number of requests with the error, which is empty if the listing has ended.
fn follow(
    prefix: &str,
    count: usize,
    make: impl Fn(usize) -> (Option<usize>, usize),
) -> (usize, String) {
    let page_of = |number| {
        let (key, token) = make(number);
        let key = key.map(|it| format!("{prefix}{it}"));
        let objects = Vec::from_iter(key.as_deref().map(|it| (it, 0)));
        page(&objects, (number < count).then_some(&*token.to_string()))
    };
    let pages: Vec<_> = (1..=count).map(page_of).collect();
    let (error, received) = with_client(&pages, |client| {
        let mut token = None;
        loop {
            match client.execute(&list(prefix, Listing::Keys, token.as_deref())) {
                Ok(Response::Page(page)) if page.next.is_some() => token = page.next,
                other => return other.err().map_or_default(|it| it.to_string()),
            }
        }
    });
    (received.requests.len(), error)
}

#[test]
fn a_listing_ends_although_the_server_continues_it() {
    let check = |(count, error): (usize, String), wanted_count, wanted: &str| {
        assert_eq!(count, wanted_count, "{error}");
        assert!(
            error.contains(wanted) && error.is_empty() == wanted.is_empty(),
            "{error}"
        );
    };
    let claims = "c/claims/";
    check(follow(claims, 9, |n| (Some(n), 7)), 2, "repeat");
    check(follow(claims, 9, |n| (Some(0), n)), 2, "repeat");
    check(follow(claims, 99, |n| (Some(n % 5), n % 5)), 13, "repeat");
    // Delete markers cause long runs of empty pages in a versioned bucket.
    check(follow(claims, 300, |n| (None, n)), 300, "");
    check(
        follow(claims, 1_001, |n| (None, n % 2)),
        1_000,
        "1000 pages",
    );
    check(follow(claims, 1_001, |n| (Some(n), n)), 1_000, "1000 pages");
    // The names need not ascend, and a partition has a higher limit.
    let sparse = |n| ((n % 200 == 0).then_some(2_000 - n), n);
    check(follow("c/tiers/t/0/", 1_001, sparse), 1_001, "");
}
