//! The sans-IO state of one broker connection: version negotiation, and matching responses to
//! requests.
//!
//! The owner of the socket moves the bytes. Outgoing frames include their length prefix, and
//! incoming frames must have it removed. Start with [`Connection::start_negotiation`], then call
//! [`Connection::request`] for each request and [`Connection::handle_response`] for each frame.
//!
//! Invariants:
//! 1. Responses arrive in request order. The protocol guarantees this, and the connection checks
//!    it.
//! 2. Only ApiVersions requests are sent until the broker's versions are known.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use types::{CollectMap, ErrorCode};
use wire::api::{Api, ApiKey, VersionRange};
use wire::header::ResponseHeader;
use wire::messages::api_versions;
use wire::primitive::Text;
use wire::{Call, Message, frame};

use crate::error::{BrokerError, Error};

/// Version 5 of ApiVersions only adds fields that this client does not set, and would cost a round
/// trip with older brokers.
const NEGOTIATION_VERSION: i16 = 4;

/// The client software name sent in ApiVersions requests.
const SOFTWARE_NAME: &str = "riverrun";
const SOFTWARE_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The protocol state of a connection, without the socket.
#[derive(Debug)]
pub struct Connection {
    client_id: Option<Text>,
    versions: Option<Versions>,
    correlation_next: i32,
    in_flight: VecDeque<InFlightRequest>,
}

#[derive(Clone, Copy, Debug)]
struct InFlightRequest {
    correlation_id: i32,
    api: &'static Api,
    version: i16,
}

/// An encoded request that is ready to be written to the socket.
#[derive(Clone, Debug)]
pub struct Outgoing {
    pub correlation_id: i32,
    pub version: i16,
    /// The buffers that make up the frame, including its length prefix.
    pub pieces: Vec<Bytes>,
}

/// The next step after an ApiVersions response.
#[derive(Clone, Debug)]
pub enum Negotiation {
    /// The broker does not support that version of ApiVersions. Send this older request instead.
    Retry(Outgoing),
    /// The broker's versions are known, and the connection can be used.
    Ready,
}

/// A response whose body has not been decoded yet.
#[derive(Clone, Debug)]
pub struct ClientResponse {
    pub correlation_id: i32,
    /// The API of the request.
    pub key: ApiKey,
    /// The version of the request.
    pub version: i16,
    pub body: Bytes,
}

impl ClientResponse {
    /// Decodes the body as the response to a request of type `C`. Fails if the body is malformed or
    /// belongs to another API.
    pub fn decode<C: Call>(&self) -> Result<C::Response, Error> {
        if self.key != C::KEY {
            return Err(Error::WrongApi {
                got: self.key,
                want: C::KEY,
            });
        }
        Ok(C::Response::decode(&self.body, self.version)?)
    }
}

impl Connection {
    pub fn new(client_id: &str) -> Self {
        Self {
            client_id: Text::new(Bytes::copy_from_slice(client_id.as_bytes())),
            versions: None,
            correlation_next: 0,
            in_flight: VecDeque::new(),
        }
    }

    /// Returns the broker's supported versions, once negotiation has finished.
    pub fn versions(&self) -> Option<&Versions> {
        self.versions.as_ref()
    }

    /// Returns the number of requests that are waiting for a response.
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Encodes an ApiVersions request in the newest version that this client uses. Fails if the
    /// client ID is longer than 32,767 bytes.
    pub fn start_negotiation(&mut self) -> Result<Outgoing, Error> {
        self.negotiate_in(NEGOTIATION_VERSION)
    }

    fn negotiate_in(&mut self, version: i16) -> Result<Outgoing, Error> {
        let request = api_versions::Request {
            client_software_name: SOFTWARE_NAME.to_owned(),
            client_software_version: SOFTWARE_VERSION.to_owned(),
            ..Default::default()
        };
        self.send(&request, version, ExpectResponse::Yes)
    }

    /// Handles an ApiVersions response. Fails with [`Error::Refused`] if the broker supports none
    /// of this client's ApiVersions versions, and otherwise like [`Self::handle_response`].
    pub fn continue_negotiation(&mut self, frame: &Bytes) -> Result<Negotiation, Error> {
        let received = self.handle_response(frame)?;
        let unsupported = ErrorCode::UnsupportedVersion.code();
        // An `UNSUPPORTED_VERSION` response is always encoded in version 0.
        let refused = received.body.first_chunk() == Some(&unsupported.to_be_bytes());
        let version = if refused { 0 } else { received.version };
        let response = api_versions::Response::decode(&received.body, version)?;
        let versions = Versions::of(&response);
        if refused {
            // Brokers that predate KIP-511 do not list their versions in this error response.
            let next = versions.choose(ApiKey::ApiVersions, received.version - 1);
            let next = next.unwrap_or(0);
            if next < received.version {
                return Ok(Negotiation::Retry(self.negotiate_in(next)?));
            }
        }
        BrokerError::check(response.error_code, None)
            .map_err(|refusal| Error::refused(ApiKey::ApiVersions.to_string(), refusal))?;
        self.versions = Some(versions);
        Ok(Negotiation::Ready)
    }

