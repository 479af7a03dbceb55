//! The subset of HTTP/1.1 that scrapers and load balancers need: one GET or HEAD request per
//! connection, or OPTIONS for a health check.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use types::Secret;

/// The maximum size of a request head. It is generous because browsers send the cookies of every
/// service on the same host.
pub(super) const REQUEST_SIZE_MAX: usize = 16 * 1024;

/// The content security policy. Pages may load resources only from this port, and may not be
/// framed.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
                              connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The status of a response that asks for credentials.
pub(super) const UNAUTHORIZED: &str = "401 Unauthorized";

/// The header fields that make a browser ask for a user name and a password.
const CHALLENGE: &str = "www-authenticate: Basic realm=\"riverrun\", charset=\"UTF-8\"\r\n";

/// The maximum number of header fields in a request.
const HEADERS_MAX: usize = 128;

/// The result of parsing the bytes received so far.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Parsed {
    /// The request is not complete yet.
    Partial,
    Complete(HttpRequest),
    /// The path does not have this method.
    MethodNotAllowed,
    /// The head has too many bytes or too many fields.
    TooLarge,
    /// The input is not HTTP.
    Malformed,
}

/// The parts of an HTTP request that the admin port uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HttpRequest {
    /// The path, without the query string.
    pub(crate) path: String,
    /// The query string, without the `?`.
    pub(super) query: String,
    /// The `Host` header, without the port.
    pub(crate) host: String,
    /// The `Authorization` header.
    pub(super) authorization: Option<Secret>,
    pub(crate) part: Part,
}

/// The part of a response that the client requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The head and the body, for GET.
    Whole,
    /// Only the head, for HEAD.
    Head,
}

/// Parses a request head.
pub(super) fn parse(bytes: &[u8]) -> Parsed {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut headers);
    match request.parse(bytes) {
        Ok(httparse::Status::Partial) if bytes.len() < REQUEST_SIZE_MAX => Parsed::Partial,
        Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => Parsed::TooLarge,
        Ok(httparse::Status::Complete(_)) => {
            let path = path_of(request.path.unwrap_or_default());
            let (path, query) = path.split_once('?').unwrap_or((path, ""));
            let (part, path) = match (request.method, path) {
                (Some("GET"), _) | (Some("OPTIONS"), "/livez" | "/readyz" | "/healthz") => {
                    (Part::Whole, path)
                }
                (Some("HEAD"), _) => (Part::Head, path),
                // HAProxy checks a server with `OPTIONS /` unless it is given a path.
                (Some("OPTIONS"), "/" | "*") => (Part::Whole, "/readyz"),
                _ => return Parsed::MethodNotAllowed,
            };
            let (path, query) = (path.to_owned(), query.to_owned());
            let header = |name| {
                let mut headers = request.headers.iter();
                let found = headers.find(|header| header.name.eq_ignore_ascii_case(name));
                found.map(|it| String::from_utf8_lossy(it.value))
            };
            let host = header("host").unwrap_or_default();
            Parsed::Complete(HttpRequest {
                path,
                query,
                host: without_port(host.trim()).to_owned(),
                authorization: header("authorization").map(Secret::new),
                part,
            })
        }
        Err(_) => Parsed::Malformed,
    }
}

/// Strips the port from a host, and the brackets from an IPv6 address.
fn without_port(host: &str) -> &str {
    if let Some(rest) = host.strip_prefix('[') {
        return rest.split(']').next().unwrap_or(rest);
    }
    host.split(':').next().unwrap_or(host)
}

/// Returns the path and query of a request target. A proxy may send the target as an absolute URL.
fn path_of(target: &str) -> &str {
    match target.strip_prefix("http://") {
        Some(rest) => rest.find('/').map_or("/", |start| &rest[start..]),
        None => target,
    }
}

/// The content of an `Authorization` header.
#[cfg_attr(test, derive(Debug, PartialEq))]
pub(super) enum Credentials<'a> {
    Basic { user: String, password: String },
    Bearer(&'a str),
}

impl<'a> Credentials<'a> {
    pub(super) fn parse(header: &'a str) -> Option<Self> {
        let (scheme, value) = header.trim().split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::Bearer(value.trim()));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let decoded = BASE64_STANDARD.decode(value.trim()).ok()?;
        let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
        let (user, password) = (user.to_owned(), password.to_owned());
        Some(Self::Basic { user, password })
    }
}

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct Response {
    /// The status code and reason phrase.
    pub(crate) status: &'static str,
    pub(super) content_type: &'static str,
    pub(crate) body: Bytes,
}

impl Response {
    /// Creates a plain-text response.
    pub(crate) fn text(status: &'static str, body: impl Into<Bytes>) -> Self {
        Self {
            status,
            content_type: "text/plain; charset=utf-8",
            body: body.into(),
        }
    }

    pub(super) fn json(status: &'static str, document: &serde_json::Value) -> Self {
        Self {
            status,
            content_type: "application/json",
            body: document.to_string().into(),
        }
    }

