//! Recognizes client libraries whose faults the broker works around.

use server::Session;

/// Returns whether a client is librdkafka or one of its bindings, which send their own names.
pub(crate) fn is_librdkafka(session: &Session) -> bool {
    session.software().is_some_and(|it| {
        it.name.starts_with("confluent-kafka")
            || it.name.contains("rdkafka")
            || it.version.contains("rdkafka")
    })
}
