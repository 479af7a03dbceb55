//! The sources of credentials, against a mock that never opens a socket.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use reqsign_core::time::Timestamp;
use ureq::http::{Request, Response};

use super::support::settings;
use crate::s3::Signer;
use crate::{Cause, Error, Settings};

const LATER: &str = "2999-01-01T00:00:00Z";

/// Responds like every source at once, and records the paths.
#[derive(Clone, Debug, Default)]
struct Mock(Arc<Mutex<Vec<String>>>);

impl reqsign_core::HttpSend for Mock {
    fn http_send(
        &self,
        request: Request<Bytes>,
    ) -> impl Future<Output = reqsign_core::Result<Response<Bytes>>> + Send {
        let path = request.uri().path();
        self.0.lock().unwrap().push(path.to_owned());
        let expiry = if path == "/expired" {
            "2001-01-01T00:00:00Z"
        } else {
            LATER
        };
        let body = match path {
            "/latest/api/token" => "token".to_owned(),
            "/latest/meta-data/iam/security-credentials/" => "role".to_owned(),
            "/" => format!(
                "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>issued</AccessKeyId>\
                 <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
                 <Expiration>{expiry}</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>"
            ),
            _ => format!(
                r#"{{"Code": "Success", "AccessKeyId": "issued", "SecretAccessKey": "s", "Token": "t",
                    "Expiration": "{expiry}"}}"#
            ),
        };
        std::future::ready(Ok(Response::new(body.into())))
    }
}

fn signer(setting: &str, variables: &[(&str, &str)], http: impl reqsign_core::HttpSend) -> Signer {
    let lines = [
        "url=s3://b",
        "region=us-east-1",
        "endpoint=http://127.0.0.1:1",
        setting,
    ];
    let Ok(Settings::S3(settings)) = settings(&lines) else {
        panic!("{setting} is invalid");
    };
    let variables = variables
        .iter()
        .map(|&(name, value)| (name.to_owned(), value.to_owned()));
    Signer::new(&settings, variables, http)
}

/// Signs a request, and returns its access key.
fn access_key(signer: &Signer) -> Result<String, Error> {
    let (mut head, ()) = Request::get("http://127.0.0.1:1/b/k")
        .body(())
        .unwrap()
        .into_parts();
    signer.sign(&mut head)?;
    let key = head.headers["authorization"]
        .to_str()
        .unwrap()
        .split(['=', '/'])
        .nth(1)
        .unwrap();
    assert_eq!(
        head.headers.contains_key("x-amz-security-token"),
        key == "issued"
    );
    Ok(key.to_owned())
}

/// Signs two requests, and returns the second's access key and the number of calls to the source.
fn sign(setting: &str, variables: &[(&str, &str)]) -> (Result<String, Error>, usize) {
    let mock = Mock::default();
    let signer = signer(setting, variables, mock.clone());
    let [_, second] = [(); 2].map(|()| access_key(&signer));
    let calls = mock.0.lock().unwrap().len();
    (second, calls)
}

const STATIC: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "static"),
    ("AWS_SECRET_ACCESS_KEY", "s"),
];

#[test]
fn static_keys_ignore_an_expiration_in_the_environment() {
    for expiration in ["2001-01-01T00:00:00Z", "yesterday"] {
        let mut variables = STATIC.to_vec();
        variables.push(("AWS_CREDENTIAL_EXPIRATION", expiration));
        let found = sign("credentials.source=static", &variables);
        assert_eq!(found, (Ok("static".to_owned()), 0), "{expiration}");
    }
}

#[test]
fn each_source_is_asked_once_while_its_credentials_are_valid() {
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token.path(), "token").unwrap();
    let mut all = STATIC.to_vec();
    all.extend([
        ("AWS_ROLE_ARN", "arn:aws:iam::1:role/r"),
        (
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            token.path().to_str().unwrap(),
        ),
        ("AWS_ENDPOINT_URL_STS", "http://127.0.0.1:1"),
        (
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            "http://127.0.0.1:1/container",
        ),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1"),
    ]);
    for (source, key, calls) in [
        ("static", "static", 0),
        ("web-identity", "issued", 1),
        ("container", "issued", 1),
        ("instance", "issued", 3),
    ] {
        let found = sign(&format!("credentials.source={source}"), &all);
        assert_eq!(found, (Ok(key.to_owned()), calls), "{source}");
    }
    let expired = [(
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "http://127.0.0.1:1/expired",
    )];
    let (result, calls) = sign("credentials.source=container", &expired);
    assert_eq!(
        (result.unwrap_err().cause(), calls),
        (Some(Cause::Credentials), 2)
    );
}

