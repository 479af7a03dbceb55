//! Interprets the responses of S3.
//!
//! A missing object and the end of a listing lead to deletions and to errors for consumers. Both are
//! therefore reported only if the store says so explicitly, and never for a proxy's error page.

use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use types::ByteCount;
use ureq::http;

use crate::error::{Cause, Error};
use crate::request::{Listing, Page, Range, Request, Response};

/// The number of characters of a server's explanation that are kept.
const EXPLANATION_LENGTH_MAX: usize = 300;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ErrorDocument {
    code: String,
    message: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListBucketResult {
    is_truncated: bool,
    next_continuation_token: Option<String>,
    #[serde(default)]
    contents: Vec<Entry>,
    #[serde(default)]
    common_prefixes: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(rename = "Key", alias = "Prefix")]
    name: String,
}

/// Returns the result of a request to a store whose keys start with `root`.
pub(super) fn interpret(
    request: &Request,
    root: &str,
    response: &http::Response<Bytes>,
) -> Result<Response, Error> {
    let (status, body) = (response.status().as_u16(), response.body());
    match (request, status) {
        (Request::Put { .. }, 200) | (Request::Delete { .. }, 200 | 204) => Ok(Response::Done),
        (Request::Get { range, .. }, 200 | 206) => {
            // Status 200 comes with the whole object. Amazon responds so if that is empty.
            let is_range = status == 206 || !matches!(range, Range::At { position: 1.., .. });
            if !is_range || ByteCount::of(body).0 > range.size() {
                return Err(Error::failed(
                    Cause::Endpoint,
                    "the server has ignored the range of a request",
                ));
            }
            Ok(Response::Bytes(body.clone()))
        }
        // The object ends before the range.
        (Request::Get { .. }, 416) => Ok(Response::Bytes(Bytes::new())),
        (
            Request::List {
                prefix,
                listing,
                token,
            },
            200,
        ) => {
            let page = page(body, root, *listing).filter(|page| {
                let advances = page.next.is_none() || page.next != *token;
                advances && page.names.iter().all(|name| name.starts_with(prefix))
            });
            let invalid = || Error::failed(Cause::Endpoint, "the response is not a valid listing");
            page.map(Response::Page).ok_or_else(invalid)
        }
        _ => Err(error(request, response)),
    }
}

fn page(body: &[u8], root: &str, listing: Listing) -> Option<Page> {
    let result: ListBucketResult = parse(body)?;
    let entries = match listing {
        Listing::Keys => result.contents,
        Listing::Prefixes => result.common_prefixes,
    };
    let relative = |entry: &Entry| entry.name.strip_prefix(root).map(str::to_owned);
    let next = result.next_continuation_token.filter(|it| !it.is_empty());
    Some(Page {
        names: entries.iter().map(relative).collect::<Option<_>>()?,
        next: if result.is_truncated {
            Some(next?)
        } else {
            None
        },
    })
}

fn error(request: &Request, response: &http::Response<Bytes>) -> Error {
    let ErrorDocument { code, message } = parse(response.body()).unwrap_or_default();
    let status = response.status().as_u16();
    let cause = match (status, code.as_str()) {
        (404, "NoSuchKey") if matches!(request, Request::Get { .. } | Request::Delete { .. }) => {
            return Error::Missing;
        }
        (_, "NoSuchBucket" | "InvalidBucketName") => Cause::Bucket,
        (
            _,
            "PermanentRedirect"
            | "AuthorizationHeaderMalformed"
            | "IllegalLocationConstraintException",
        ) => Cause::Region,
        (
            _,
            "InvalidAccessKeyId"
            | "SignatureDoesNotMatch"
            | "ExpiredToken"
            | "InvalidToken"
            | "TokenRefreshRequired",
        ) => Cause::Credentials,
        (_, "InvalidObjectState") => Cause::Archived,
        (_, "RequestTimeTooSkewed") => Cause::Clock,
        (408 | 429 | 500.., _) | (_, "RequestTimeout" | "TemporaryRedirect") => Cause::Unavailable,
        (_, "") => Cause::Endpoint,
        (_, "AccessDenied" | "AllAccessDisabled") => Cause::Permission,
        _ => Cause::Rejected,
    };
    let region = response.headers().get("x-amz-bucket-region");
    let region = region
        .and_then(|it| it.to_str().ok())
        .filter(|_| cause == Cause::Region);
    let region = region
        .map(|it| format!("(the bucket is in {it})"))
        .unwrap_or_default();
    let text = format!("the server responded with status {status} {code} {region} {message}");
    let words: Vec<&str> = text.split_whitespace().collect();
    let text = words.join(" ");
    let shown = text
        .chars()
        .filter(|it| !it.is_control())
        .take(EXPLANATION_LENGTH_MAX);
    Error::failed(cause, shown.collect::<String>())
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    quick_xml::de::from_str(str::from_utf8(body).ok()?).ok()
}
