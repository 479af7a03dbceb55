//! Formats the descriptions of keys for `riverrun config explain`.

use super::key::{Key, UnknownKey, nearest, normalized};
use super::typed::annotated;
use super::{advice, broker_keys, node, remote_keys, runtime_keys, security, topic_keys};

/// Explains a node key, topic config or broker config. Fails if the name is unknown.
pub fn explain(name: &str) -> Result<String, UnknownKey> {
    if let Some(key) = node::find(name) {
        return Ok(explain_key(key));
    }
    if let Some(row) = topic_keys::find(name) {
        let lead = match node::find(row.key.name) {
            Some(key) => format!(
                "{name} (topic config; the default is the node's key {})\n",
                key.name
            ),
            None => format!("{name} (topic config)\n"),
        };
        return Ok(lead + &details(&row.key, "at once"));
    }
    if let Some(row) = broker_keys::find(name) {
        return Ok(format!("{name} (broker config)\n") + &details(&row.key, "at once"));
    }
    if let Some((_, row)) = security::find(&normalized(name)) {
        return Ok(format!("{name}\n") + &details(&row.key, "at a restart"));
    }
    if let Some(advice) = advice::instead(name, "") {
        return Ok(format!("{name} (not a key of riverrun)\n  {advice}\n"));
    }
    let names = node::keys()
        .map(|key| key.name)
        .chain(security::keys().map(|row| row.key.name))
        .chain(topic_keys::rows().map(|row| row.name));
    let nearest = nearest(name, names);
    let name = name.to_owned();
    Err(UnknownKey { name, nearest })
}

/// Explains every node key.
pub fn explain_all() -> String {
    let texts: Vec<String> = node::keys().map(explain_key).collect();
    texts.join("\n")
}

/// Returns whether a node key can only change at a restart.
pub(super) fn needs_restart(key: &Key) -> bool {
    topic_keys::find_by_key(key.name).is_none()
        && remote_keys::find_rate(key.name).is_none()
        && runtime_keys::find(key.name).is_none()
}

fn explain_key(key: &Key) -> String {
    const DYNAMIC: &str = "at a restart, or at once through AlterConfigs on a broker";
    match topic_keys::find_by_key(key.name) {
        None if !needs_restart(key) => format!("{}\n", key.name) + &details(key, DYNAMIC),
        None => format!("{}\n", key.name) + &details(key, "at a restart"),
        Some(row) => {
            let lead = format!("{} (default of the topic config {})\n", key.name, row.name);
            lead + &details(key, DYNAMIC)
        }
    }
}

fn details(key: &Key, takes_effect: &str) -> String {
    let unit = key
        .unit
        .name()
        .map_or_else(String::new, |unit| format!("  unit     {unit}\n"));
    format!(
        "  {}\n{unit}  default  {}\n  range    {}\n  changes  {takes_effect}\n",
        key.doc.trim(),
        annotated(key.name, default_text(key)),
        key.range(),
    )
}

pub(super) fn default_text(key: &Key) -> &'static str {
    match key.default {
        None => "(not set)",
        Some("") => "(empty)",
        Some(default) => default,
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_explanation_has_every_field_of_the_key() {
        assert_eq!(
            explain("num.partitions").unwrap(),
            "num.partitions\n\
             \u{20} The default number of partitions for a new topic.\n\
             \u{20} default  1\n\
             \u{20} range    1 to 10000\n\
             \u{20} changes  at a restart\n"
        );
        let text = explain("log.retention.ms").unwrap();
        for part in [
            "default of the topic config retention.ms",
            "milliseconds",
            "604800000",
        ] {
            assert!(text.contains(part), "{text}");
        }
        assert!(
            explain("retention.ms")
                .unwrap()
                .contains("log.retention.ms")
        );
        assert_eq!(
            explain("log.retention.hours").unwrap(),
            "log.retention.hours (not a key of riverrun)\n  use log.retention.ms\n"
        );
        assert_eq!(
            explain("num.partition").unwrap_err().nearest,
            Some("num.partitions")
        );
        assert_eq!(
            explain_all().matches("  default  ").count(),
            node::keys().count()
        );
    }
}
