//! Fetch requests, including invalid offsets, long polls and fetch sessions.
//!
//! Records are only read from the stable topic, whose configs never change. In other topics, the
//! brokers may compress or timestamp batches differently.

use wire::api::ApiKey;

use super::state::{Generator, stable_topic};
use crate::messages::VersionedApi;
use crate::script::{ADMIN_CONNECTION, Due, FETCH_CONNECTION, RUN};
use crate::tree::{ResponseRef, Tree, body};

/// A wait time that is longer than any run.
const FOREVER_MS: i32 = 600_000;

/// The Fetch versions without and with session support.
const SESSIONLESS: (i16, i16) = (4, 6);
const SESSIONS: (i16, i16) = (7, 18);

/// A fetch size limit that exceeds all the data that a script writes.
const SIZE_MAX: i32 = 1 << 24;

/// An offset beyond the end of every log.
const OFFSET_BEYOND_END: i64 = 1_000_000;

/// The session fields of a Fetch request.
struct Session {
    id: Tree,
    epoch: i32,
}

impl Session {
    const fn none() -> Self {
        Self {
            id: Tree::Int(0),
            epoch: -1,
        }
    }
}

impl Generator {
    /// Adds a random fetch scenario.
    pub(super) fn fetch_step(&mut self) {
        match self.rng.below(6) {
            0..=2 => self.fetch_now(),
            3 => self.fetch_in_session(),
            _ => self.fetch_and_wait(),
        }
    }

    /// Adds a fetch that returns immediately.
    fn fetch_now(&mut self) {
        let version = self.fetch_version();
        let mut topics = Vec::new();
        if !self.rng.once_in(4) {
            let offset = self
                .rng
                .choose(&[0, 0, self.stable_end, self.stable_end + 1, -1, -5]);
            let epoch = self.rng.choose(&[-1, -1, 0, 1, -2]);
            topics.push(stable_fetch_topic(offset, epoch));
        }
        for (name, _) in self.any_topics() {
            let partition = self.any_partition();
            topics.push(self.fetch_topic(&name, partition, OFFSET_BEYOND_END, -1));
        }
        let body = fetch(topics, Vec::new(), 0, Session::none());
        self.push_fetch(ADMIN_CONNECTION, version, body, Due::Now);
    }

    /// Adds a fetch that waits for new records, even if it also names an unknown or invalid topic.
    fn fetch_and_wait(&mut self) {
        let version = self.fetch_version();
        let mut topics = vec![stable_fetch_topic(self.stable_end, -1)];
        match self.rng.below(4) {
            0 => topics.push(self.fetch_topic(&format!("{RUN}-nowhere"), 0, 0, -1)),
            1 => topics.push(self.fetch_topic("s/lash", 0, 0, -1)),
            _ => {}
        }
        let body = fetch(topics, Vec::new(), FOREVER_MS, Session::none());
        let parked = self.push_fetch(FETCH_CONNECTION, version, body, Due::Released);
        self.produce_to_stable(vec![parked]);
    }

    /// Opens a fetch session, uses it and closes it. Kafka would otherwise keep the session.
    fn fetch_in_session(&mut self) {
        let version = self.version(SESSIONS.0, SESSIONS.1);
        let send = |generator: &mut Self, topics, forgotten, id: Tree, epoch| {
            let body = fetch(topics, forgotten, 0, Session { id, epoch });
            generator.push_fetch(ADMIN_CONNECTION, version, body, Due::Now)
        };
        let first = vec![stable_fetch_topic(0, -1)];
        let opened = send(self, first, Vec::new(), Tree::Int(0), 0);
        let id: Tree = ResponseRef {
            step: opened,
            path: "session_id".to_owned(),
        }
        .into();
        let mut epoch = 1;
        for _ in 0..self.rng.below(4) {
            let (mut topics, mut forgotten) = (Vec::new(), Vec::new());
            let mut claimed = epoch;
            match self.rng.below(6) {
                0 => topics.push(stable_fetch_topic(self.stable_end, -1)),
                1 => topics.push(self.fetch_topic(&format!("{RUN}-nowhere"), 0, 0, -1)),
                2 => forgotten.push(stable_forgotten_topic()),
                3 => claimed = self.rng.choose(&[epoch + 1, i32::MAX]),
                4 => {
                    self.produce_to_stable(Vec::new());
                }
                _ => {}
            }
            send(self, topics, forgotten, id.clone(), claimed);
            epoch += i32::from(claimed == epoch);
        }
        send(self, Vec::new(), Vec::new(), id, -1);
    }

    fn fetch_version(&mut self) -> i16 {
        let versions = self.rng.choose(&[SESSIONLESS, SESSIONS]);
        self.version(versions.0, versions.1)
    }

    fn push_fetch(&mut self, connection: usize, version: i16, body: Tree, due: Due) -> usize {
        let api = VersionedApi {
            key: ApiKey::Fetch,
            version,
        };
        self.push(connection, api, body, due, Vec::new())
    }

    /// Produces records to the stable topic, which releases the fetches in `releases`.
    fn produce_to_stable(&mut self, releases: Vec<usize>) {
        let (records, count) = self.batch();
        self.stable_end += count;
        let partition = body! { index: 0, records: records };
        let topic = body! {
            name: stable_topic(), topic_id: stable_topic_id(), partition_data: vec![partition],
        };
        let versions = VersionedApi::versions(ApiKey::Produce);
        let api = VersionedApi {
            key: ApiKey::Produce,
            version: self.version(versions.min, versions.max),
        };
        let body = body! { acks: -1, timeout_ms: 20_000, topic_data: vec![topic] };
        self.push(ADMIN_CONNECTION, api, body, Due::Now, releases);
    }

    fn fetch_topic(&self, name: &str, partition: i32, offset: i64, epoch: i32) -> Tree {
        fetch_topic(name.to_owned(), self.id_of(name), partition, offset, epoch)
    }
}

/// Returns a reference to the ID of the stable topic, which the first step creates.
fn stable_topic_id() -> Tree {
    ResponseRef {
        step: 0,
        path: "topics.0.topic_id".to_owned(),
    }
    .into()
}

fn stable_fetch_topic(offset: i64, epoch: i32) -> Tree {
    fetch_topic(stable_topic(), stable_topic_id(), 0, offset, epoch)
}

fn stable_forgotten_topic() -> Tree {
    body! { topic: stable_topic(), topic_id: stable_topic_id(), partitions: vec![0] }
}

fn fetch_topic(name: String, id: Tree, partition: i32, offset: i64, epoch: i32) -> Tree {
    let partition = body! {
        partition: partition, current_leader_epoch: epoch, fetch_offset: offset,
        partition_max_bytes: SIZE_MAX,
    };
    body! { topic: name, topic_id: id, partitions: vec![partition] }
}

fn fetch(topics: Vec<Tree>, forgotten: Vec<Tree>, wait_ms: i32, session: Session) -> Tree {
    body! {
        replica_id: -1, max_wait_ms: wait_ms, min_bytes: 1, max_bytes: SIZE_MAX,
        session_id: session.id, session_epoch: session.epoch,
        topics: topics, forgotten_topics_data: forgotten, rack_id: "",
    }
}
