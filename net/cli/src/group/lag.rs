//! `riverrun group lag`: a group's committed offsets, and its lag in records and in time.
//!
//! ListOffsets maps a timestamp to an offset, but not the reverse. The time lag therefore comes
//! from fetching the first unread record of each partition, with small fetches that cover many
//! partitions at once.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use client::admin::{GroupOffset, PartitionKey};
use client::blocking::{Admin, Cluster, Consumer, wall_clock};
use client::consumer::{ConsumerOptions, OutOfRange, Start};
use serde_json::{Value, json};
use types::{ByteCount, CollectMap, ErrorCode, Offset, OffsetRange};

use super::description;
use super::position::{Anomalies, Row, confirm_losses};
use super::state::{GroupStatus, no_such_group};
use crate::connect::{partitions_of, refusal_code};
use crate::duration;
use crate::failure::Failure;
use crate::offsets::reported_log_ends;
use crate::output::{Report, counted, line};
use crate::permissions::Permissions;
use crate::table::{Align, Table, or_dash};
use crate::timestamp::age;

pub(super) fn lag(mut cluster: Cluster, name: &str) -> Result<Report, Failure> {
    let status = GroupStatus::of(&mut cluster, name)?;
    GroupOffsets::of(&mut cluster, name, status)?.report(cluster, |_| true)
}

/// A group's position in each of its partitions.
pub(crate) struct GroupOffsets<'a> {
    name: &'a str,
    status: GroupStatus,
    rows: BTreeMap<PartitionKey, Row>,
    /// Whether the members are unknown because they read a topic that the user may not describe.
    pub(crate) has_hidden_members: bool,
}

impl<'a> GroupOffsets<'a> {
    /// Looks up the offsets of a group, and also its members if the user may see them.
    pub(crate) fn visible(
        cluster: &mut Cluster,
        name: &'a str,
        permissions: Permissions<'_>,
    ) -> Result<Self, Failure> {
        match GroupStatus::of(cluster, name) {
            Err(error)
                if permissions.are_restricted()
                    && refusal_code(&error) == Some(ErrorCode::TopicAuthorizationFailed) =>
            {
                let status = GroupStatus::listed(cluster, name)?;
                Ok(Self {
                    has_hidden_members: true,
                    ..Self::of(cluster, name, status)?
                })
            }
            status => Self::of(cluster, name, status?),
        }
    }

    fn of(cluster: &mut Cluster, name: &'a str, status: GroupStatus) -> Result<Self, Failure> {
        let mut rows: BTreeMap<PartitionKey, Row> = BTreeMap::new();
        for (key, result) in Admin::new(cluster).group_offsets(name, status.is_share())? {
            let refused = |refusal| format!("{} partition {}: {refusal}", key.0, key.1);
            let GroupOffset { start, lag } = result.map_err(refused)?;
            let row = rows.entry(key).or_default();
            (row.committed, row.unfinished) = (Some(start), lag);
        }
        if matches!(status, GroupStatus::Absent) && rows.is_empty() {
            return Err(no_such_group(name));
        }
        for member in status.members() {
            for key in member.partitions() {
                rows.entry(key).or_default().member = Some(member.clone());
            }
        }
        let keys: Vec<PartitionKey> = rows.keys().cloned().collect();
        for (key, range) in reported_log_ends(cluster, &keys)? {
            // The lag of a deleted or leaderless partition is unknown.
            rows.entry(key).or_default().log = range.ok();
        }
        confirm_losses(cluster, name, status.is_share(), &mut rows);
        Ok(Self {
            name,
            status,
            rows,
            has_hidden_members: false,
        })
    }

    /// Returns the document of `riverrun group describe`.
    pub(crate) fn description(&self) -> Result<Value, Failure> {
        Ok(description::report(self.name, &self.status)?.json)
    }

    pub(crate) fn is_share(&self) -> bool {
        self.status.is_share()
    }

    pub(crate) fn topics(&self) -> BTreeSet<String> {
        self.rows.keys().map(|(topic, _)| topic.clone()).collect()
    }

    /// Returns the offsets that the group has not committed, for each partition that has any.
    pub(crate) fn uncommitted(&self) -> BTreeMap<PartitionKey, OffsetRange> {
        let ranges = self.rows.iter().filter_map(|(key, row)| {
            let log = row.log?;
            let start = row.unread().unwrap_or(log.start);
            (start < log.end).then(|| (key.clone(), OffsetRange { start, ..log }))
        });
        ranges.collect_map()
    }

