//! The cases in which a difference is allowed only because of the fields around it.

use crate::tree::Tree;

const UNKNOWN_SERVER_ERROR: i64 = -1;
const TOPIC_AUTHORIZATION_FAILED: i64 = 29;
const UNKNOWN_TOPIC_ID: i64 = 100;
const DEFAULT_CONFIG: i64 = 5;

/// A condition on a structure of Kafka's response and the same structure of riverrun's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Case {
    /// A ShareFetch or ShareAcknowledge that names only unknown topic IDs.
    UnknownId,
    /// A refused topic of an AlterShareGroupOffsets.
    HiddenId,
    /// A partition of a DescribeShareGroupOffsets. In riverrun, it has no epoch after a reset.
    Served,
    /// A partition of a DescribeShareGroupOffsets whose start offset is past the end of the log.
    PastEnd,
    /// A config or a synonym with the built-in default of `min.insync.replicas`.
    DefaultMinIsr,
}

impl Case {
    pub(crate) fn fits(self, [kafka, riverrun]: [&Tree; 2]) -> bool {
        match self {
            Self::UnknownId => {
                let topics = riverrun.list_at("responses");
                kafka.int_at("error_code") == Some(UNKNOWN_SERVER_ERROR)
                    && riverrun.int_at("error_code") == Some(0)
                    && !topics.is_empty()
                    && topics.iter().all(|it| fails_with(it, UNKNOWN_TOPIC_ID))
            }
            Self::HiddenId => {
                riverrun.at("topic_id") == Some(&Tree::Uuid([0; 16]))
                    && fails_with(riverrun, TOPIC_AUTHORIZATION_FAILED)
            }
            Self::Served => {
                let [lower, higher] = [kafka, riverrun].map(|it| it.int_at("start_offset"));
                riverrun.int_at("leader_epoch") >= Some(0) && lower >= Some(0) && lower < higher
            }
            Self::PastEnd => {
                let fields = kafka.int_at("start_offset").zip(kafka.int_at("lag"));
                let is_past = fields.is_some_and(|(start, lag)| lag < 0 && start + lag >= 0);
                is_past && riverrun.int_at("lag") == Some(0)
            }
            Self::DefaultMinIsr => {
                let has = |config: &Tree, field, want: &str| matches!(config.at(field), Some(Tree::Text(text)) if text == want);
                let source =
                    (riverrun.int_at("config_source")).or_else(|| riverrun.int_at("source"));
                has(riverrun, "name", "min.insync.replicas")
                    && source == Some(DEFAULT_CONFIG)
                    && has(kafka, "value", "1")
                    && has(riverrun, "value", "2")
            }
        }
    }

    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::UnknownId => {
                "equal, or Kafka fails the request with -1 and riverrun fails each partition with 100"
            }
            Self::HiddenId => "equal, or zero in riverrun if it fails each partition with 29",
            Self::Served => {
                "equal, or lower in Kafka if a leader has served the group since its reset"
            }
            Self::PastEnd => "equal, or negative in Kafka and 0 in riverrun",
            Self::DefaultMinIsr => {
                "equal, or 1 in Kafka and 2 in riverrun for the default of `min.insync.replicas`"
            }
        }
    }
}

/// Returns whether a topic has partitions, and each has this error.
fn fails_with(topic: &Tree, code: i64) -> bool {
    let partitions = topic.list_at("partitions");
    let has_code = |it: &Tree| it.int_at("error_code") == Some(code);
    !partitions.is_empty() && partitions.iter().all(has_code)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::body;

    fn topic(id: u8, code: i16) -> Tree {
        body! { topic_id: Tree::Uuid([id; 16]), partitions: vec![body! { error_code: code }] }
    }

    #[test]
    fn kafka_may_fail_only_for_unknown_ids() {
        let fits = |kafka: i16, topics: Vec<Tree>| {
            let riverrun = body! { error_code: 0, responses: topics };
            Case::UnknownId.fits([&body! { error_code: kafka }, &riverrun])
        };
        assert!(fits(-1, vec![topic(7, 100)]));
        assert!(!fits(0, vec![topic(7, 100)]) && !fits(-1, Vec::new()));
        assert!(!fits(-1, vec![topic(7, 100), topic(8, 0)]));
    }

    #[test]
    fn only_the_id_of_a_refused_topic_may_be_hidden() {
        let fits = |id, code| Case::HiddenId.fits([&topic(7, code), &topic(id, code)]);
        assert!(fits(0, 29) && !fits(0, 0) && !fits(8, 29));
    }

    #[test]
    fn the_start_offset_after_a_reset_must_be_equal() {
        let fits = |kafka: i64, epoch: i32| {
            let riverrun = body! { start_offset: 7, leader_epoch: epoch };
            Case::Served.fits([&body! { start_offset: kafka }, &riverrun])
        };
        assert!(fits(3, 0) && !fits(3, -1) && !fits(8, 0) && !fits(-1, 0));
    }

    #[test]
    fn only_the_default_of_min_insync_replicas_may_be_higher() {
        let fits = |name: &str, source: i8, value: &str| {
            let side = |value: &str| body! { name: name, value: value, config_source: source };
            Case::DefaultMinIsr.fits([&side("1"), &side(value)])
        };
        let name = "min.insync.replicas";
        assert!(fits(name, 5, "2") && !fits(name, 1, "2") && !fits(name, 5, "3"));
        assert!(!fits("segment.ms", 5, "2"));
    }

    #[test]
    fn only_a_negative_lag_may_be_zero() {
        let side = |lag: i64| body! { start_offset: 3, lag: lag };
        let fits = |kafka, riverrun| Case::PastEnd.fits([&side(kafka), &side(riverrun)]);
        assert!(fits(-3, 0) && !fits(-4, 0) && !fits(2, 0) && !fits(-3, 1));
    }
}
