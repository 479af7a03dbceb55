//! Commands whose connection closes at the first request of each API, as it does if a broker
//! restarts at that moment.

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use wire::api::ApiKey;

use crate::support::acls::{AUTHORIZER, SUPER_USER};
use crate::support::cli::stderr;
use crate::support::process::output_with_input;
use crate::support::{Node, Scratch, riverrun};

const ACL: &str = "--principal alice --operation read --topic t";

/// What is lost with a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    Request,
    /// The broker executes the request.
    Response,
}

/// A node behind a proxy that closes connections.
struct Cutter {
    address: SocketAddr,
    /// The APIs whose first request of the current command has been cut.
    cut: Arc<Mutex<BTreeSet<i16>>>,
    _node: Node,
    _scratch: Scratch,
}

impl Cutter {
    fn start(loss: Loss) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let scratch = Scratch::new(&format!("cli-lost-{loss:?}"));
        let node = Node::dev(scratch.path())
            .set(&format!("advertised={address}"))
            .set(AUTHORIZER)
            .set(SUPER_USER)
            .start();
        let cut = Arc::<Mutex<BTreeSet<i16>>>::default();
        let (shared, broker) = (Arc::clone(&cut), node.address());
        thread::spawn(move || {
            for client in listener.incoming() {
                let cut = Arc::clone(&shared);
                thread::spawn(move || relay(client?, broker, loss, &cut));
            }
        });
        Self {
            address,
            cut,
            _node: node,
            _scratch: scratch,
        }
    }

    /// Returns the exit code and all output of a command, which must have used `key`.
    fn run(&self, key: ApiKey, args: &str, input: &str) -> (Option<i32>, String) {
        self.cut.lock().unwrap().clear();
        let mut command = riverrun(&format!("{args} -b {}", self.address));
        let output = output_with_input(&mut command, input.as_bytes());
        let text = String::from_utf8_lossy(&output.stdout).into_owned() + &stderr(&output);
        let is_cut = self.cut.lock().unwrap().contains(&key.wire());
        assert!(is_cut, "{args} has not sent {key}: {text}");
        (output.status.code(), text)
    }

    fn succeeds(&self, key: ApiKey, args: &str, want: &str) -> String {
        self.succeeds_with(key, args, "", want)
    }

    fn succeeds_with(&self, key: ApiKey, args: &str, input: &str, want: &str) -> String {
        let (code, text) = self.run(key, args, input);
        assert!(code == Some(0) && text.contains(want), "{args}: {text}");
        text
    }

    fn fails(&self, key: ApiKey, args: &str, want: &str) {
        let (code, text) = self.run(key, args, "");
        assert!(code == Some(1) && text.contains(want), "{args}: {text}");
    }
}

/// Passes on one request at a time. The commands send none that has no response.
fn relay(
    mut client: TcpStream,
    broker: SocketAddr,
    loss: Loss,
    cut: &Mutex<BTreeSet<i16>>,
) -> io::Result<()> {
    let mut broker = TcpStream::connect(broker)?;
    loop {
        let request = read_frame(&mut client)?;
        let key = i16::from_be_bytes([request[4], request[5]]);
        let is_first = cut.lock().unwrap().insert(key);
        if is_first && loss == Loss::Request {
            return client.shutdown(Shutdown::Both);
        }
        broker.write_all(&request)?;
        let response = read_frame(&mut broker)?;
        if is_first {
            return client.shutdown(Shutdown::Both);
        }
        client.write_all(&response)?;
    }
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = length.to_vec();
    frame.resize(4 + usize::try_from(u32::from_be_bytes(length)).unwrap(), 0);
    stream.read_exact(&mut frame[4..])?;
    Ok(frame)
}

