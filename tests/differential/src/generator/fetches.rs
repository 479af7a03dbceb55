//! Fetch requests, including invalid offsets, long polls and fetch sessions.
//!
//! Records are only read from the stable topic, whose configs never change. In other topics, the
//! brokers may compress or timestamp batches differently.

use wire::api::ApiKey;

use super::maker::{Generator, kept_topic};
use crate::messages::Form;
use crate::script::{ADMIN_LINE, Due, FETCH_LINE, RUN};
use crate::tree::{Earlier, Tree, body};

/// A wait time that is longer than any run.
const FOR_EVER_MS: i32 = 600_000;

/// The Fetch versions without and with session support.
const SESSIONLESS: (i16, i16) = (4, 6);
const SESSIONS: (i16, i16) = (7, 18);

/// A fetch size limit that exceeds all the data that a script writes.
const SIZE_MAX: i32 = 1 << 24;

/// An offset beyond the end of every log.
const BEYOND: i64 = 1_000_000;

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
        match self.chance.below(6) {
            0..=2 => self.fetch_now(),
            3 => self.fetch_in_session(),
            _ => self.fetch_and_wait(),
        }
    }

    /// Adds a fetch that returns immediately.
    fn fetch_now(&mut self) {
        let version = self.fetch_version();
        let mut topics = Vec::new();
        if !self.chance.once_in(4) {
            let offset = self
                .chance
                .of(&[0, 0, self.kept_end, self.kept_end + 1, -1, -5]);
            let epoch = self.chance.of(&[-1, -1, 0, 1, -2]);
            topics.push(kept_wanted(offset, epoch));
        }
        for (name, _) in self.any_topics() {
            let partition = self.any_partition();
            topics.push(self.wanted(&name, partition, BEYOND, -1));
        }
        let body = fetch(topics, Vec::new(), 0, Session::none());
        self.push_fetch(ADMIN_LINE, version, body, Due::Now);
    }

    /// Adds a fetch that waits for new records, even if it also names an unknown or invalid topic.
    fn fetch_and_wait(&mut self) {
        let version = self.fetch_version();
        let mut topics = vec![kept_wanted(self.kept_end, -1)];
        match self.chance.below(4) {
            0 => topics.push(self.wanted(&format!("{RUN}-nowhere"), 0, 0, -1)),
            1 => topics.push(self.wanted("s/lash", 0, 0, -1)),
            _ => {}
        }
        let body = fetch(topics, Vec::new(), FOR_EVER_MS, Session::none());
        let parked = self.push_fetch(FETCH_LINE, version, body, Due::Released);
        self.write_kept(vec![parked]);
    }

    /// Opens a fetch session, uses it and closes it. Kafka would otherwise keep the session.
    fn fetch_in_session(&mut self) {
        let version = self.chance.version(SESSIONS.0, SESSIONS.1);
        let send = |generator: &mut Self, topics, forgotten, id: Tree, epoch| {
            let body = fetch(topics, forgotten, 0, Session { id, epoch });
            generator.push_fetch(ADMIN_LINE, version, body, Due::Now)
        };
        let first = vec![kept_wanted(0, -1)];
        let opened = send(self, first, Vec::new(), Tree::Int(0), 0);
        let id: Tree = Earlier {
            step: opened,
            path: "session_id".to_owned(),
        }
        .into();
        let mut epoch = 1;
        for _ in 0..self.chance.below(4) {
            let (mut topics, mut forgotten) = (Vec::new(), Vec::new());
            let mut claimed = epoch;
            match self.chance.below(6) {
                0 => topics.push(kept_wanted(self.kept_end, -1)),
                1 => topics.push(self.wanted(&format!("{RUN}-nowhere"), 0, 0, -1)),
                2 => forgotten.push(kept_forgotten()),
                3 => claimed = self.chance.of(&[epoch + 1, i32::MAX]),
                4 => {
                    self.write_kept(Vec::new());
                }
                _ => {}
            }
            send(self, topics, forgotten, id.clone(), claimed);
            epoch += i32::from(claimed == epoch);
        }
        send(self, Vec::new(), Vec::new(), id, -1);
    }

    fn fetch_version(&mut self) -> i16 {
        let versions = self.chance.of(&[SESSIONLESS, SESSIONS]);
        self.chance.version(versions.0, versions.1)
    }

    fn push_fetch(&mut self, line: usize, version: i16, body: Tree, due: Due) -> usize {
        let form = Form {
            key: ApiKey::Fetch,
            version,
        };
        self.push(line, form, body, due, Vec::new())
    }

    /// Produces records to the stable topic, which releases the fetches in `releases`.
    fn write_kept(&mut self, releases: Vec<usize>) {
        let (records, count) = self.batch();
        self.kept_end += count;
        let partition = body! { index: 0, records: records };
        let topic = body! {
            name: kept_topic(), topic_id: kept_id(), partition_data: vec![partition],
        };
        let versions = Form::versions(ApiKey::Produce);
        let form = Form {
            key: ApiKey::Produce,
            version: self.chance.version(versions.min, versions.max),
        };
        let body = body! { acks: -1, timeout_ms: 20_000, topic_data: vec![topic] };
        self.push(ADMIN_LINE, form, body, Due::Now, releases);
    }

    fn wanted(&self, name: &str, partition: i32, offset: i64, epoch: i32) -> Tree {
        wanted(name.to_owned(), self.id_of(name), partition, offset, epoch)
    }
}

/// Returns a reference to the ID of the stable topic, which the first step creates.
fn kept_id() -> Tree {
    Earlier {
        step: 0,
        path: "topics.0.topic_id".to_owned(),
    }
    .into()
}

fn kept_wanted(offset: i64, epoch: i32) -> Tree {
    wanted(kept_topic(), kept_id(), 0, offset, epoch)
}

fn kept_forgotten() -> Tree {
    body! { topic: kept_topic(), topic_id: kept_id(), partitions: vec![0] }
}

fn wanted(name: String, id: Tree, partition: i32, offset: i64, epoch: i32) -> Tree {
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
