//! Interprets the responses of S3.
//!
//! A stored object, a missing one, the end of an object and the end of a listing lead to deletions
//! and to errors for consumers. A gateway may send a page of its own with any status, so none of
//! these is concluded from the status alone.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use types::ByteCount;
use ureq::http;

use crate::error::{Cause, Error, quoted};
use crate::mutants::{Mutant, is_on};
use crate::request::{Range, Request, Response};

pub(super) type HttpResponse = http::Response<Bytes>;

/// A successful response to a put, a get or a deletion.
pub(super) enum Outcome {
    Certain(Response),
    /// It lacks what Amazon sends, and counts only if a listing [`confirms`] it.
    Doubtful(Response),
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ErrorDocument {
    code: String,
    message: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ListBucketResult {
    prefix: Option<String>,
    is_truncated: bool,
    pub(super) next_continuation_token: Option<String>,
    #[serde(default)]
    pub(super) contents: Vec<Entry>,
    #[serde(default)]
    pub(super) common_prefixes: Vec<Entry>,
}

#[derive(Deserialize)]
pub(super) struct Entry {
    #[serde(rename = "Key", alias = "Prefix")]
    pub(super) name: String,
    #[serde(rename = "Size")]
    size: Option<u64>,
}

/// Applies these rules to a response without headers, for the simulator, which has no HTTP.
/// `listed_size` is the size that a listing would show for the object.
pub fn interpret_simulated(
    request: &Request,
    status: u16,
    body: Bytes,
    listed_size: Option<u64>,
) -> Result<Response, Error> {
    let response = http::Response::builder().status(status).body(body);
    let response = response.map_err(|error| invalid(error.to_string()))?;
    let listed = listed_size.map(|size| Entry {
        name: request.name().to_owned(),
        size: Some(size),
    });
    match interpret(request, &response)? {
        Outcome::Doubtful(_) if !confirms(listed.as_ref(), request, &response) => {
            Err(invalid("the listing contradicts the response"))
        }
        Outcome::Certain(result) | Outcome::Doubtful(result) => Ok(result),
    }
}

/// Interprets the response to a request for one object.
pub(super) fn interpret(request: &Request, response: &HttpResponse) -> Result<Outcome, Error> {
    let (status, body) = (response.status().as_u16(), response.body());
    let is_blank = || body.trim_ascii().is_empty();
    // A web server gives a static error page an ETag too, but also the time of its file.
    let has_upload_tag =
        || header(response, "etag").is_some() && header(response, "last-modified").is_none();
    match (request, status) {
        (Request::Put { .. }, 200)
            if (is_blank() && has_upload_tag()) || is_on(Mutant::ErrorPageIsUpload) =>
        {
            Ok(Outcome::Certain(Response::Done))
        }
        (Request::Delete { .. }, 204) => Ok(Outcome::Certain(Response::Done)),
        (Request::Get { range, .. }, 206) => part(*range, response),
        (_, 200) if !error_document(body).code.is_empty() => Err(error(response)),
        (Request::Put { .. } | Request::Delete { .. }, 200) => {
            Ok(Outcome::Doubtful(Response::Done))
        }
        // This should be the whole object. Amazon responds so if that is empty.
        (Request::Get { range, .. }, 200) => {
            if matches!(range, Range::At { position: 1.., .. })
                || ByteCount::of(body).0 > range.size()
            {
                return Err(invalid("the server has ignored the range of a request"));
            }
            Ok(Outcome::Doubtful(Response::Bytes(body.clone())))
        }
        // The object should end before the range.
        (Request::Get { .. }, 416) => Ok(Outcome::Doubtful(Response::Bytes(Bytes::new()))),
        (Request::Get { .. } | Request::Delete { .. }, 404)
            if error_document(body).code == "NoSuchKey" =>
        {
            Err(Error::Missing)
        }
        _ => Err(error(response)),
    }
}

/// Checks that a response with status 206 has all that the object has in a range.
fn part(range: Range, response: &HttpResponse) -> Result<Outcome, Error> {
    let size = ByteCount::of(response.body()).0;
    let bytes = Response::Bytes(response.body().clone());
    let is_right = match header(response, "content-range").and_then(content_range) {
        Some((sent, length)) => sent == range.within(length) && size == sent.end - sent.start,
        None if size < range.size() => return Ok(Outcome::Doubtful(bytes)),
        None => size == range.size(),
    };
    if !is_right {
        return Err(invalid("the response does not have the requested range"));
    }
    Ok(Outcome::Certain(bytes))
}

/// Parses `bytes FIRST-LAST/LENGTH` into the positions and the object's length.
fn content_range(text: &str) -> Option<(std::ops::Range<u64>, u64)> {
    let (positions, length) = text.strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = positions.split_once('-')?;
    let end = last.parse::<u64>().ok()?.checked_add(1)?;
    Some((first.parse().ok()?..end, length.parse().ok()?))
}

/// Returns whether an object's entry in a listing, or its absence, agrees with a doubtful response.
pub(super) fn confirms(listed: Option<&Entry>, request: &Request, response: &HttpResponse) -> bool {
    let received = ByteCount::of(response.body()).0;
    match (request, listed.map(|it| it.size)) {
        (Request::Delete { .. }, None) => true,
        (Request::Put { .. }, Some(size)) => size.is_none_or(|it| it == request.payload_size()),
        (Request::Get { range, .. }, Some(size)) => {
            let expected = size.map(|it| range.within(it)).map(|it| it.end - it.start);
            match response.status().as_u16() {
                200 => size == Some(received),
                206 => expected.is_none_or(|it| it == received),
                _ => expected == Some(0),
            }
        }
        _ => false,
    }
}

/// Parses a page of the listing of `prefix`. It has a token if and only if more follows.
pub(super) fn listing(prefix: &str, response: &HttpResponse) -> Result<ListBucketResult, Error> {
    let result = (response.status() == 200).then(|| parse::<ListBucketResult>(response.body()));
    let Some(mut result) = result.flatten() else {
        return Err(error(response));
    };
    let token = result.next_continuation_token.take();
    result.next_continuation_token = token.filter(|it| result.is_truncated && !it.is_empty());
    // A cache that ignores the query responds with the listing of another prefix.
    let named = result
        .prefix
        .as_deref()
        .unwrap_or_default()
        .trim_matches('/');
    let mut entries = result.contents.iter().chain(&result.common_prefixes);
    let is_valid = result.is_truncated == result.next_continuation_token.is_some()
        && (named.is_empty() || named == prefix.trim_matches('/'))
        && entries.all(|it| it.name.starts_with(prefix));
    if !is_valid {
        return Err(invalid("the response is not a valid listing"));
    }
    Ok(result)
}

/// The session token of a request, as an extension of its response.
#[derive(Clone)]
pub(super) struct SentToken(pub(super) String);

/// Replaces each word that has a part of the token, because a server may shorten or encode it.
fn without_token(text: &str, response: &HttpResponse) -> String {
    const PART_LENGTH: usize = 12;
    let Some(SentToken(token)) = response.extensions().get() else {
        return text.to_owned();
    };
    let parts: BTreeSet<_> = token.as_bytes().windows(PART_LENGTH).collect();
    let has_part = |word: &str| {
        let mut windows = word.as_bytes().windows(PART_LENGTH);
        word.contains(token) || windows.any(|it| parts.contains(it))
    };
    let words = text.split_whitespace();
    let words: Vec<_> = words
        .map(|it| if has_part(it) { "[hidden]" } else { it })
        .collect();
    words.join(" ")
}

pub(super) fn error(response: &HttpResponse) -> Error {
    let ErrorDocument { code, message } = error_document(response.body());
    let status = response.status().as_u16();
    let cause = match (status, code.as_str()) {
        (200, "") => return invalid("the response has status 200, but is not one of S3"),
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
        (413, _) | (_, "EntityTooLarge") => Cause::TooLarge,
        (_, "SecondLevelDomainForbidden" | "PathStyleDomainForbidden") => Cause::Endpoint,
        (408 | 429 | 500.., _) | (_, "RequestTimeout" | "InternalError" | "SlowDown") => {
            Cause::Unavailable
        }
        (_, "") => Cause::Endpoint,
        (_, "AccessDenied" | "AllAccessDisabled") => Cause::Permission,
        _ => Cause::Rejected,
    };
    let region = header(response, "x-amz-bucket-region").filter(|_| cause == Cause::Region);
    let region = region.map_or_default(|it| format!("(the bucket is in {it})"));
    let text = format!("the server responded with status {status} {code} {region} {message}");
    Error::failed(cause, quoted(&without_token(&text, response)))
}

pub(super) fn invalid(text: impl Into<String>) -> Error {
    Error::failed(Cause::Endpoint, text)
}

/// Returns the value of a header, unless it is empty.
pub(super) fn header<'a>(response: &'a HttpResponse, name: &str) -> Option<&'a str> {
    let value = response.headers().get(name)?.to_str().ok();
    value.filter(|it| !it.is_empty())
}

fn error_document(body: &[u8]) -> ErrorDocument {
    parse(body).unwrap_or_default()
}

pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    quick_xml::de::from_str(str::from_utf8(body).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_quotes_no_part_of_the_session_token() {
        let token = "IQoJb3JpZ2luX2VjEJr/wEaCXVzLWVhc3Qt+MSJHMEUCIQ==";
        let message = format!(
            "{token} or '{}...' or {} is bad",
            &token[..16],
            token.replace('/', "%2F")
        );
        let body = format!("<Error><Code>InvalidToken</Code><Message>{message}</Message></Error>");
        let response = http::Response::builder().status(400);
        let response = response.extension(SentToken(token.to_owned()));
        let text = error(&response.body(body.into()).unwrap()).to_string();
        assert!(
            text.contains("InvalidToken [hidden] or [hidden] or [hidden] is bad"),
            "{text}"
        );
    }
}