    /// Builds the report, with the age of the first unread record in each topic that may be read.
    pub(crate) fn report(
        mut self,
        mut cluster: Cluster,
        is_readable: impl Fn(&str) -> bool,
    ) -> Result<Report, Failure> {
        let omitted = self.omitted(&mut cluster);
        let unread = self.rows.iter();
        let unread = unread.filter(|(key, row)| row.lag() > Some(0) && is_readable(&key.0));
        let unread = unread.filter_map(|(key, row)| Some((key.clone(), row.unread()?)));
        for (key, age) in ages(cluster, &unread.collect_map())? {
            self.rows.entry(key).or_default().age = Some(age);
        }
        let mut report = report(self.name, &self.status, &self.rows)?;
        let records = omitted
            .iter()
            .try_fold(0_u64, |sum, it| sum.checked_add((*it)?));
        report.json["omitted"] = json!({ "partitions": omitted.len(), "records": records });
        if !omitted.is_empty() {
            let size = records.map(|it| format!(" with {}", counted(it, "record")));
            writeln!(
                report.text,
                "\nThe lag omits {}{}, in which the group has no offset.",
                counted(omitted.len(), "partition"),
                size.unwrap_or_default()
            )?;
        }
        Ok(report)
    }

    /// Returns the size, if it is known, of each partition of the group's topics that has no row
    /// and may have records. Whether the group will read them depends on its `auto.offset.reset`.
    fn omitted(&self, cluster: &mut Cluster) -> Vec<Option<u64>> {
        let topics = self.topics();
        let all = topics.iter().flat_map(|it| partitions_of(cluster, it));
        let keys: Vec<_> = all.filter(|it| !self.rows.contains_key(it)).collect();
        let mut online = keys.clone();
        online.retain(|(topic, index)| cluster.metadata().leader(topic, *index).is_some());
        let logs = (!online.is_empty()).then(|| reported_log_ends(cluster, &online));
        let logs = logs.and_then(Result::ok).unwrap_or_default();
        let sizes = keys.iter().map(|key| {
            let log = logs.get(key)?.as_ref().ok()?;
            log.end.since(log.start)
        });
        sizes.filter(|&it| it != Some(0)).collect()
    }
}

fn report(
    name: &str,
    status: &GroupStatus,
    rows: &BTreeMap<PartitionKey, Row>,
) -> Result<Report, std::fmt::Error> {
    let state = status.state();
    // An active group without visible assignments may be reading anything, so its lag is unknown.
    let is_known = !rows.is_empty() || status.is_idle();
    let total: Option<u64> = rows.values().map(Row::lag).sum();
    let total = total.filter(|_| is_known);
    let waiting = rows.values().map(seconds).collect::<Option<Vec<f64>>>();
    let waiting = waiting.filter(|_| is_known);
    let mut text = format!("{name}: {state}, {}", format_lag(total, rows));
    let oldest = rows.values().filter_map(|row| row.age).max();
    if let Some(oldest) = oldest.filter(|_| waiting.is_some()) {
        write!(text, ", the oldest is {} old", duration::format(oldest))?;
    }
    let anomalies = Anomalies::of(rows);
    if anomalies.lost > 0 {
        write!(text, ", {} lost", anomalies.lost)?;
    }
    if anomalies.beyond_end > 0 {
        write!(text, ", {} beyond the end", anomalies.beyond_end)?;
    }
    let mut text = line(&text);
    if !rows.is_empty() {
        write!(text, "\n{}{}", table(status, rows), anomalies.warnings())?;
    }
    let mut json = json!({
        "group": name,
        "state": state,
        "lag": total,
        "lag_seconds": waiting.and_then(|all| all.into_iter().reduce(f64::max)),
        "partitions": rows.iter().map(|(key, row)| row_json(key, row)).collect::<Vec<_>>(),
    });
    Anomalies::add_to(Some(anomalies), &mut json);
    Ok(Report { text, json })
}

fn table(status: &GroupStatus, rows: &BTreeMap<PartitionKey, Row>) -> String {
    let position = if status.is_share() {
        "start"
    } else {
        "committed"
    };
    let mut table = Table::new([
        ("topic", Align::Left),
        ("partition", Align::Right),
        (position, Align::Right),
        ("next offset", Align::Right),
        ("lag", Align::Right),
        ("lost", Align::Right),
        ("beyond end", Align::Right),
        ("age", Align::Right),
        ("client id", Align::Left),
    ]);
    for ((topic, partition), row) in rows {
        table.row([
            topic.clone(),
            partition.to_string(),
            or_dash(row.committed),
            or_dash(row.log.map(|it| it.end)),
            or_dash(row.lag()),
            or_dash(row.lost()),
            or_dash(row.beyond_end()),
            or_dash(row.age.map(duration::format)),
            or_dash(row.member.as_ref().map(|member| &member.client_id)),
        ]);
    }
    table.without_empty(&[5, 6])
}

