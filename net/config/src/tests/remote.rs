//! The keys and topic configs of tiered storage.

use std::sync::Arc;

use controller::image::Configs;
use controller::{ConfigRefusal, ConfigSchema as _, Image, ResourceKind};
use object_store::Settings;
use types::ByteCount;

use crate::schema::Schema;
use crate::{ConfigText, NodeConfig, Pool, remote_rates};

const ON: &str = "remote.log.storage.system.enable=true";

#[test]
fn topic_configs_are_combined_as_in_kafka() {
    let schema = Schema::new(Arc::new(NodeConfig::parse("", &[ON]).unwrap()));
    let enable = schema.check(ResourceKind::Topic, "remote.storage.enable", " TRUE ");
    assert_eq!(enable.as_deref(), Ok("true"));
    for (configs, refused) in [
        ("cleanup.policy=", None),
        ("cleanup.policy=compact,delete", Some("cleanup.policy")),
        ("retention.ms=9 local.retention.ms=9", None),
        (
            "retention.ms=9 local.retention.ms=10",
            Some("local.retention.ms"),
        ),
        ("local.retention.ms=-1", Some("local.retention.ms")),
        (
            "retention.bytes=9 local.retention.bytes=-1",
            Some("local.retention.bytes"),
        ),
        ("local.retention.bytes=10", None),
        ("remote.log.copy.disable=true", None),
        (
            "remote.log.copy.disable=true local.retention.bytes=10",
            Some("local.retention.bytes"),
        ),
    ] {
        for (is_tiered, refused) in [("true", refused), ("false", None)] {
            let pairs = configs.split(' ').filter_map(|it| it.split_once('='));
            let pairs = pairs.chain([("remote.storage.enable", is_tiered)]);
            let set: Configs = pairs
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect();
            let checked = schema.check_together(&Image::empty(), ResourceKind::Topic, &set);
            assert_eq!(checked.err().map(|it| it.0), refused, "{configs}");
        }
    }
}

#[test]
fn only_a_standalone_node_has_a_default_store() {
    let disabled = NodeConfig::default();
    assert_eq!(disabled.remote_store(), None);
    assert_eq!(disabled.pool_size(Pool::Remote, 1), ByteCount::ZERO);
    let alone = NodeConfig::parse("", &[ON, "data.dir=/a,/b"]).unwrap();
    assert_eq!(
        alone.remote_store(),
        Some(Settings::Directory("/a/remote".into()))
    );
    assert_eq!(alone.remote_store_warning(), None);
    let error = NodeConfig::parse("", &[ON, "remote.storage.url=bucket"]).unwrap_err();
    assert!(
        error.to_string().starts_with("remote.storage.url must "),
        "{error}"
    );
}

#[test]
fn a_cluster_or_a_plugin_without_a_store_starts_with_the_feature_disabled() {
    for line in ["quorum.voters=1@host:1", "rsm.config.storage.s3.bucket=b"] {
        let file = ConfigText::Properties(line.as_bytes());
        let load = |settings: &[&str]| NodeConfig::load(file, &[], settings).unwrap().0;
        assert_eq!(load(&[]).remote_store_warning(), None);
        let named = load(&[ON, "remote.storage.url=file:///mnt"]);
        assert_eq!(
            (named.remote_store(), named.remote_store_warning()),
            (Some(Settings::Directory("/mnt".into())), None)
        );

        let node = load(&[ON]);
        assert_eq!(node.remote_store(), None);
        assert_eq!(node.pool_size(Pool::Remote, 1), ByteCount::ZERO);
        let warning = node.remote_store_warning().unwrap();
        assert!(warning.contains("remote.storage.url is not set"));
        let reason = "tiered storage has no store; set remote.storage.url on every node";
        assert_eq!(
            Schema::new(Arc::new(node)).check(ResourceKind::Topic, "remote.storage.enable", "true"),
            Err(ConfigRefusal::Conflict { reason })
        );
    }
}

#[test]
fn a_rate_can_be_set_in_the_file_and_at_runtime() {
    let key = "remote.log.manager.copy.max.bytes.per.second";
    let node = NodeConfig::parse(&format!("{key} = 5MB"), &[ON]).unwrap();
    let rates = remote_rates(&node, &Image::empty());
    assert_eq!((rates.copy, rates.fetch), (Some(5_000_000), None));
    let checked = Schema::new(Arc::new(node)).check(ResourceKind::Broker, key, "7");
    assert_eq!(checked.as_deref(), Ok("7"));
}

#[test]
fn an_address_that_may_have_a_password_is_hidden_even_if_the_feature_is_disabled() {
    for (key, value, is_hidden) in [
        ("remote.storage.endpoint", "http://key:hunter2@store", true),
        (
            "remote.storage.endpoint",
            "http://store?token=hunter2",
            true,
        ),
        ("remote.storage.url", "s3://key:hunter2@bucket", true),
        ("remote.storage.url", "file://user:hunter2@host/a", true),
        ("remote.storage.proxy", "http://user:hunter2@proxy:1", true),
        ("remote.storage.proxy", "http://proxy:1", false),
        ("remote.storage.url", "file:///mnt/a@b", false),
    ] {
        let node = NodeConfig::parse("", &[format!("{key}={value}")]).unwrap();
        let want = if is_hidden { "[hidden]" } else { value };
        assert_eq!(node.all_given().collect::<Vec<_>>(), [(key, want)]);
        let entries = crate::describe::describe_broker(&node, &Image::empty(), 1);
        let entry = entries.iter().find(|it| it.name == key).unwrap();
        assert_eq!(entry.value.as_deref(), Some(want));
        assert!(!format!("{entries:?}").contains("hunter2"));
    }
}
