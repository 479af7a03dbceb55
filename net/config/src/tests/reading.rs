//! Tests the parsing of files and settings, and the error messages.

use crate::node::NodeConfig;

fn error_message(toml: &str) -> String {
    NodeConfig::parse::<&str>(toml, &[])
        .unwrap_err()
        .to_string()
}

#[test]
fn tables_and_dotted_names_are_the_same() {
    let flat = "log.retention.ms = 5\nlog.segment.bytes = 2_097_152\nlisten = 'h:1'\n";
    let nested = "listen = \"h:1\"\n[log]\nretention = { ms = 0x5 }\nsegment.bytes = 2097152\n";
    let flat = NodeConfig::parse::<&str>(flat, &[]).unwrap();
    assert_eq!(flat, NodeConfig::parse::<&str>(nested, &[]).unwrap());
    assert_eq!(flat.given("log.retention.ms"), Some("5"));
    assert_eq!(flat.listen[0].address.port(), 1);
}

#[test]
fn errors_name_the_line_and_the_nearest_key() {
    assert_eq!(
        error_message("node.id = 1\n\nlisten_on = 'x:1'\n"),
        "line 3: unknown configuration key \"listen_on\"; did you mean listen?"
    );
    assert_eq!(
        error_message("node.id = -1"),
        "line 1: node.id = -1: the value is -1; it must be from 0 to 2147483647"
    );
    assert_eq!(
        error_message("node.id = 99999999999999999999"),
        "line 1: node.id = 99999999999999999999: the value is not a 32-bit integer"
    );
    assert_eq!(
        error_message("auto.create.topics.enable = 'yes'"),
        "line 1: auto.create.topics.enable = yes: the value must be true or false"
    );
    assert_eq!(
        error_message("admin.listen = ['h:1']"),
        "line 1: admin.listen takes one value, not a list"
    );
    assert_eq!(
        error_message("logging.format = 'xml'"),
        "line 1: logging.format = xml: the value must be one of: human, json"
    );
    assert_eq!(
        error_message("log.segment.bytes = 2.68e8"),
        "line 1: log.segment.bytes = 2.68e8: the value is not a 32-bit integer; \
         use bytes, or a size such as 256MiB or 1.5GB"
    );
}

#[test]
fn lenient_spellings_are_accepted() {
    let home = std::env::home_dir().unwrap();
    let home = format!("{}/riverrun", home.display());
    for (line, key, want) in [
        ("log.retention.ms = '7d'", "log.retention.ms", "604800000"),
        ("log.retention.ms=36h", "log.retention.ms", "129600000"),
        (
            "log.segment.bytes = 256MB",
            "log.segment.bytes",
            "256000000",
        ),
        (
            "log.segment.bytes = '1.5GiB'",
            "log.segment.bytes",
            "1610612736",
        ),
        (
            "log.segment.bytes = 268_435_456",
            "log.segment.bytes",
            "268435456",
        ),
        (
            "offsets.retention.minutes = 7d",
            "offsets.retention.minutes",
            "10080",
        ),
        ("\"log.retention.ms\" = 60000", "log.retention.ms", "60000"),
        ("node.id = '1'", "node.id", "1"),
        (
            "auto.create.topics.enable = True",
            "auto.create.topics.enable",
            "true",
        ),
        (
            "auto.create.topics.enable = 'FALSE'",
            "auto.create.topics.enable",
            "false",
        ),
        ("logging.level=INFO", "logging.level", "info"),
        (
            "compression.type = 'ZSTD' # small",
            "compression.type",
            "zstd",
        ),
        (
            "log.cleanup.policy = ['compact', 'delete']",
            "log.cleanup.policy",
            "compact,delete",
        ),
        ("Num.Partitions = 3", "num.partitions", "3"),
        ("num_partitions = 3", "num.partitions", "3"),
        ("num-partitions = 3", "num.partitions", "3"),
        ("data.dir = ['x1', 'x2']", "data.dir", "x1,x2"),
        ("listen = ['h:1', 'out://h:2']", "listen", "h:1,OUT://h:2"),
        ("data.dir=/mnt/a, /mnt/b # two", "data.dir", "/mnt/a,/mnt/b"),
        ("data.dir = '~/riverrun'", "data.dir", &home),
        (
            "advertised = PLAINTEXT://broker:9092",
            "advertised",
            "broker:9092",
        ),
    ] {
        let config = NodeConfig::parse::<&str>(line, &[]);
        let config = config.unwrap_or_else(|error| panic!("{line}: {error}"));
        assert_eq!(config.given(key), Some(want), "{line}");
    }
}