    /// Serializes the head, followed by the body unless the request was HEAD.
    pub(super) fn into_pieces(self, part: Part) -> Vec<Bytes> {
        let Self {
            status,
            content_type,
            body,
        } = self;
        let challenge = if status == UNAUTHORIZED {
            CHALLENGE
        } else {
            ""
        };
        // `allow` is required in a 405 response and harmless in all others.
        let head = format!(
            "HTTP/1.1 {status}\r\ncontent-type: {content_type}\r\ncontent-length: {}\r\n\
             allow: GET, HEAD\r\ncache-control: no-store\r\nx-content-type-options: nosniff\r\n\
             content-security-policy: {CONTENT_POLICY}\r\n{challenge}connection: close\r\n\r\n",
            body.len()
        );
        let mut pieces = vec![Bytes::from(head)];
        pieces.extend((part == Part::Whole).then_some(body));
        pieces
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn complete(path: &str, part: Part) -> Parsed {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let (path, query) = (path.to_owned(), query.to_owned());
        let host = String::new();
        Parsed::Complete(HttpRequest {
            path,
            query,
            host,
            authorization: None,
            part,
        })
    }

    #[test]
    fn requests_are_parsed_incrementally() {
        let whole = b"GET /metrics?x=1 HTTP/1.1\r\n\r\n";
        for end in 0..whole.len() {
            assert_eq!(parse(&whole[..end]), Parsed::Partial, "{end} bytes");
        }
        assert_eq!(parse(whole), complete("/metrics?x=1", Part::Whole));
        let head = parse(b"HEAD /readyz HTTP/1.0\r\n\r\n");
        assert_eq!(head, complete("/readyz", Part::Head));
        assert_eq!(parse(b"POST / HTTP/1.1\r\n\r\n"), Parsed::MethodNotAllowed);
        assert_eq!(parse(b"\0\0\0\x10nonsense\r\n\r\n"), Parsed::Malformed);
    }

    #[test]
    fn options_is_a_health_check_and_reads_nothing_else() {
        let options = |path| parse(format!("OPTIONS {path} HTTP/1.0\r\n\r\n").as_bytes());
        for path in ["/livez", "/readyz", "/healthz?a"] {
            assert_eq!(options(path), complete(path, Part::Whole));
        }
        for path in ["/", "*"] {
            assert_eq!(options(path), complete("/readyz", Part::Whole));
        }
        for path in ["/metrics", "/api/topics"] {
            assert_eq!(options(path), Parsed::MethodNotAllowed);
        }
    }

    #[test]
    fn a_target_may_be_an_absolute_url() {
        for (target, path) in [
            ("http://127.0.0.1:9/metrics?a=/b", "/metrics?a=/b"),
            ("http://host", "/"),
            ("/healthz", "/healthz"),
        ] {
            let request = format!("GET {target} HTTP/1.1\r\n\r\n");
            assert_eq!(parse(request.as_bytes()), complete(path, Part::Whole));
        }
    }

    #[test]
    fn the_port_is_stripped_from_the_host() {
        for (host, want) in [
            ("a:1", "a"),
            ("[::1]:80", "::1"),
            ("[::1]", "::1"),
            ("127.0.0.1", "127.0.0.1"),
        ] {
            let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n");
            let Parsed::Complete(parsed) = parse(request.as_bytes()) else {
                panic!("{host}");
            };
            assert_eq!(parsed.host, want);
        }
    }

    #[test]
    fn an_oversized_head_is_rejected() {
        let endless = format!("GET / HTTP/1.1\r\ncookie: {}", "a".repeat(REQUEST_SIZE_MAX));
        assert_eq!(parse(endless.as_bytes()), Parsed::TooLarge);
        let fields = "a: b\r\n".repeat(HEADERS_MAX + 1);
        let many = format!("GET / HTTP/1.1\r\n{fields}\r\n");
        assert_eq!(parse(many.as_bytes()), Parsed::TooLarge);
    }

    #[test]
    fn a_head_response_has_the_content_length_but_no_body() {
        let pieces = |part| Response::text("200 OK", "ok\n").into_pieces(part);
        let (whole, head) = (pieces(Part::Whole), pieces(Part::Head));
        assert_eq!(whole.len(), 2);
        assert_eq!(head, whole[..1]);
        let head = std::str::from_utf8(&head[0]).unwrap();
        assert!(head.contains("content-length: 3\r\n"), "{head}");
    }

    proptest! {
        #[test]
        fn basic_credentials_round_trip(user in "[^:]{0,9}", password in "\\PC{0,9}") {
            let header = sasl::oauth::basic_authorization(&user, &password);
            let other = format!("Digest {password}");
            prop_assert_eq!(Credentials::parse(&other), None);
            let want = Credentials::Basic { user, password };
            prop_assert_eq!(Credentials::parse(header.expose()), Some(want));
        }

        #[test]
        fn a_head_keeps_its_path_query_and_authorization(
            path in "/[a-z/%.]{0,9}",
            query in "[a-z=&?/]{0,9}",
            field in "(?i)authorization".prop_filter("ASCII", |it| it.is_ascii()),
            value in "[!-~]{1,20}",
        ) {
            let head = format!("GET {path}?{query} HTTP/1.1\r\n{field}: {value}\r\n\r\n");
            let (host, authorization) = (String::new(), Some(Secret::new(value)));
            let want = HttpRequest { path, query, host, authorization, part: Part::Whole };
            prop_assert_eq!(parse(head.as_bytes()), Parsed::Complete(want));
        }
    }
}