    /// Encodes a request in the highest version that both sides support. Fails if there is no such
    /// version or the request cannot be expressed in it.
    pub fn request<C: Call>(&mut self, message: &C) -> Result<Outgoing, Error> {
        self.request_at_most(message, i16::MAX)
    }

    /// Like [`Self::request`], but uses a version no higher than `version_max`.
    pub fn request_at_most<C: Call>(
        &mut self,
        message: &C,
        version_max: i16,
    ) -> Result<Outgoing, Error> {
        let version = self.choose(C::KEY, version_max)?;
        self.send(message, version, ExpectResponse::Yes)
    }

    /// Encodes a request that gets no response, which means a Produce request with `acks=0`.
    pub fn request_without_response<C: Call>(
        &mut self,
        message: &C,
        version_max: i16,
    ) -> Result<Outgoing, Error> {
        let version = self.choose(C::KEY, version_max)?;
        self.send(message, version, ExpectResponse::No)
    }

    /// Matches an incoming frame with the oldest request in flight. Fails if the header is
    /// malformed or has the wrong correlation ID, after which the connection must be closed.
    pub fn handle_response(&mut self, frame: &Bytes) -> Result<ClientResponse, Error> {
        let oldest = self.in_flight.pop_front();
        let Some(oldest) = oldest else {
            let got = frame.first_chunk().map_or(0, |id| i32::from_be_bytes(*id));
            return Err(Error::UnexpectedResponse { got, want: None });
        };
        let (header, body) = ResponseHeader::parse(frame, oldest.api, oldest.version)?;
        if header.correlation_id != oldest.correlation_id {
            return Err(Error::UnexpectedResponse {
                got: header.correlation_id,
                want: Some(oldest.correlation_id),
            });
        }
        Ok(ClientResponse {
            correlation_id: oldest.correlation_id,
            key: oldest.api.key,
            version: oldest.version,
            body,
        })
    }

    fn choose(&self, key: ApiKey, version_max: i16) -> Result<i16, Error> {
        let versions = self.versions.as_ref(); // invariant 2
        let version = versions.and_then(|versions| versions.choose(key, version_max));
        version.ok_or(Error::UnsupportedApi { key })
    }