#[test]
fn a_source_without_credentials_does_not_fall_back_to_another() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "key=hunter2\n").unwrap();
    let malformed = format!("credentials.file={}", file.path().display());
    let disabled = [STATIC[0], STATIC[1], ("AWS_EC2_METADATA_DISABLED", "true")];
    for (setting, variables) in [
        ("credentials.source=static", &disabled[2..]),
        ("credentials.source=web-identity", &disabled),
        ("credentials.source=container", &disabled),
        ("credentials.source=instance", &disabled),
        (&malformed, &disabled),
    ] {
        let (result, calls) = sign(setting, variables);
        let error = result.unwrap_err();
        assert_eq!(
            (error.cause(), calls),
            (Some(Cause::Credentials), 0),
            "{setting}"
        );
        assert!(!error.to_string().contains("hunter2"));
    }
}

#[test]
fn an_empty_session_token_is_not_sent() {
    let variables = [STATIC[0], STATIC[1], ("AWS_SESSION_TOKEN", "")];
    let found = sign("credentials.source=static", &variables);
    assert_eq!(found, (Ok("static".to_owned()), 0));
}

#[test]
fn a_file_with_credentials_or_a_token_has_a_limit() {
    let large = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(large.path(), format!("key:{}", "s".repeat(64 << 10))).unwrap();
    let large = large.path().to_str().unwrap();
    for (path, wanted) in [(large, "too large"), ("/dev/null", "not a regular file")] {
        let variables = [CONTAINER, ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", path)];
        for setting in [
            &format!("credentials.file={path}"),
            "credentials.source=container",
        ] {
            let text = sign(setting, &variables).0.unwrap_err().to_string();
            assert!(text.contains(wanted), "{text}");
        }
    }
}

const CONTAINER: (&str, &str) = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1/");

/// Reports each request, and waits for the status and the body of its response.
#[derive(Debug)]
struct Scripted(Sender<()>, Mutex<Receiver<(u16, String)>>);

impl reqsign_core::HttpSend for Scripted {
    fn http_send(
        &self,
        _: Request<Bytes>,
    ) -> impl Future<Output = reqsign_core::Result<Response<Bytes>>> + Send {
        self.0.send(()).unwrap();
        let next = self
            .1
            .lock()
            .unwrap()
            .recv_timeout(runtime::testing::DEADLINE);
        let (status, body) = next.unwrap();
        let response = Response::builder().status(status).body(body.into());
        std::future::ready(Ok(response.unwrap()))
    }
}

fn scripted() -> (Signer, Receiver<()>, Sender<(u16, String)>) {
    let ((report, requests), (respond, responses)) = (channel(), channel());
    let source = Scripted(report, Mutex::new(responses));
    let signer = signer("credentials.source=container", &[CONTAINER], source);
    (signer, requests, respond)
}

fn issued(expiry: &str) -> String {
    format!(
        r#"{{"AccessKeyId": "issued", "SecretAccessKey": "hunter2", "Token": "t",
             "Expiration": "{expiry}"}}"#
    )
}

#[test]
fn an_error_does_not_quote_the_response_of_a_source() {
    let (signer, _requests, respond) = scripted();
    let sts = "<E><Error><Code>AccessDenied</Code><Message>hunter2</Message></Error></E>";
    for (status, body, wanted) in [
        (203, issued(LATER), "status 203"),
        (502, "Bad Gateway\nhunter2".to_owned(), "status 502"),
        (403, sts.to_owned(), "status 403 AccessDenied"),
        (200, "\"hunter2\"".to_owned(), "credentials response"),
        (200, issued("hunter2"), "expiration"),
    ] {
        respond.send((status, body)).unwrap();
        let text = access_key(&signer).unwrap_err().to_string();
        assert!(
            text.ends_with(wanted) && !text.contains("hunter2"),
            "{text}"
        );
    }
}

#[test]
fn a_source_that_hangs_delays_one_request_while_the_credentials_last() {
    let (signer, requests, respond) = scripted();
    let expiry = (Timestamp::now() + Duration::from_secs(110)).format_rfc3339_zulu();
    respond.send((200, issued(&expiry))).unwrap();
    let check = || assert_eq!(access_key(&signer).unwrap(), "issued");
    check();
    requests.recv().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(check);
        requests.recv().unwrap();
        check();
        respond.send((504, String::new())).unwrap();
    });
    check();
    assert_eq!(requests.try_iter().count(), 0);
}
