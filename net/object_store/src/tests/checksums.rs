//! When an upload has a CRC instead of a signed hash.

use super::server::{bucket, error, response, serve, stored, with_client, with_header};
use crate::s3::Bucket;
use crate::{Request, Settings};

const RIGHT: &str = "x-amz-checksum-crc32c: 4waSgw==";
const WRONG: &str = "x-amz-checksum-crc32c: HPltfA==";

fn upload() -> Request {
    Request::Put {
        key: "a".to_owned(),
        parts: vec!["1234".into(), "56789".into()],
        crc: Some(0xE306_9283),
    }
}

fn confirmed(header: &str) -> String {
    with_header(200, &format!("etag: \"1\"\r\n{header}"), "")
}

/// Returns which of `count` uploads succeed, and a word for each request.
fn run(count: usize, responses: &[String]) -> (Vec<bool>, String) {
    let (results, received) = serve(responses, |address| {
        let (settings, _keys) = bucket(&[&format!("endpoint=http://{address}")]);
        let Settings::S3(settings) = settings else {
            panic!("the store is not a bucket");
        };
        let mut client = Bucket::new(&settings, 1);
        client.assume_tls();
        let results = (0..count).map(|_| client.execute(&upload(), &mut Vec::new()).is_ok());
        results.collect::<Vec<_>>()
    });
    let words: Vec<_> = received.requests.iter().map(|it| describe(it)).collect();
    (results, words.join(" "))
}

fn describe(request: &str) -> &'static str {
    let word = if request.contains(RIGHT) {
        "right"
    } else if request.contains(WRONG) {
        "wrong"
    } else if request.starts_with("DELETE /bucket/root/doctor/") {
        "delete"
    } else {
        "signed"
    };
    assert_eq!(
        request.contains("UNSIGNED-PAYLOAD"),
        matches!(word, "right" | "wrong")
    );
    word
}

#[test]
fn uploads_have_a_crc_from_a_successful_trial_until_one_is_not_confirmed() {
    for failure in [stored(), confirmed(WRONG), error(400, "BadDigest")] {
        let first = [
            stored(),
            error(400, "BadDigest"),
            confirmed(RIGHT),
            response(204, ""),
        ];
        let responses = [&first[..], &[confirmed(RIGHT), failure], &first[..]].concat();
        let (results, requests) = run(4, &responses);
        assert_eq!(results, [true, true, false, true]);
        assert_eq!(
            requests,
            "signed wrong right delete right right signed wrong right delete"
        );
    }
}

#[test]
fn uploads_stay_signed_if_the_store_ignores_repeats_or_refuses_a_crc() {
    let refusal = || error(400, "InvalidRequest");
    for (trial, wanted) in [
        (vec![stored()], "wrong"),
        (vec![confirmed(WRONG)], "wrong"),
        (vec![error(501, "NotImplemented")], "wrong"),
        (vec![error(403, "AccessDenied")], "wrong"),
        (vec![refusal(), refusal()], "wrong right"),
        (vec![refusal(), stored()], "wrong right"),
    ] {
        let later = vec![response(204, ""), stored(), stored()];
        let (results, requests) = run(3, &[vec![stored()], trial, later].concat());
        assert_eq!(results, [true; 3]);
        assert_eq!(requests, format!("signed {wanted} delete signed signed"));
    }
}

#[test]
fn uploads_without_tls_are_signed() {
    let ((), received) = with_client(&[stored(), stored()], |client| {
        client.execute(&upload()).unwrap();
        client.execute(&upload()).unwrap();
    });
    assert!(received.requests.iter().all(|it| describe(it) == "signed"));
}