fn use_records(it: &Cutter) {
    it.succeeds(ApiKey::CreateTopics, "topic create t", "created t");
    it.succeeds_with(
        ApiKey::InitProducerId,
        "produce t -p 0",
        "one\n",
        "offset 0",
    );
    let transactional = "produce t -p 0 --transactional-id x";
    it.succeeds_with(ApiKey::EndTxn, transactional, "two\n", "offset 1");
    let consumed = it.succeeds(ApiKey::Fetch, "consume t --exit", "");
    assert_eq!(consumed, "one\ntwo\n");
    it.succeeds(ApiKey::ListTransactions, "txn list", "");
    it.succeeds(ApiKey::DescribeTransactions, "txn describe x", "Commit");
    it.succeeds(
        ApiKey::OffsetCommit,
        "consume t --group g --exit",
        "one\ntwo\n",
    );
    let again = it.succeeds(ApiKey::LeaveGroup, "consume t --group g --exit", "");
    assert_eq!(again, "", "the commit has been lost");
    it.succeeds(ApiKey::ListGroups, "group list", "g");
    it.succeeds(ApiKey::DescribeGroups, "group describe g", "Empty");
    it.succeeds(ApiKey::OffsetFetch, "group lag g", "t");
    let reset = "group reset g --all-topics --to-earliest --execute";
    it.succeeds(ApiKey::OffsetCommit, reset, "");
    it.succeeds(ApiKey::DeleteGroups, "group delete g", "deleted g");
    it.fails(ApiKey::DeleteGroups, "group delete g", "g");
    it.succeeds(
        ApiKey::DeleteRecords,
        "topic trim t --before end --execute",
        "",
    );
}

fn administer(it: &Cutter) {
    it.fails(
        ApiKey::CreateTopics,
        "topic create t",
        "TOPIC_ALREADY_EXISTS",
    );
    let grow = "topic alter t --partitions 9";
    it.succeeds(ApiKey::CreatePartitions, grow, "9 partitions");
    it.fails(ApiKey::CreatePartitions, grow, "INVALID_PARTITIONS");
    let configure = "config set --topic t retention.ms=1d";
    it.succeeds(ApiKey::IncrementalAlterConfigs, configure, "retention.ms");
    it.succeeds(ApiKey::ListOffsets, "topic describe t", "retention.ms");
    it.succeeds(ApiKey::Metadata, "topic list", "t");
    it.succeeds(ApiKey::DescribeQuorum, "cluster describe", "controller");
    it.succeeds(ApiKey::DescribeLogDirs, "cluster health", "");
    let limit = "quota set --user alice producer_byte_rate=1000000";
    it.succeeds(ApiKey::AlterClientQuotas, limit, "");
    it.succeeds(ApiKey::DescribeClientQuotas, "quota list", "alice");
    let users = ApiKey::AlterUserScramCredentials;
    it.succeeds_with(
        users,
        "user add alice --mechanism SCRAM-SHA-256",
        "secret",
        "alice",
    );
    let removed = it.succeeds(users, "user remove alice", "SCRAM-SHA-256");
    assert!(!removed.contains("SCRAM-SHA-512"), "{removed}");
    it.fails(users, "user remove alice", "no such credential");
    it.succeeds(ApiKey::CreateAcls, &format!("acl add {ACL}"), "added");
    it.succeeds(ApiKey::DeleteAcls, &format!("acl remove {ACL}"), "removed");
    it.fails(
        ApiKey::DeleteAcls,
        &format!("acl remove {ACL}"),
        "no such ACL",
    );
    let file = "[[topics]]\nname = \"u\"\n";
    it.succeeds_with(ApiKey::CreateTopics, "apply -", file, "u");
    it.succeeds(ApiKey::DeleteTopics, "topic delete t", "deleted t");
    it.fails(ApiKey::DeleteTopics, "topic delete t", "t");
    it.succeeds_with(
        ApiKey::DeleteTopics,
        "apply - --delete-topics",
        "topics = []",
        "u",
    );
}

#[test]
fn commands_repeat_a_request_that_is_lost() {
    let cutter = Cutter::start(Loss::Request);
    use_records(&cutter);
    administer(&cutter);
}

#[test]
fn commands_report_the_right_result_if_a_response_is_lost() {
    let cutter = Cutter::start(Loss::Response);
    use_records(&cutter);
    administer(&cutter);
}
