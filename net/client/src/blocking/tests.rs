//! Tests the blocking calls against a mock broker that loses seeded requests and responses.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use types::ErrorCode;
use wire::api::ApiKey;
use wire::frame;
use wire::header::ResponseHeader;
use wire::messages::{api_versions, create_topics, metadata};

use super::{Admin, Cluster, ClusterOptions, Retries};
use crate::admin::NewTopic;
use crate::error::Error;
use crate::mutants::{self, Mutant};

/// A broker that can create the topic `t`.
#[derive(Debug, Default)]
struct Broker {
    has_topic: AtomicBool,
    /// One bit for each of the next requests, which is set if its connection closes.
    cuts: AtomicU64,
    /// Whether such a request is executed first.
    loses_responses: bool,
}

impl Broker {
    #[expect(clippy::disallowed_methods, reason = "the mock broker blocks")]
    fn connect(self: &Arc<Self>) -> Result<Cluster, Error> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let broker = Arc::clone(self);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let broker = Arc::clone(&broker);
                thread::spawn(move || broker.serve(stream?));
            }
        });
        let options = ClusterOptions {
            retry_backoff: Duration::from_millis(1),
            ..ClusterOptions::default()
        };
        Cluster::connect(&[&address], options)
    }

    fn serve(&self, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let mut length = [0; 4];
            stream.read_exact(&mut length)?;
            let mut request = vec![0; u32::from_be_bytes(length).try_into().unwrap()];
            stream.read_exact(&mut request)?;
            let cuts = self.cuts.load(SeqCst);
            self.cuts.store(cuts >> 1, SeqCst);
            let is_cut = cuts & 1 == 1;
            if is_cut && !self.loses_responses {
                return Ok(());
            }
            let response = self.execute(&request, stream.local_addr()?.port());
            if is_cut {
                return Ok(());
            }
            stream.write_all(&response.concat())?;
        }
    }

    fn execute(&self, request: &[u8], port: u16) -> Vec<Bytes> {
        let [key, version] = [0, 2].map(|at| i16::from_be_bytes([request[at], request[at + 1]]));
        let correlation_id = i32::from_be_bytes(request[4..8].try_into().unwrap());
        let header = ResponseHeader { correlation_id };
        let response = if key == ApiKey::ApiVersions.wire() {
            let versions = api_versions::Response::advertising(version, Vec::new());
            frame::response(header, &versions, version)
        } else if key == ApiKey::Metadata.wire() {
            frame::response(header, &self.metadata(port), version)
        } else {
            let existed = self.has_topic.swap(true, SeqCst);
            let code = existed.then_some(ErrorCode::TopicAlreadyExists);
            let created = create_topics::Response {
                topics: vec![create_topics::TopicResult {
                    name: "t".into(),
                    error_code: code.map_or(0, ErrorCode::code),
                    ..Default::default()
                }],
                ..Default::default()
            };
            frame::response(header, &created, version)
        };
        response.unwrap()
    }

    fn metadata(&self, port: u16) -> metadata::Response {
        let is_missing = !self.has_topic.load(SeqCst);
        let code = is_missing.then_some(ErrorCode::UnknownTopicOrPartition);
        metadata::Response {
            controller_id: 0,
            brokers: vec![metadata::Broker {
                host: "127.0.0.1".into(),
                port: port.into(),
                ..Default::default()
            }],
            topics: vec![metadata::Topic {
                name: Some("t".into()),
                error_code: code.map_or(0, ErrorCode::code),
                ..Default::default()
            }],
            ..Default::default()
        }
    }
}

/// Returns whether a topic's creation always has the right result, with up to three lost connections.
fn creations_are_right() -> Result<(), String> {
    let cases = (any::<[bool; 2]>(), prop::collection::vec(0..10_u32, 0..4));
    let config = Config {
        failure_persistence: None,
        ..Config::with_cases(64)
    };
    let result = TestRunner::new(config).run(&cases, |([existed, loses_responses], cuts)| {
        let broker = Arc::new(Broker {
            has_topic: existed.into(),
            cuts: cuts.iter().fold(0, |all, it| all | (1 << it)).into(),
            loses_responses,
        });
        let topic = NewTopic {
            name: "t".into(),
            partitions: None,
            replication: None,
            configs: [].into(),
        };
        let results = Admin::new(&mut broker.connect()?).create_topics(&[topic])?;
        prop_assert_eq!(results[0].1.is_ok(), !existed);
        prop_assert!(broker.has_topic.load(SeqCst));
        Ok(())
    });
    result.map_err(|error| error.to_string())
}

#[test]
fn a_topic_is_reported_as_created_unless_it_existed_whichever_connections_are_lost() {
    creations_are_right().unwrap();
}

#[test]
fn the_mutant_without_retries_is_caught() {
    mutants::choose(Some(Mutant::LostConnectionNotRetried));
    let found = creations_are_right();
    mutants::choose(None);
    assert!(found.unwrap_err().contains("the connection to"));
}

#[test]
fn a_caller_that_opts_out_gets_one_attempt_and_later_calls_retry_again() {
    let broker = Arc::<Broker>::default();
    let mut cluster = broker.connect().unwrap();
    broker.cuts.store(0b101, SeqCst);
    let refreshed = cluster.with_retries(Retries::Never, |it| it.refresh(None, false));
    assert!(refreshed.unwrap_err().is_connection_lost());
    cluster.refresh(None, false).unwrap();
    assert_eq!(cluster.lost_requests(ApiKey::Metadata), 2);
}
