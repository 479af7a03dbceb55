//! The S3 client against a server with scripted responses.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;

use super::support::{delete, get, list, put, settings};
use crate::client::Client;
use crate::{Cause, Error, Listing, Page, Range, Request, Response};

/// Sends each request over one connection to a server that returns its response. Returns the
/// results with what the server received.
fn exchange(script: &[(Request, String)]) -> Vec<(Result<Response, Error>, String)> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let keys = tempfile::NamedTempFile::new().unwrap();
    let endpoint = format!("endpoint=http://{}", listener.local_addr().unwrap());
    let file = format!("credentials.file={}", keys.path().display());
    let client =
        Client::new(&settings(&["url=s3://bucket/root", "region=r", &endpoint, &file]).unwrap());
    let serve = move || {
        let mut socket = BufReader::new(listener.accept().unwrap().0);
        drop(listener);
        let respond = |(_, response): &(Request, String)| {
            let mut text = String::new();
            while !text.ends_with("\r\n\r\n") {
                assert!(socket.read_line(&mut text).unwrap() > 0);
            }
            let size = text
                .lines()
                .find_map(|it| it.strip_prefix("content-length: "));
            let size = size.map_or(0, |it| it.parse().unwrap());
            socket
                .by_ref()
                .take(size)
                .read_to_string(&mut text)
                .unwrap();
            socket.get_mut().write_all(response.as_bytes()).unwrap();
            text
        };
        script.iter().map(respond).collect::<Vec<_>>()
    };
    std::thread::scope(|scope| {
        let server = scope.spawn(serve);
        let execute = |(index, (request, _)): (usize, &(Request, String))| {
            std::fs::write(keys.path(), format!("key-{index}:secret\n")).unwrap();
            client.execute(request)
        };
        let results: Vec<_> = script.iter().enumerate().map(execute).collect();
        results.into_iter().zip(server.join().unwrap()).collect()
    })
}

fn response(status: u16, body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn listing(inner: &str) -> String {
    let root = r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">"#;
    response(
        200,
        &format!(
            r#"<?xml version="1.0"?>{root}<Prefix>root/a/</Prefix>{inner}</ListBucketResult>"#
        ),
    )
}

#[test]
fn requests_are_signed_with_the_current_key_and_share_a_connection() {
    let page = listing(
        "<IsTruncated>true</IsTruncated><NextContinuationToken>n&amp;</NextContinuationToken>\
         <CommonPrefixes><Prefix>root/a/1/</Prefix></CommonPrefixes>\
         <Contents><Key>root/a/2</Key><Size>0</Size></Contents>\
         <CommonPrefixes><Prefix>root/a/3/</Prefix></CommonPrefixes>",
    );
    let found = exchange(&[
        (put("a/b c", &["a", "", "bc"]), response(200, "")),
        (put("empty", &[]), response(200, "")),
        (
            get(
                "a",
                Range::At {
                    position: 5,
                    size: 3,
                },
            ),
            response(206, "xyz"),
        ),
        (list("a/", Listing::Prefixes, Some("1+/=")), page),
        (delete("a"), "HTTP/1.1 204 X\r\n\r\n".to_owned()),
    ]);
    let page = Page {
        names: vec!["a/1/".to_owned(), "a/3/".to_owned()],
        next: Some("n&".to_owned()),
    };
    let abc = "sha256: ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let query =
        "GET /bucket/?list-type=2&prefix=root%2Fa%2F&delimiter=%2F&continuation-token=1%2B%2F%3D ";
    let wanted: [(_, &[&str]); 5] = [
        (
            Response::Done,
            &["PUT /bucket/root/a/b%20c ", abc, "\r\n\r\nabc"],
        ),
        (Response::Done, &["content-length: 0\r"]),
        (Response::Bytes("xyz".into()), &["range: bytes=5-7\r"]),
        (Response::Page(page), &[query]),
        (Response::Done, &["DELETE /bucket/root/a "]),
    ];
    for (index, ((result, received), (wanted, parts))) in found.into_iter().zip(wanted).enumerate()
    {
        assert_eq!(result, Ok(wanted));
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
        (503, "SlowDown", Some(Cause::Unavailable)),
    ];
    let script = errors.map(|(status, code, _)| {
        let body = format!("<Error><Code>{code}</Code><Message>m</Message></Error>");
        (get("a", Range::Last(4)), response(status, &body))
    });
    for ((result, _), (_, code, cause)) in exchange(&script).into_iter().zip(errors) {
        assert_eq!(result.unwrap_err().cause(), cause, "{code}");
    }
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
    let page = |inner| (list("a/", Listing::Keys, Some("t")), listing(inner));
    let unfinished = "<ListBucketResult><IsTruncated>false</IsTruncated>";
    let cut_off = "HTTP/1.1 206 X\r\ncontent-length: 4\r\n\r\nab";
    let script = [
        (read(), response(404, "<html>Not found</html>")),
        (read(), response(200, "whole object")),
        (middle, response(200, "whole")),
        page(""),
        page("<IsTruncated>true</IsTruncated>"),
        page("<IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>"),
        page("<IsTruncated>false</IsTruncated><Contents><Key>root/b/1</Key></Contents>"),
        (page("").0, response(200, unfinished)),
        (read(), cut_off.to_owned()),
    ];
    for ((result, _), (_, sent)) in exchange(&script).into_iter().zip(&script) {
        assert_eq!(result.unwrap_err().cause(), Some(Cause::Endpoint), "{sent}");
    }
}

#[test]
fn an_empty_object_has_no_bytes_however_the_store_says_so() {
    let script = [200, 206, 416].map(|status| (get("a", Range::Last(1)), response(status, "")));
    for (result, _) in exchange(&script) {
        assert_eq!(result, Ok(Response::Bytes("".into())));
    }
}