fn row_json((topic, partition): &PartitionKey, row: &Row) -> Value {
    let member = row.member.as_ref();
    json!({
        "topic": topic,
        "partition": partition,
        "committed": row.committed.map(Offset::get),
        "first_offset": row.log.map(|it| it.start.get()),
        "next_offset": row.log.map(|it| it.end.get()),
        "lag": row.lag(),
        "lag_seconds": seconds(row),
        "lost_records": row.lost(),
        "beyond_end_records": row.beyond_end(),
        "client_id": member.map(|member| &member.client_id),
        "member_id": member.map(|member| &member.id),
    })
}

/// Formats the total lag, or the reason why it is unknown.
fn format_lag(total: Option<u64>, rows: &BTreeMap<PartitionKey, Row>) -> String {
    let unknown = rows.values().filter(|row| row.lag().is_none()).count();
    match (total, unknown) {
        (Some(total), _) => format!("{} to read", counted(total, "record")),
        (None, 0) => "- records to read: the group's partitions are not known".to_owned(),
        (None, _) => format!(
            "- records to read: the lag of {unknown} of {} partitions is not known",
            rows.len()
        ),
    }
}

/// Returns the age of the first unread record in seconds, or zero if there is no lag.
fn seconds(row: &Row) -> Option<f64> {
    match row.lag() {
        Some(0) => Some(0.0),
        _ => row.age.map(|age| age.as_secs_f64()),
    }
}

/// The timeout for fetching the first unread records. Ages not found by then stay unknown.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The fetch limit per partition, which exceeds most batches. A larger batch is still returned if
/// it is the first in a response.
const PARTITION_SIZE: ByteCount = ByteCount::kib(64);

/// The fetch limit per response.
const FETCH_SIZE: ByteCount = ByteCount::mib(4);

/// Returns the age of the first record at or after each offset, by the local clock. A partition is
/// omitted if it has no such record or the record has no timestamp.
fn ages(
    cluster: Cluster,
    unread: &BTreeMap<PartitionKey, Offset>,
) -> Result<BTreeMap<PartitionKey, Duration>, client::Error> {
    let options = ConsumerOptions {
        partition_size: PARTITION_SIZE,
        fetch_size: FETCH_SIZE,
        out_of_range: OutOfRange::Beginning,
        ..ConsumerOptions::default()
    };
    let mut consumer = Consumer::new(cluster, options);
    // Skip topics with leaderless partitions, because the consumer would wait for them.
    let led = unread
        .iter()
        .filter(|it| has_leaders(consumer.cluster(), &it.0.0));
    let starts: Vec<_> = led.map(|(key, &it)| (key.clone(), Start::At(it))).collect();
    consumer.assign_all(&starts)?;
    let mut wanted = starts.len();
    let deadline = consumer.cluster().now().after(WAIT_MAX);
    let mut ages = BTreeMap::new();
    while wanted > 0 && !consumer.is_at_end() {
        let left = deadline.since(consumer.cluster().now());
        if left.is_zero() {
            break;
        }
        let record = match consumer.next_record(left) {
            Ok(Some(record)) => record,
            Ok(None) => continue,
            // An unreadable partition gets no age, and must not block the others. It is no longer
            // fetched, so there is one less to wait for.
            Err(_) => {
                wanted -= 1;
                continue;
            }
        };
        consumer.unassign(&record.topic, record.partition);
        wanted -= 1;
        let key = (record.topic.to_string(), record.partition);
        ages.extend(age(wall_clock(), record.timestamp).map(|age| (key, age)));
    }
    Ok(ages)
}

/// Returns whether every partition of the topic has a leader in the cached metadata.
fn has_leaders(cluster: &Cluster, topic: &str) -> bool {
    let metadata = cluster.metadata();
    let known = metadata.topics.get(topic);
    known.is_some_and(|known| {
        let mut partitions = known.partitions.iter();
        partitions.all(|it| metadata.leader(topic, it.index).is_some())
    })
}

#[cfg(test)]
mod tests {
    use types::TimestampMs;

    use super::*;

