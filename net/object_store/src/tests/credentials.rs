//! The sources of credentials, against a mock that never opens a socket.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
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

/// Signs two requests, and returns the second's access key and the number of calls to the source.
fn sign(setting: &str, variables: &[(&str, &str)]) -> (Result<String, Error>, usize) {
    let lines = [
        "url=s3://b",
        "region=us-east-1",
        "endpoint=http://127.0.0.1:1",
        setting,
    ];
    let Ok(Settings::S3(settings)) = settings(&lines) else {
        panic!("{setting} is invalid");
    };
    let mock = Mock::default();
    let variables = variables
        .iter()
        .map(|&(name, value)| (name.to_owned(), value.to_owned()));
    let signer = Signer::new(&settings, variables, mock.clone());
    let [_, second] = [(); 2].map(|()| {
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
    });
    let calls = mock.0.lock().unwrap().len();
    (second, calls)
}

const STATIC: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "static"),
    ("AWS_SECRET_ACCESS_KEY", "s"),
];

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