#[test]
fn errors_suggest_a_replacement_for_foreign_keys() {
    for (line, advice) in [
        (
            "log.retention.hours=168",
            "use log.retention.ms = 604800000",
        ),
        ("log.retention.minutes = 2", "use log.retention.ms = 120000"),
        ("log.retention.hours = -1", "use log.retention.ms = -1"),
        (
            "log.retention.days = '7d'",
            "use log.retention.ms = 604800000",
        ),
        ("log.retention.second = 5", "use log.retention.ms = 5000"),
        ("log.retention.byte = 1", "use log.retention.bytes = 1"),
        ("log.roll.hours = 1", "use log.roll.ms = 3600000"),
        ("log.segment.mb = 256", "use log.segment.bytes = 256000000"),
        ("retention.ms = 5", "use log.retention.ms = 5"),
        (
            "log.dirs = '/var/lib/kafka'",
            "use data.dir = \"/var/lib/kafka\"",
        ),
        (
            "listeners=PLAINTEXT://0.0.0.0:1",
            "use listen = \"0.0.0.0:1\"",
        ),
        (
            "advertised.listeners = 'PLAINTEXT://0.0.0.0:1'",
            "use advertised",
        ),
        ("broker.id = 1", "use node.id = 1"),
        (
            "zookeeper.connect = 'x'",
            "remove it: there is no ZooKeeper",
        ),
        ("log.preallocate = true", "remove it: segment files grow"),
    ] {
        let name = line.split([' ', '=']).next().unwrap();
        let want = format!("line 1: riverrun has no key {name}; {advice}");
        let message = error_message(line);
        assert!(message.starts_with(&want), "{line}: {message}");
    }
    // A key with a similar spelling but a different unit is not suggested.
    for (line, hint) in [
        ("log.retention.fortnights = 1", ""),
        (
            "log.retention = 1",
            "; did you mean log.retention.ms? Its unit is milliseconds",
        ),
    ] {
        let name = line.trim_end_matches(" = 1");
        let want = format!("line 1: unknown configuration key {name:?}{hint}");
        assert_eq!(error_message(line), want);
    }
}

#[test]
fn invalid_and_ambiguous_values_are_rejected() {
    for (line, want) in [
        ("listen = 21100", "use host:21100"),
        (
            "advertised = '0.0.0.0:9092'",
            "clients cannot connect to this address",
        ),
        ("advertised = 'HTTP://broker:9092'", "HTTP is not supported"),
        ("data.dir = '$HOME/riverrun'", "use the full path"),
        ("data.dir = 'file://x3'", "is a URL"),
        ("data.dir = ['a,b']", "data.dir takes a list of values"),
        (
            "compression.type = 'none'",
            "the value must be one of: producer, uncompressed",
        ),
        ("log.retention.ms = '256MiB'", "a time such as 7d"),
        (
            "listen = ['in://h:1', 'out://h:2']\nadvertised = 'outside://h:2'",
            "listen has no listener called OUTSIDE; it has IN, OUT",
        ),
        (
            "num.partitions = 3\nnum_partitions = 4",
            "line 2: num.partitions is already set on line 1",
        ),
    ] {
        let message = error_message(line);
        assert!(message.contains(want), "{line}: {message}");
    }
}

#[test]
fn the_first_error_in_the_file_is_reported() {
    let toml = "z = 1\na = 2\n";
    assert!(
        error_message(toml).starts_with("line 1: "),
        "{}",
        error_message(toml)
    );
}

#[test]
fn syntax_errors_are_reported_with_their_line() {
    let message = error_message("node.id = 1\nlisten = \n");
    assert!(message.starts_with("line 2: "), "{message}");
    let message = error_message("node.id = 1\nnode.id = 2\n");
    assert!(message.starts_with("line 2: "), "{message}");
}

#[test]
fn errors_in_settings_name_the_set_flag() {
    let refuse = |setting| NodeConfig::parse("", &[setting]).unwrap_err().to_string();
    assert_eq!(
        refuse("listen"),
        "--set expects key=value, found \"listen\""
    );
    assert_eq!(
        refuse("core=1"),
        "--set: unknown configuration key \"core\"; did you mean cores?"
    );
    assert_eq!(
        refuse("cores=none"),
        "--set: cores = none: the value is not a 32-bit integer"
    );
    let quoted = NodeConfig::parse("", &["rack='r 1'"]).unwrap();
    assert_eq!(quoted.rack.as_deref(), Some("r 1"));
    let spaced = NodeConfig::parse("", &[" cores = 2 "]).unwrap();
    assert_eq!(spaced.cores, Some(2));
}

#[test]
fn every_truncation_and_swapped_byte_of_a_file_is_read_or_refused_with_its_line() {
    let toml = "node.id = 3 # three\n[log]\nretention = { ms = -1 }\nsegment.bytes = 0x200000\n";
    assert!(NodeConfig::parse::<&str>(toml, &[]).is_ok());
    let lines = 1 + toml.matches('\n').count();
    let mut refused = 0;
    let mut read = |text: &str| {
        if let Err(error) = NodeConfig::parse::<&str>(text, &[]) {
            let message = error.to_string();
            let line = message
                .strip_prefix("line ")
                .and_then(|rest| rest.split(':').next());
            let line: usize = line.and_then(|line| line.parse().ok()).unwrap_or(0);
            assert!((1..=lines + 1).contains(&line), "{message}");
            refused += 1;
        }
    };
    for length in 0..toml.len() {
        read(&toml[..length]);
        for other in ["\"", "[", "=", "\n", "z", "9", "\u{0}"] {
            read(&format!(
                "{}{other}{}",
                &toml[..length],
                &toml[length + 1..]
            ));
        }
    }
    assert!(refused > 100, "{refused}");
}
