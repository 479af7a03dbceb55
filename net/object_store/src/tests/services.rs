//! Redirects, proxies and versioned buckets.

use super::server::{
    EARLY, bucket, error, page, response, result_of, serve, stored, with_client, with_header,
};
use super::support::{delete, list, put};
use crate::client::Client;
use crate::{Cause, Listing, Page, Request, Response};

fn redirect(location: &str) -> String {
    with_header(307, &format!("location: {location}"), "")
}

fn first_lines(requests: &[String]) -> Vec<&str> {
    let lines = requests.iter().map(|it| it.split_once(" HTTP/"));
    lines.map(|it| it.unwrap().0).collect()
}

/// Returns an upload that exceeds the buffers of the sockets.
fn large() -> Request {
    let key = "a".to_owned();
    let parts = vec![vec![b'x'; 32 << 20].into()];
    Request::Put {
        key,
        parts,
        crc: None,
    }
}

#[test]
fn a_redirected_request_is_signed_again_and_has_its_body() {
    let ((results, other), second) = serve(&[stored(), page(&[], None)], |other| {
        let redirects = ["root/a", "?changed"].map(|it| format!("http://{other}/bucket/{it}"));
        let requests = [put("a", &["abc"]), list("a/", Listing::Keys, None)];
        let run = |client: &Client| requests.map(|it| client.execute(&it));
        (
            with_client(&redirects.map(|it| redirect(&it)), run).0,
            other,
        )
    });
    assert_eq!(
        results,
        [Ok(Response::Done), Ok(Response::Page(Page::default()))]
    );
    assert_eq!(
        first_lines(&second.requests),
        [
            "PUT /bucket/root/a",
            "GET /bucket/?list-type=2&prefix=root%2Fa%2F"
        ]
    );
    for part in [&format!("host: {other}\r"), "Signature=", "\r\n\r\nabc"] {
        assert!(second.requests[0].contains(part), "{part}");
    }
}

#[test]
fn redirects_end_at_a_limit_and_their_address_is_not_quoted() {
    let circle = vec![redirect("http://{address}/bucket/root/a?hunter2"); 4];
    let login = vec![redirect("http://{address}/login?hunter2")];
    for (responses, wanted) in [(circle, "more than 3 times"), (login, "another bucket")] {
        let text = result_of(&delete("a"), &responses).unwrap_err().to_string();
        assert!(text.contains(wanted) && !text.contains("hunter2"), "{text}");
    }
}

#[test]
fn a_response_before_the_end_of_an_upload_is_not_lost() {
    let twice = |response: String| vec![format!("{EARLY}{response}"); 2];
    let refused = result_of(&large(), &twice(response(413, "")));
    assert_eq!(refused.unwrap_err().cause(), Some(Cause::TooLarge));

    let mut responses = twice(redirect("http://{address}/bucket/root/a"));
    responses.push(stored());
    let (result, received) = with_client(&responses, |client| client.execute(&large()));
    assert_eq!(result, Ok(Response::Done));
    let expects = received
        .requests
        .iter()
        .map(|it| it.contains("expect: 100-continue"));
    assert_eq!(expects.collect::<Vec<_>>(), [false, true, false]);
}

#[test]
fn a_proxy_gets_the_login_and_tunnels_to_the_virtual_host() {
    let through_proxy = |responses: &[String]| {
        serve(responses, |address| {
            let proxy = format!("proxy=http://user:p%40ss@{address}");
            let lines = ["endpoint=http://localhost:1", "addressing=virtual", &proxy];
            let (settings, _keys) = bucket(&lines);
            assert!(!format!("{settings} {settings:?}").contains("%40ss"));
            Client::new(&settings).execute(&put("a", &["abc"]))
        })
    };
    let (result, received) = through_proxy(&["HTTP/1.1 200 OK\r\n\r\n".to_owned(), stored()]);
    assert_eq!(result, Ok(Response::Done));
    let lines = first_lines(&received.requests);
    assert_eq!(lines, ["CONNECT bucket.localhost:1", "PUT /root/a"]);
    let [tunnel, upload] = [0, 1].map(|it| &received.requests[it]);
    assert!(tunnel.contains("Basic dXNlcjpwQHNz\r") && !upload.contains("Basic"));
    assert!(upload.contains("host: bucket.localhost:1\r"));

    let refused = through_proxy(&[response(407, "")]).0.unwrap_err();
    assert!(refused.to_string().contains("responded 407"), "{refused}");
}

#[test]
fn only_a_claim_is_deleted_with_its_version_and_only_while_that_is_allowed() {
    let versioned = || with_header(200, "etag: \"1\"\r\nx-amz-version-id: v+1", "");
    let deleted = || response(204, "");
    let steps = [
        ("c/tiers/t/0/1", vec![deleted()]),
        ("c/claims/1", vec![deleted(), page(&[], None)]),
        (
            "c/claims/2",
            vec![deleted(), page(&[("c/claims/2", 0)], None), deleted()],
        ),
        ("c/claims/3", vec![error(403, "AccessDenied"), deleted()]),
        ("c/claims/4", vec![deleted()]),
    ];
    let responses = steps
        .iter()
        .flat_map(|it| [&[versioned()], &it.1[..]].concat());
    let ((), received) = with_client(&responses.collect::<Vec<_>>(), |client| {
        for request in steps
            .iter()
            .flat_map(|(key, _)| [put(key, &[]), delete(key)])
        {
            assert_eq!(client.execute(&request), Ok(Response::Done));
        }
    });
    let lines = first_lines(&received.requests).into_iter();
    let deletions = lines.filter_map(|it| it.strip_prefix("DELETE /bucket/root/c/"));
    let wanted = "tiers/t/0/1 claims/1?versionId=v%2B1 claims/2?versionId=v%2B1 claims/2 \
                  claims/3?versionId=v%2B1 claims/3 claims/4";
    assert_eq!(deletions.collect::<Vec<_>>().join(" "), wanted);
}
