//! Reads an unmodified Kafka `server.properties`. Properties are translated to riverrun's keys, and
//! those without an effect are listed with a reason.
//!
//! Security settings are passed on verbatim, to be checked together with those from other sources.

use super::file::{Given, Ignored, Location, NodeConfigError};
use super::kafka_cluster::{self, Context};
use super::kafka_names::{Equivalent, KAFKA_NAMES};
use super::kafka_sources::{KafkaSetting, KafkaSettings};
use super::protections::AUTHORIZER;
use super::security::is_security_name;
use super::{advice, node, refusals};

/// The prefixes of Kafka's settings for tiered storage. Earlier releases ignored them whatever their
/// values, so an invalid one must not stop the start.
const ONCE_IGNORED: [&str; 2] = ["remote.log.", "log.local.retention."];

/// Translates settings, and returns the resulting values and the ignored settings.
pub(super) fn read(
    settings: Vec<KafkaSetting>,
    context: &Context<'_>,
) -> Result<(Given, Vec<Ignored>), NodeConfigError> {
    let mut reader = Reader {
        properties: KafkaSettings::default(),
        given: Given::new(),
        ignored: Vec::new(),
    };
    for setting in settings {
        reader.properties.insert(setting);
    }
    reader.given.security.controller_listeners =
        reader.properties.words("controller.listener.names");
    reader.ignored = kafka_cluster::translate(&mut reader.properties, context)?;
    for (_, it) in reader
        .properties
        .0
        .extract_if(.., |key, _| is_security_name(key))
    {
        reader
            .given
            .security
            .set(it.location, &it.property, &it.verbatim);
    }
    reader.same_names()?;
    reader.aliases()?;
    reader.other_units()?;
    let rest = std::mem::take(&mut reader.properties.0);
    for (name, property) in rest {
        refusals::check_ignored(&property)?;
        let shown = property.shown_name();
        refusals::check_keeping(
            property.location,
            &shown,
            &name,
            property.value(),
            &reader.given,
        )?;
        let why = advice::no_effect(&name);
        let nearest = || advice::no_such_key(advice::nearest_key(&name));
        let why = why.unwrap_or_else(nearest);
        reader.ignore(property, why);
    }
    reader.ignored.sort_by_key(|it| match it.location {
        Location::Line(line) => line,
        _ => 0,
    });
    Ok((reader.given, reader.ignored))
}

struct Reader {
    /// The properties that have not been processed yet.
    properties: KafkaSettings,
    given: Given,
    ignored: Vec<Ignored>,
}

impl Reader {
    fn take(&mut self, name: &str) -> Option<KafkaSetting> {
        self.properties.take(name)
    }

    fn ignore(&mut self, property: KafkaSetting, why: impl Into<String>) {
        self.ignored.push(property.ignored(why));
    }

    /// Sets a key from a property. If the key is already set, the property is ignored.
    fn set(
        &mut self,
        key: &str,
        property: KafkaSetting,
        typed: &str,
    ) -> Result<(), NodeConfigError> {
        let key = node::find(key).expect("the tables refer to existing keys");
        if self.given.contains_key(key.name) {
            self.ignore(property, format!("{} is already set", key.name));
            return Ok(());
        }
        let result = self.given.set(property.location, key, typed);
        if result.is_err() && ONCE_IGNORED.iter().any(|&it| key.name.starts_with(it)) {
            self.ignore(property, "its value is not valid");
            return Ok(());
        }
        result
    }

    /// Copies the properties that have the same name as a riverrun key.
    fn same_names(&mut self) -> Result<(), NodeConfigError> {
        for key in node::keys() {
            // Only here does an empty value say more than a missing one.
            let property = match key.name {
                AUTHORIZER => self.properties.0.remove(key.name),
                name => self.take(name),
            };
            if let Some(property) = property {
                let typed = property.value().to_owned();
                self.set(key.name, property, &typed)?;
            }
        }
        Ok(())
    }

    /// Translates the properties that have a different name in riverrun.
    fn aliases(&mut self) -> Result<(), NodeConfigError> {
        for row in KAFKA_NAMES {
            let Some(property) = self.take(row.name) else {
                continue;
            };
            match row.equivalent {
                Equivalent::Key("node.id") if property.value() == "-1" => {}
                Equivalent::Key(key) | Equivalent::Listener(key) => {
                    let typed = property.value().to_owned();
                    self.set(key, property, &typed)?;
                }
                Equivalent::Fixed { value, .. } if property.value().eq_ignore_ascii_case(value) => {
                }
                Equivalent::Fixed { .. } | Equivalent::Shards | Equivalent::Protocols => {
                    refusals::check_ignored(&property)?;
                    let why = advice::no_effect(row.name);
                    self.ignore(property, why.expect("the table has a reason"));
                }
            }
        }
        Ok(())
    }

