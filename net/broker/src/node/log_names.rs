//! Finds the topics of logs in the metadata log of a node that need not be running.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::pin::Pin;

use controller::{Image, Record, snapshot};
use storage::{MetadataLog, OldLog, split_records};
use types::quorum::{EntryKind, LogContent, TermStart};
use types::{Incarnation, PartitionIndex, TopicId, TopicName, TopicPartition};

type Failure = Box<dyn Error>;

/// The topics and replicas at the end of a metadata log.
#[derive(Debug, Default)]
pub struct LogNames {
    topics: BTreeMap<TopicId, TopicName>,
    partitions: BTreeMap<Incarnation, TopicPartition>,
}

impl LogNames {
    /// Reads the metadata log in a data directory, if it has one. Changes no file.
    pub fn read(
        data_dir: &Path,
    ) -> Pin<Box<dyn Future<Output = Result<Option<Self>, Failure>> + '_>> {
        // Without the box, the caller's crate would compile the storage engine's futures again.
        Box::pin(async move {
            let content = MetadataLog::read(data_dir).await?;
            content.as_ref().map(Self::of).transpose()
        })
    }

    /// Includes the entries that may not be committed, because the commit index is stored late.
    fn of(content: &LogContent) -> Result<Self, Failure> {
        let mut image = match &content.snapshot.state[..] {
            [] => Image::empty(),
            state => snapshot::decode(state)?,
        };
        let data = (content.entries.iter()).filter(|it| it.kind == EntryKind::Data);
        for entry in data.filter(|it| TermStart::of_entry(it.id, &it.data).is_none()) {
            for bytes in split_records(&entry.data).ok_or("an entry is malformed")? {
                image.apply(&Record::decode(bytes)?)?;
            }
        }
        let mut names = Self::default();
        for topic in image.topics() {
            names.topics.insert(topic.id, topic.name.clone());
            let indexes = (0..).map_while(PartitionIndex::new);
            for (entry, partition) in topic.partitions.iter().zip(indexes) {
                let topic = topic.id;
                let id = TopicPartition { topic, partition };
                (names.partitions).extend(entry.replicas.iter().map(|it| (it.incarnation, id)));
            }
        }
        Ok(names)
    }

    /// Returns the partition of a log, which its directory shows if it has one.
    pub fn partition(&self, log: &OldLog) -> Option<TopicPartition> {
        let assigned = || self.partitions.get(&log.end.incarnation()).copied();
        log.id.map(|it| it.partition).or_else(assigned)
    }

    pub fn topic(&self, id: TopicId) -> Option<&TopicName> {
        self.topics.get(&id)
    }
}
