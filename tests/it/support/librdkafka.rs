//! Wrappers around librdkafka, on which the Kafka clients of most languages are built.

use std::sync::mpsc;
use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::{DeliveryResult, Message as _};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _, ProducerContext};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use super::{DEADLINE, wait_for};

/// The delivery report of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeliveryReport {
    /// The number that the test assigned to the record.
    pub number: usize,
    /// The partition and offset, if the record was acknowledged.
    pub position: Option<(i32, i64)>,
}

/// Sends delivery reports to a channel.
pub(crate) struct ReportSender(mpsc::Sender<DeliveryReport>);

impl rdkafka::ClientContext for ReportSender {}

impl ProducerContext for ReportSender {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, number: usize) {
        let position = result
            .as_ref()
            .ok()
            .map(|message| (message.partition(), message.offset()));
        // The receiver is only gone if the test has already failed.
        let _ignored = self.0.send(DeliveryReport { number, position });
    }
}

/// A producer and its delivery reports.
pub(crate) struct Producer {
    inner: BaseProducer<ReportSender>,
    reports: mpsc::Receiver<DeliveryReport>,
}

impl Producer {
    pub(crate) fn new(bootstrap: &str, settings: &[(&str, &str)]) -> Self {
        let (sender, reports) = mpsc::channel();
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap);
        for (key, value) in settings {
            config.set(*key, *value);
        }
        let inner = config
            .create_with_context(ReportSender(sender))
            .expect("the settings are valid");
        Self { inner, reports }
    }

    /// Queues a record, waiting while librdkafka's queue is full.
    pub(crate) fn send(&self, topic: &str, partition: i32, number: usize, value: &[u8]) {
        wait_for("librdkafka to accept a record", || {
            let record: BaseRecord<'_, [u8], [u8], usize> =
                BaseRecord::with_opaque_to(topic, number)
                    .partition(partition)
                    .payload(value);
            let queued = self.inner.send(record).map_err(|(error, _)| error);
            self.inner.poll(Duration::ZERO);
            queued
        });
    }

    /// Returns the delivery reports that have arrived so far.
    pub(crate) fn reported(&self) -> Vec<DeliveryReport> {
        self.inner.poll(Duration::ZERO);
        self.reports.try_iter().collect()
    }

    /// Waits until every record is delivered or has failed, and returns the reports.
    pub(crate) fn flush(&self) -> Vec<DeliveryReport> {
        self.inner
            .flush(DEADLINE)
            .expect("every record is delivered in time");
        self.reports.try_iter().collect()
    }
}

/// A consumed record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Consumed {
    pub offset: i64,
    pub key: Option<Vec<u8>>,
    pub value: Vec<u8>,
}

/// Reads a partition from its start to its current end.
pub(crate) fn read_partition(bootstrap: &str, topic: &str, partition: i32) -> Vec<Consumed> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        // librdkafka requires a group ID even with manual assignment.
        .set("group.id", "unused")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("check.crcs", "true")
        .create()
        .expect("the settings are valid");
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, partition, Offset::Beginning)
        .expect("a valid offset");
    consumer.assign(&list).expect("the assignment is valid");
    let mut consumed = Vec::new();
    wait_for(&format!("the end of {topic}-{partition}"), || {
        loop {
            match consumer.poll(Duration::from_millis(200)) {
                Some(Ok(message)) => consumed.push(Consumed {
                    offset: message.offset(),
                    key: message.key().map(<[u8]>::to_vec),
                    value: message.payload().unwrap_or_default().to_vec(),
                }),
                Some(Err(KafkaError::PartitionEOF(_))) => return Ok(()),
                // librdkafka reconnects by itself.
                other => return Err(format!("{other:?} after {} records", consumed.len())),
            }
        }
    });
    consumed
}

/// Calls `init_transactions`, the first step of every transactional producer.
pub(crate) fn init_transactions(bootstrap: &str) -> Result<(), KafkaError> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    config.set("transactional.id", "any");
    let producer: BaseProducer = config.create().expect("the settings are valid");
    producer.init_transactions(DEADLINE)
}
