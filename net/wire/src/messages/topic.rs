//! Topic references, and the zero-copy topic iterators shared by the Produce and Fetch views.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use types::ids::TopicId;

use crate::primitive::{Checkpoint, Layout, Reader, Writer};
use crate::{Malformed, Unencodable};

const VALIDATED: &str = "the request was validated when the view was created";

/// A topic, identified by name in older API versions and by ID in newer ones (KIP-516).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopicRef<'a> {
    Name(Cow<'a, str>),
    Id(TopicId),
}

impl<'a> TopicRef<'a> {
    /// Decodes a topic name, or a topic ID from version `first_with_id` on.
    fn decode(
        reader: &mut Reader<'a>,
        layout: Layout,
        first_with_id: i16,
    ) -> Result<Self, Malformed> {
        if layout.version >= first_with_id {
            reader.array().map(|bytes| Self::Id(TopicId(bytes)))
        } else {
            reader.string(layout.flexible).map(Self::Name)
        }
    }

    /// Encodes the topic in the form in which it was decoded.
    pub(crate) fn encode(&self, writer: &mut Writer, layout: Layout) -> Result<(), Unencodable> {
        match self {
            Self::Name(name) => writer.nullable_string(Some(name), layout.flexible),
            Self::Id(id) => {
                writer.bytes(&id.0);
                Ok(())
            }
        }
    }

    /// Returns the minimum encoded size, in bytes.
    fn size_min(layout: Layout, first_with_id: i16) -> usize {
        match (layout.version >= first_with_id, layout.flexible) {
            (true, _) => 16,
            (false, true) => 1,
            (false, false) => 2,
        }
    }
}

impl fmt::Display for TopicRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Id(id) => id.fmt(f),
        }
    }
}

/// An element of a topic's partition array in a request view.
pub trait PartitionEntry: Sized {
    /// The first version of the API that identifies topics by ID.
    const TOPIC_ID_VERSION: i16;

    /// Returns the minimum encoded size, in bytes.
    fn entry_size_min(layout: Layout) -> usize;

    fn read_entry(reader: &mut Reader<'_>, layout: Layout) -> Result<Self, Malformed>;

    /// Validates an entry and advances past it.
    fn skip_entry(reader: &mut Reader<'_>, layout: Layout) -> Result<(), Malformed> {
        Self::read_entry(reader, layout).map(drop)
    }
}

/// The position and length of a topic array that has been validated.
#[derive(Clone, Debug)]
pub(crate) struct TopicArray<P> {
    start: Checkpoint,
    count: usize,
    /// The number of partitions in all topics.
    pub(crate) partition_count: usize,
    entry: PhantomData<P>,
}

impl<P: PartitionEntry> TopicArray<P> {
    /// Validates the array at the reader's position and advances past it.
    pub(crate) fn parse(reader: &mut Reader<'_>, layout: Layout) -> Result<Self, Malformed> {
        let element_size_min = TopicRef::size_min(layout, P::TOPIC_ID_VERSION) + 1;
        let count = reader.count(layout.flexible, element_size_min)?;
        let start = reader.checkpoint();
        let mut topics = Topics::<P>::new(reader.clone(), layout, count);
        let mut partition_count = 0;
        while let Some(topic) = topics.read()? {
            partition_count += topic.partitions.len();
        }
        *reader = topics.reader;
        Ok(Self {
            start,
            count,
            partition_count,
            entry: PhantomData,
        })
    }

    /// Returns an empty array, for versions that lack the field.
    pub(crate) fn empty(reader: &Reader<'_>) -> Self {
        Self {
            start: reader.checkpoint(),
            count: 0,
            partition_count: 0,
            entry: PhantomData,
        }
    }

    /// Iterates over the array. `body` and `layout` must be those that it was parsed with.
    pub(crate) fn topics<'a>(&self, body: &'a Bytes, layout: Layout) -> Topics<'a, P> {
        let reader = Reader::resume(body, self.start).expect(VALIDATED);
        Topics::new(reader, layout, self.count)
    }
}

/// An iterator over the topics of a request. Duplicate topics are not merged.
#[derive(Clone, Debug)]
pub struct Topics<'a, P> {
    reader: Reader<'a>,
    layout: Layout,
    left: usize,
    /// The partition count of the previous topic. These partitions must be skipped to reach the
    /// next topic.
    unread: Option<usize>,
    entry: PhantomData<P>,
}

impl<'a, P: PartitionEntry> Topics<'a, P> {
    fn new(reader: Reader<'a>, layout: Layout, count: usize) -> Self {
        Self {
            reader,
            layout,
            left: count,
            unread: None,
            entry: PhantomData,
        }
    }

    /// Reads the next topic. When this returns `None`, the reader is at the end of the array.
    fn read(&mut self) -> Result<Option<TopicView<'a, P>>, Malformed> {
        if let Some(unread) = self.unread.take() {
            for _ in 0..unread {
                P::skip_entry(&mut self.reader, self.layout)?;
            }
            self.reader.skip_tagged_fields(self.layout.flexible)?;
        }
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        let topic = TopicRef::decode(&mut self.reader, self.layout, P::TOPIC_ID_VERSION)?;
        let element_size_min = P::entry_size_min(self.layout);
        let count = self.reader.count(self.layout.flexible, element_size_min)?;
        self.unread = Some(count);
        let partitions = Partitions {
            reader: self.reader.clone(),
            layout: self.layout,
            left: count,
            entry: PhantomData,
        };
        Ok(Some(TopicView { topic, partitions }))
    }
}

impl<'a, P: PartitionEntry> Iterator for Topics<'a, P> {
    type Item = TopicView<'a, P>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            return None;
        }
        self.read().expect(VALIDATED)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<P: PartitionEntry> ExactSizeIterator for Topics<'_, P> {}

#[derive(Clone, Debug)]
pub struct TopicView<'a, P> {
    pub topic: TopicRef<'a>,
    pub partitions: Partitions<'a, P>,
}

/// An iterator over the partitions of one topic. Duplicate partitions are not merged.
#[derive(Clone, Debug)]
pub struct Partitions<'a, P> {
    reader: Reader<'a>,
    layout: Layout,
    left: usize,
    entry: PhantomData<P>,
}

impl<P: PartitionEntry> Iterator for Partitions<'_, P> {
    type Item = P;

    fn next(&mut self) -> Option<P> {
        self.left = self.left.checked_sub(1)?;
        Some(P::read_entry(&mut self.reader, self.layout).expect(VALIDATED))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<P: PartitionEntry> ExactSizeIterator for Partitions<'_, P> {}

/// Builds the topics of a message from its partitions. Neighbours of the same topic share an entry.
pub fn by_topic<K: PartialEq, P, T>(
    partitions: impl Iterator<Item = (K, P)>,
    topic: impl Fn(K, Vec<P>) -> T,
) -> Vec<T> {
    let mut runs: Vec<(K, Vec<P>)> = Vec::new();
    for (key, partition) in partitions {
        match runs.last_mut() {
            Some((last, run)) if *last == key => run.push(partition),
            _ => runs.push((key, vec![partition])),
        }
    }
    runs.into_iter().map(|(key, run)| topic(key, run)).collect()
}
