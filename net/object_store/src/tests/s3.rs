//! The S3 client against a server with scripted responses.

use super::server::{
    bucket, error, listing, page, response, result_of, serve, stored, with_header,
};
use super::support::{delete, get, list, put};
use crate::client::Client;
use crate::{Cause, Listing, Range, Response};

#[test]
fn requests_are_signed_with_the_current_key_and_share_a_connection() {
    let first_page = listing(
        "<Prefix>root/a/</Prefix><IsTruncated>true</IsTruncated>\
         <NextContinuationToken>1+/= &amp;</NextContinuationToken>\
         <CommonPrefixes><Prefix>root/a/1/</Prefix></CommonPrefixes>\
         <Contents><Key>root/a/2</Key><Size>0</Size></Contents>\
         <CommonPrefixes><Prefix>root/a/3/</Prefix></CommonPrefixes>",
    );
    let part = with_header(206, "content-range: bytes 5-7/9", "xyz");
    let deleted = "HTTP/1.1 204 X\r\n\r\n".to_owned();
    let responses = [
        stored(),
        stored(),
        part,
        first_page,
        page(&[], None),
        deleted,
    ];
    let ((), received) = serve(&responses, |address| {
        let (settings, keys) = bucket(&[&format!("endpoint=http://{address}")]);
        let client = Client::new(&settings);
        let mut indexes = 0..;
        let mut execute = |request| {
            let index = indexes.next().unwrap();
            std::fs::write(keys.path(), format!("key-{index}:secret\n")).unwrap();
            client.execute(&request).unwrap()
        };
        assert_eq!(execute(put("a/b c", &["a", "", "bc"])), Response::Done);
        assert_eq!(execute(put("empty", &[])), Response::Done);
        let position = 5;
        let size = 3;
        let read = execute(get("a", Range::At { position, size }));
        assert_eq!(read, Response::Bytes("xyz".into()));
        let Response::Page(page) = execute(list("a/", Listing::Prefixes, None)) else {
            panic!("there is no page");
        };
        assert_eq!(page.names, ["a/1/", "a/3/"]);
        let last = execute(list("a/", Listing::Prefixes, page.next.as_deref()));
        assert_eq!(last, Response::Page(crate::Page::default()));
        assert_eq!(execute(delete("a")), Response::Done);
    });
    assert_eq!((received.requests.len(), received.connections), (6, 1));
    let abc = "sha256: ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let query = "GET /bucket/?list-type=2&prefix=root%2Fa%2F&delimiter=%2F";
    let wanted: [&[&str]; 6] = [
        &["PUT /bucket/root/a/b%20c ", abc, "\r\n\r\nabc"],
        &["content-length: 0\r"],
        &["range: bytes=5-7\r"],
        &[query, "%2F HTTP"],
        &[query, "%2F&continuation-token=1%2B%2F%3D%20%26 "],
        &["DELETE /bucket/root/a "],
    ];
    for (index, (received, parts)) in received.requests.iter().zip(wanted).enumerate() {
        assert!(received.contains(&format!("AWS4-HMAC-SHA256 Credential=key-{index}/")));
        assert!(
            parts.iter().all(|part| received.contains(part)),
            "{received}"
        );
        assert!(!received.contains("transfer-encoding") && !received.contains("secret"));
    }
}

#[test]
fn the_code_of_an_error_determines_its_cause() {
    let errors = [
        (404, "NoSuchKey", None),
        (404, "NoSuchBucket", Some(Cause::Bucket)),
        (301, "PermanentRedirect", Some(Cause::Region)),
        (400, "AuthorizationHeaderMalformed", Some(Cause::Region)),
        (403, "SignatureDoesNotMatch", Some(Cause::Credentials)),
        (403, "AccessDenied", Some(Cause::Permission)),
        (403, "RequestTimeTooSkewed", Some(Cause::Clock)),
        (403, "InvalidObjectState", Some(Cause::Archived)),
        (400, "InvalidRequest", Some(Cause::Rejected)),
        (400, "EntityTooLarge", Some(Cause::TooLarge)),
        (503, "SlowDown", Some(Cause::Unavailable)),
    ];
    for (status, code, cause) in errors {
        let result = result_of(&get("a", Range::Last(4)), &[error(status, code)]);
        assert_eq!(result.unwrap_err().cause(), cause, "{code}");
    }
}

#[test]
fn an_error_has_one_short_line_of_the_servers_text() {
    let message = format!("a\n b\u{202e}\u{9b}é {}", "x".repeat(100_000));
    let body = format!("<Error><Code>Odd</Code><Message>{message}</Message></Error>");
    let text = result_of(&delete("a"), &[response(400, &body)])
        .unwrap_err()
        .to_string();
    assert!(text.starts_with("the server responded with status 400 Odd a bé xx"));
    assert_eq!(text.chars().count(), 300);
}

#[test]
fn an_unexpected_response_is_neither_data_nor_a_missing_object_nor_the_end_of_a_listing() {
    let read = || get("a", Range::Last(4));
    let middle = get(
        "a",
        Range::At {
            position: 1,
            size: 9,
        },
    );
    let page = |inner| (list("a/", Listing::Keys, None), listing(inner));
    let unfinished = "<ListBucketResult><IsTruncated>false</IsTruncated>";
    let cut_off = "HTTP/1.1 206 X\r\ncontent-length: 4\r\n\r\nab";
    let script = [
        (read(), response(404, "<html>Not found</html>")),
        (read(), response(200, "whole object")),
        (middle, response(200, "whole")),
        page(""),
        page("<IsTruncated>true</IsTruncated>"),
        page("<IsTruncated>false</IsTruncated><Prefix>root/b/</Prefix>"),
        page("<IsTruncated>false</IsTruncated><Contents><Key>root/b/1</Key></Contents>"),
        (page("").0, response(200, unfinished)),
        (read(), cut_off.to_owned()),
    ];
    for (request, sent) in script {
        let result = result_of(&request, std::slice::from_ref(&sent));
        assert_eq!(result.unwrap_err().cause(), Some(Cause::Endpoint), "{sent}");
    }
}
