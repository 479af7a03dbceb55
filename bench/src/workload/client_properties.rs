//! Translates the properties of Kafka's producer and consumer into a workload.
//!
//! A property is applied, or reported as having no effect, or refused. Only properties that cannot
//! change the load on a healthy cluster are in the second group.

use std::str::FromStr;

use client::properties::Properties;

use super::acks::Acks;
use super::model::Workload;
use crate::error::Error;

/// The defaults of Kafka 4's clients.
const LINGER_MS: u32 = 5;
const AUTO_COMMIT_INTERVAL_MS: u32 = 5000;

/// A broker remembers this many batches of an idempotent producer.
const IDEMPOTENT_IN_FLIGHT_MAX: usize = 5;

/// No client has a property with a longer name.
const NAME_LENGTH_MAX: usize = 64;

/// Properties that are read elsewhere, or whose value makes no difference to any client's load.
const SILENT: &str = "bootstrap.servers security.protocol client.id key.serializer value.serializer \
    key.deserializer value.deserializer";

/// Timeouts, buffers and retry settings, for which the generator has its own values.
const WITHOUT_EFFECT: &str = "request.timeout.ms default.api.timeout.ms delivery.timeout.ms max.block.ms retries \
    retry.backoff.ms retry.backoff.max.ms reconnect.backoff.ms reconnect.backoff.max.ms buffer.memory \
    send.buffer.bytes receive.buffer.bytes metadata.max.age.ms metadata.max.idle.ms connections.max.idle.ms \
    client.dns.lookup socket.connection.setup.timeout.ms socket.connection.setup.timeout.max.ms \
    enable.metrics.push max.poll.records max.poll.interval.ms session.timeout.ms heartbeat.interval.ms check.crcs \
    group.id";

/// One property.
#[derive(Clone, Copy)]
struct Property<'a> {
    /// Either `producer` or `consumer`.
    role: &'static str,
    name: &'a str,
    value: &'a str,
}

impl Property<'_> {
    fn parse<T: FromStr>(self) -> Result<T, Error> {
        let Self { role, name, value } = self;
        let parsed = value.to_ascii_lowercase().parse();
        // After a stray backslash, the value includes the next line, which may have a password.
        parsed
            .map_err(|_| Error::Invalid(format!("the {role} property {name} has an invalid value")))
    }

    /// Without a backslash, a line of a password or key looks like a name.
    fn shown_name(&self) -> &str {
        let name = self.name;
        let is_part = |it: char| it.is_ascii_alphanumeric() || matches!(it, '.' | '_' | '-');
        // A token has dots too, but is longer.
        let is_plausible =
            name.len() <= NAME_LENGTH_MAX && name.contains('.') && !self.value.is_empty();
        let is_known = ["acks", "retries"]
            .iter()
            .any(|it| name.eq_ignore_ascii_case(it));
        if (is_plausible && name.chars().all(is_part)) || is_known {
            name
        } else {
            "(a name that may be a part of a secret)"
        }
    }

    fn is(self, value: &str) -> bool {
        self.value.eq_ignore_ascii_case(value)
    }

    /// Handles a property that sets nothing in the workload.
    fn other(self, notes: &mut Vec<String>) -> Result<(), Error> {
        let is_in = |list: &str| list.split(' ').any(|it| it == self.name);
        if is_in(WITHOUT_EFFECT) && !(self.name == "retries" && self.is("0")) {
            let note = format!("{} has no effect here", self.name);
            if !notes.contains(&note) {
                notes.push(note);
            }
        } else if !is_in(SILENT)
            && !self.name.starts_with("ssl.")
            && !self.name.starts_with("sasl.")
        {
            // The value is left out, because that of a misspelled property may be a password.
            return Err(Error::Unsupported(format!(
                "the {} property {}",
                self.role,
                self.shown_name()
            )));
        }
        Ok(())
    }
}

fn each<'a>(role: &'static str, properties: &'a Properties) -> impl Iterator<Item = Property<'a>> {
    properties.iter().map(move |(name, value)| Property {
        role,
        name,
        value: value.trim(),
    })
}