    fn at(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    fn row(committed: i64, start: i64, end: i64) -> Row {
        Row {
            committed: Offset::new(committed),
            log: Some(OffsetRange {
                start: at(start),
                end: at(end),
            }),
            ..Row::default()
        }
    }

    #[test]
    fn lag_counts_only_offsets_still_in_the_log() {
        assert_eq!(row(15, 10, 20).lag(), Some(5));
        assert_eq!(row(20, 10, 20).lag(), Some(0));
        assert_eq!(row(3, 10, 20).lag(), Some(10), "the log starts after it");
        assert_eq!(row(25, 10, 20).lag(), Some(0), "the log was truncated");
        assert_eq!(row(-1, 10, 20).lag(), None, "nothing is committed");
        assert_eq!(row(-1, 10, 10).lag(), Some(0), "there is nothing to read");
        let gone = Row {
            committed: Some(at(5)),
            ..Row::default()
        };
        assert_eq!(gone.lag(), None);
        let shared = |unfinished| Row {
            unfinished: Some(unfinished),
            ..row(3, 10, 20)
        };
        assert_eq!((shared(2).lag(), shared(17).lag()), (Some(2), Some(10)));
    }

    #[test]
    fn an_offset_outside_the_log_is_reported_with_its_distance() {
        let found = [3, 10, 20, 25, -1].map(|it| row(it, 10, 20));
        let found = found.map(|it| it.lost().zip(it.beyond_end()));
        assert_eq!(
            found,
            [Some((7, 0)), Some((0, 0)), Some((0, 0)), Some((0, 5)), None]
        );
        assert_eq!(row(3, 10, 10).lost(), Some(7), "the log is empty");
        let shared = |unfinished| Row {
            unfinished: Some(unfinished),
            ..row(3, 10, 20)
        };
        assert_eq!(
            [2, 14, 17, 30].map(|it| shared(it).lost()),
            [1, 4, 7, 7].map(Some)
        );
    }

    fn status(state: &str) -> GroupStatus {
        GroupStatus::Other {
            state: state.into(),
            kind: "consumer".into(),
        }
    }

    #[test]
    fn the_total_lag_is_unknown_if_any_partitions_lag_is() {
        let key = |partition| ("t".to_owned(), partition);
        let waiting = Row {
            age: Some(Duration::from_secs(90)),
            ..row(15, 10, 20)
        };
        let rows = BTreeMap::from([(key(0), waiting), (key(1), row(-1, 0, 100))]);
        let output = report("g", &status("Stable"), &rows).unwrap();
        let want = "g: Stable, - records to read: the lag of 1 of 2 partitions is not known\n";
        assert!(output.text.starts_with(want), "{}", output.text);
        assert!(output.json["lag"].is_null() && output.json["lag_seconds"].is_null());
        assert_eq!(output.json["partitions"][0]["lag"], 5);
        assert!(output.json["partitions"][1]["lag"].is_null());

        let nothing = BTreeMap::new();
        let output = report("g", &status("Stable"), &nothing).unwrap();
        assert!(
            output.text.contains("the group's partitions"),
            "{}",
            output.text
        );
        assert!(output.json["lag"].is_null());
        let output = report("g", &status("Empty"), &nothing).unwrap();
        assert_eq!(output.json["lag"], 0);
    }

    #[test]
    fn the_time_lag_is_the_age_of_the_oldest_unread_record() {
        let key = |partition| ("t".to_owned(), partition);
        let waiting = Row {
            age: Some(Duration::from_millis(90_500)),
            ..row(15, 10, 20)
        };
        let rows = BTreeMap::from([(key(0), waiting), (key(1), row(20, 0, 20))]);
        let output = report("g", &status("Empty"), &rows).unwrap();
        assert!(
            output
                .text
                .starts_with("g: Empty, 5 records to read, the oldest is 1m 30s old\n"),
            "{}",
            output.text
        );
        assert_eq!(output.json["lag"], 5);
        assert_eq!(output.json["lag_seconds"], 90.5);
        assert_eq!(output.json["partitions"][1]["lag_seconds"], 0.0);
    }

    #[test]
    fn a_record_without_a_timestamp_has_no_age() {
        let age = |timestamp| age(TimestampMs(5000), TimestampMs(timestamp));
        assert_eq!(age(3000), Some(Duration::from_secs(2)));
        assert_eq!(age(0), Some(Duration::from_secs(5)));
        assert_eq!(age(6000), Some(Duration::ZERO), "a clock that is ahead");
        assert_eq!(age(-1), None);
    }
}