    /// Translates properties in other units, such as `log.retention.hours`. As in Kafka, the
    /// smallest unit wins if there are several.
    fn other_units(&mut self) -> Result<(), NodeConfigError> {
        let found = self.properties.0.keys().filter_map(|name| {
            let (key, unit) = advice::in_another_unit(name)?;
            Some((advice::rank(unit), name.clone(), key.name, unit))
        });
        let mut found: Vec<_> = found.collect();
        found.sort_unstable();
        for (_, name, key, unit) in found {
            if let Some(property) = self.take(&name) {
                let typed = advice::with_unit(property.value(), unit);
                refusals::check_outranked(&property, key, &typed, &self.given)?;
                let shown = property.shown_name();
                let written = property.value().to_owned();
                let result = self.set(key, property, &typed);
                result.map_err(|error| advice::in_own_unit(error, shown, &written))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn read(text: &str) -> Result<(Given, Vec<Ignored>), NodeConfigError> {
        let context = Context {
            host_name: None,
            overridden: &|_| None,
        };
        super::read(crate::read_properties(text.as_bytes())?, &context)
    }

    fn read_ok(text: &str) -> (Given, Vec<Ignored>) {
        read(text).unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    /// The settings in the default `server.properties` of Kafka 4.
    const STOCK: &str = "\
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
log.dirs=/tmp/kraft-combined-logs
num.partitions=1
num.recovery.threads.per.data.dir=1
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
";

    #[test]
    fn the_default_file_of_kafka_is_accepted() {
        let (given, ignored) = read_ok(STOCK);
        for (key, want) in [
            ("node.id", "1"),
            ("listen", "0.0.0.0:9092"),
            ("advertised", "localhost:9092"),
            ("data.dir", "/tmp/kraft-combined-logs"),
            ("log.retention.ms", "604800000"),
            ("log.segment.bytes", "1073741824"),
            ("offsets.topic.replication.factor", "1"),
        ] {
            assert_eq!(given.get(key).map(String::as_str), Some(want), "{key}");
        }
        assert_eq!(given.get("quorum.voters"), None);
        let ignored: Vec<_> = ignored
            .iter()
            .map(|it| (it.location, it.name.as_str()))
            .collect();
        let line = |line, name| (Location::Line(line), name);
        assert_eq!(
            ignored,
            [
                line(3, "controller.quorum.bootstrap.servers"),
                line(9, "num.network.threads"),
                line(10, "num.io.threads"),
                line(11, "socket.send.buffer.bytes"),
                line(12, "socket.receive.buffer.bytes"),
                line(16, "num.recovery.threads.per.data.dir"),
            ]
        );
    }

    #[test]
    fn an_invalid_value_is_reported_in_the_unit_of_its_own_key() {
        let error = |text| read(text).err().unwrap().to_string();
        assert_eq!(
            error("log.retention.hours=168 # a week"),
            "line 1: log.retention.hours = 168 # a week: write a number of hours, or a duration \
             such as 7d"
        );
        let range = error("log.roll.hours=-5");
        assert!(
            range.starts_with("line 1: log.roll.hours = -5: "),
            "{range}"
        );
    }

    #[test]
    fn properties_are_translated_to_keys() {
        for (text, key, want) in [
            (
                "log.retention.hours=1\nlog.retention.minutes=1",
                "log.retention.ms",
                Some("60000"),
            ),
            (
                "log.retention.hours=1\nlog.retention.ms=5",
                "log.retention.ms",
                Some("5"),
            ),
            ("log.retention.hours=-1", "log.retention.ms", Some("-1")),
            (
                "log.retention.hours=8_760",
                "log.retention.ms",
                Some("31536000000"),
            ),
            (
                "log.retention.minutes=+1_0",
                "log.retention.ms",
                Some("600000"),
            ),
            ("log.roll.hours=1_0.5", "log.roll.ms", Some("37800000")),
            ("log.roll.hours=2d", "log.roll.ms", Some("172800000")),
            ("log.dir=/a\nlog.dirs=/b", "data.dir", Some("/b")),
            ("broker.id=-1", "node.id", None),
            ("broker.id=7\nnode.id=8", "node.id", Some("8")),
            ("node.id=1\nnode.id=2", "node.id", Some("2")),
            ("node.id=", "node.id", None),
            ("controller.quorum.voters=1@a:1", "quorum.voters", None),
            (
                "controller.quorum.voters=1@a:1,2@b:1",
                "quorum.voters",
                Some("1@a:1,2@b:1"),
            ),
            (
                "listeners=IN://:1,OUT://0.0.0.0:2\nlistener.security.protocol.map=IN:PLAINTEXT,OUT:PLAINTEXT",
                "listen",
                Some("IN://0.0.0.0:1,OUT://0.0.0.0:2"),
            ),
            // Lenient spellings.
            ("Log.Dirs = \"/a\"", "data.dir", Some("/a")),
            (
                "log.retention.ms='7d'",
                "log.retention.ms",
                Some("604800000"),
            ),
            ("num_partitions\t3", "num.partitions", Some("3")),
            // Riverrun's own keys may be mixed with Kafka's.
            ("admin.listen=h:1", "admin.listen", Some("h:1")),
        ] {
            let (given, _) = read_ok(text);
            assert_eq!(given.get(key).map(String::as_str), want, "{text}");
        }
    }

    #[test]
    fn unsupported_properties_are_reported_or_rejected() {
        for (text, want) in [
            ("zookeeper.connect=x", "there is no ZooKeeper"),
            ("log.segment.byts=5", "did you mean log.segment.bytes?"),
            ("my.own=5", "there is no such key"),
            ("remote.log.manager.task.interval.ms=0", "not valid"),
            ("log.local.retention.ms=-5", "not valid"),
        ] {
            let (_, ignored) = read_ok(text);
            assert_eq!(ignored.len(), 1, "{text}");
            assert!(ignored[0].why.contains(want), "{text}: {}", ignored[0].why);
        }
        for (text, want) in [
            ("authorizer.class.name=x.Y", "StandardAuthorizer"),
            (
                "controller.quorum.bootstrap.servers=a:1,b:1",
                "use controller.quorum.voters",
            ),
            (
                "listeners=PLAINTEXT://:1,CONTROLLER://:2",
                "CONTROLLER is neither in listener.security.protocol.map",
            ),
            ("num.partitions=many", "line 1: num.partitions = many"),
        ] {
            let refused = read(text).unwrap_err().to_string();
            assert!(refused.contains(want), "{text}: {refused}");
        }
    }
}