/// Makes the workload's producers behave like Kafka's producer with these properties.
pub(crate) fn apply_producer(
    workload: &mut Workload,
    properties: &Properties,
) -> Result<(), Error> {
    let defaults = Workload::default();
    (workload.adaptive, workload.linger_ms, workload.batch_size) =
        (true, LINGER_MS, defaults.batch_size);
    (workload.acks, workload.in_flight) = (defaults.acks, defaults.in_flight);
    let (mut idempotent, mut request_size) = (None, None);
    for it in each("producer", properties) {
        match it.name {
            "acks" => workload.acks = it.parse()?,
            "batch.size" => workload.batch_size = it.parse()?,
            "linger.ms" => workload.linger_ms = it.parse()?,
            "max.in.flight.requests.per.connection" => workload.in_flight = it.parse()?,
            "compression.type" => workload.compression = it.parse()?,
            "enable.idempotence" => idempotent = Some(it.parse()?),
            "max.request.size" => request_size = Some(it.parse()?),
            _ => it.other(&mut workload.notes)?,
        }
    }
    workload.batch_size =
        request_size.map_or(workload.batch_size, |it| workload.batch_size.min(it));
    // Unless it was asked for, Kafka's producer gives up idempotence for a conflicting setting.
    let is_possible =
        workload.acks == Acks::All && workload.in_flight.get() <= IDEMPOTENT_IN_FLIGHT_MAX;
    workload.idempotent = idempotent.unwrap_or(is_possible);
    if workload.idempotent && !is_possible {
        return Err(Error::Usage(
            "enable.idempotence=true needs acks=all and max.in.flight.requests.per.connection of at most 5",
        ));
    }
    Ok(())
}

/// Makes the workload's consumers behave like those of the OpenMessaging Benchmark, which commit
/// after each poll unless `enable.auto.commit` is set.
pub(crate) fn apply_consumer(
    workload: &mut Workload,
    properties: &Properties,
) -> Result<(), Error> {
    let consumer = &mut workload.consumer;
    let (mut is_automatic, mut interval_ms) = (false, AUTO_COMMIT_INTERVAL_MS);
    for it in each("consumer", properties) {
        match it.name {
            "max.partition.fetch.bytes" => consumer.partition_max = it.parse()?,
            "fetch.max.bytes" => consumer.fetch_max = it.parse()?,
            "fetch.min.bytes" => consumer.fetch_min = it.parse()?,
            "fetch.max.wait.ms" => consumer.wait_ms = it.parse()?,
            "enable.auto.commit" => is_automatic = it.parse()?,
            "auto.commit.interval.ms" => interval_ms = it.parse()?,
            // Consumers start before the producers, and there are no transactions.
            "auto.offset.reset" if it.is("earliest") || it.is("latest") => {}
            "isolation.level" if it.is("read_uncommitted") || it.is("read_committed") => {}
            "group.protocol" if it.is("classic") => {}
            _ => it.other(&mut workload.notes)?,
        }
    }
    consumer.commit_interval_ms = if is_automatic { interval_ms } else { 0 };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producer(text: &str) -> Result<Workload, Error> {
        let mut workload = Workload::default();
        apply_producer(&mut workload, &Properties::parse(text)).map(|()| workload)
    }

    #[test]
    fn producer_properties_map_to_the_workload() {
        let it = producer(
            "acks=ALL \nbatch.size=65536\nlinger.ms=20\ncompression.type=zstd\nbuffer.memory=1",
        )
        .unwrap();
        assert_eq!((it.batch_size.as_usize(), it.linger_ms), (65_536, 20));
        assert_eq!(it.compression, record::Compression::Zstd);
        assert_eq!(it.notes, ["buffer.memory has no effect here"]);
    }

    #[test]
    fn idempotence_is_the_default_unless_a_setting_conflicts() {
        let texts = [
            "",
            "acks=1",
            "max.in.flight.requests.per.connection=6",
            "enable.idempotence=false",
        ];
        assert_eq!(
            texts.map(|it| producer(it).unwrap().idempotent),
            [true, false, false, false]
        );
        assert!(producer("acks=1\nenable.idempotence=true").is_err());
    }

    #[test]
    fn errors_quote_no_part_of_a_broken_secret() {
        for text in [
            "acks=1\\\nsasl.password=hunter2",
            "ssl.keystore.key=A\nhunter2==",
        ] {
            let message = producer(text).unwrap_err().line();
            assert!(!message.contains("hunter2"), "{message}");
        }
    }

    #[test]
    fn errors_name_the_rejected_property() {
        for (name, value) in [
            ("compression.type", "brotli"),
            ("linger.ms", "soon"),
            ("transactional.id", "a"),
            ("retries", "0"),
            ("Acks", "1"),
        ] {
            let message = producer(&format!("{name}={value}")).unwrap_err().line();
            assert!(message.contains(name), "{message}");
        }
    }
}