    fn send<C: Call>(
        &mut self,
        message: &C,
        version: i16,
        expect: ExpectResponse,
    ) -> Result<Outgoing, Error> {
        let correlation_id = self.correlation_next;
        let pieces = frame::request(message, version, correlation_id, self.client_id.as_ref())?;
        self.correlation_next = correlation_id.wrapping_add(1);
        if expect == ExpectResponse::Yes {
            self.in_flight.push_back(InFlightRequest {
                correlation_id,
                api: C::KEY.api(),
                version,
            });
        }
        Ok(Outgoing {
            correlation_id,
            version,
            pieces,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ExpectResponse {
    Yes,
    No,
}

/// The API versions that one broker supports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions(BTreeMap<i16, VersionRange>);

impl Versions {
    pub fn of(response: &api_versions::Response) -> Self {
        let ranges = response.api_keys.iter().map(|api| {
            let range = VersionRange {
                min: api.min_version,
                max: api.max_version,
            };
            (api.api_key, range)
        });
        Self(ranges.collect_map())
    }

    /// Returns the highest version, no higher than `version_max`, that both sides support.
    pub fn choose(&self, key: ApiKey, version_max: i16) -> Option<i16> {
        let ours = key.api().served;
        let ours = VersionRange {
            min: ours.min,
            max: ours.max.min(version_max),
        };
        if ours.min > ours.max {
            return None;
        }
        if key.is_private() {
            // No broker advertises it, and one that lacks it closes the connection.
            return Some(ours.min);
        }
        ours.highest_common(*self.0.get(&key.wire())?)
    }
}

#[cfg(test)]
mod tests {
    use wire::messages::{list_offsets, metadata};

    use super::*;

    /// Encodes a response frame without its length prefix, as the socket's owner would pass it in.
    fn response_frame<M: Message>(correlation_id: i32, message: &M, version: i16) -> Bytes {
        let header = ResponseHeader { correlation_id };
        let whole = frame::response(header, message, version).unwrap().concat();
        Bytes::from(whole).slice(frame::LENGTH_SIZE..)
    }

    fn advertising(highest: i16) -> api_versions::Response {
        let mut response = api_versions::Response::advertising(4, Vec::new());
        for api in &mut response.api_keys {
            api.max_version = api.max_version.min(highest);
        }
        response
    }

    fn ready(highest: i16) -> Connection {
        let mut connection = Connection::new("test");
        let request = connection.start_negotiation().unwrap();
        let frame = response_frame(
            request.correlation_id,
            &advertising(highest),
            request.version,
        );
        assert!(matches!(
            connection.continue_negotiation(&frame),
            Ok(Negotiation::Ready)
        ));
        connection
    }

    #[test]
    fn negotiation_falls_back_to_the_version_of_an_older_broker() {
        let mut connection = Connection::new("test");
        let first = connection.start_negotiation().unwrap();
        assert_eq!(first.version, 4);
        let refusal = api_versions::Response {
            error_code: 35,
            api_keys: vec![api_versions::ApiVersion {
                api_key: 18,
                min_version: 0,
                max_version: 2,
            }],
            ..Default::default()
        };
        let Ok(Negotiation::Retry(second)) =
            connection.continue_negotiation(&response_frame(0, &refusal, 0))
        else {
            panic!("expected a retry in an older version")
        };
        assert_eq!((second.version, second.correlation_id), (2, 1));
        let frame = response_frame(1, &advertising(2), 2);
        assert!(matches!(
            connection.continue_negotiation(&frame),
            Ok(Negotiation::Ready)
        ));
    }

    #[test]
    fn negotiation_fails_if_the_broker_rejects_every_version() {
        let mut connection = Connection::new("test");
        connection.start_negotiation().unwrap();
        let refusal = api_versions::Response {
            error_code: 35,
            ..Default::default()
        };
        let again = connection.continue_negotiation(&response_frame(0, &refusal, 0));
        assert!(matches!(
            again,
            Ok(Negotiation::Retry(Outgoing { version: 0, .. }))
        ));
        let failed = connection.continue_negotiation(&response_frame(1, &refusal, 0));
        assert!(matches!(failed, Err(Error::Refused { .. })));
    }

    #[test]
    fn requests_are_written_in_the_highest_common_version() {
        let mut connection = ready(9);
        let request = metadata::Request::default();
        assert_eq!(connection.request(&request).unwrap().version, 9);
        assert_eq!(connection.request_at_most(&request, 7).unwrap().version, 7);
    }

    #[test]
    fn nothing_is_sent_before_the_versions_are_known() {
        let mut connection = Connection::new("test");
        let sent = connection.request(&metadata::Request::default());
        assert!(matches!(
            sent,
            Err(Error::UnsupportedApi {
                key: ApiKey::Metadata
            })
        ));
    }

    #[test]
    fn responses_are_matched_in_request_order() {
        let mut connection = ready(i16::MAX);
        let metadata = connection.request(&metadata::Request::default()).unwrap();
        let offsets = connection
            .request(&list_offsets::Request::default())
            .unwrap();
        assert_eq!(connection.in_flight(), 2);
        let response = metadata::Response {
            controller_id: 7,
            ..Default::default()
        };
        let frame = response_frame(metadata.correlation_id, &response, metadata.version);
        let received = connection.handle_response(&frame).unwrap();
        assert_eq!(received.decode::<metadata::Request>().unwrap(), response);
        let other = received.decode::<list_offsets::Request>();
        assert!(matches!(other, Err(Error::WrongApi { .. })));
        let frame = response_frame(99, &list_offsets::Response::default(), offsets.version);
        let (got, want) = (99, Some(offsets.correlation_id));
        assert!(matches!(
            connection.handle_response(&frame),
            Err(Error::UnexpectedResponse { got: g, want: w }) if g == got && w == want
        ));
        assert!(matches!(
            connection.handle_response(&frame),
            Err(Error::UnexpectedResponse {
                got: 99,
                want: None
            })
        ));
    }

    #[test]
    fn a_request_without_a_response_is_not_in_flight() {
        let mut connection = ready(i16::MAX);
        let request = wire::messages::produce::Request::default();
        connection.request_without_response(&request, 12).unwrap();
        assert_eq!(connection.in_flight(), 0);
    }

    fn versions(min_version: i16, max_version: i16) -> Versions {
        let api = api_versions::ApiVersion {
            api_key: ApiKey::Fetch.wire(),
            min_version,
            max_version,
        };
        Versions::of(&api_versions::Response {
            api_keys: vec![api],
            ..Default::default()
        })
    }

    #[test]
    fn the_highest_common_version_is_chosen() {
        assert_eq!(versions(0, 11).choose(ApiKey::Fetch, i16::MAX), Some(11));
        assert_eq!(versions(0, 99).choose(ApiKey::Fetch, i16::MAX), Some(18));
        assert_eq!(versions(0, 99).choose(ApiKey::Fetch, 12), Some(12));
        assert_eq!(versions(13, 99).choose(ApiKey::Fetch, 12), None);
        assert_eq!(versions(0, 3).choose(ApiKey::Fetch, i16::MAX), None);
        assert_eq!(versions(0, 99).choose(ApiKey::Fetch, 1), None);
        assert_eq!(versions(0, 99).choose(ApiKey::Produce, i16::MAX), None);
    }
}
