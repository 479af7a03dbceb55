//! The console's search in the keys, values and headers of a topic.
//!
//! A search is a series of short steps through the partitions in order. The browser requests each
//! step with the cursor of the previous one, so the node keeps no state, and a search that is
//! cancelled or abandoned costs nothing more.

use std::time::Duration;

use broker::http::RecordSearch;
use client::blocking::Cluster;
use client::consumer::{ConsumedRecord, Start};
use regex::bytes::{Regex, RegexBuilder};
use serde_json::{Value, json};
use types::Offset;

use super::records::{Preview, consumer, documents, logs, scan, start_in};
use crate::failure::Failure;
use crate::start_at;

/// A step ends after this time, or with this many matches.
const STEP_TIME_MAX: Duration = Duration::from_secs(1);
const MATCHES_MAX: usize = 50;

/// Runs one step. The result's `cursor` is null once all partitions have been searched.
pub(super) fn step(mut cluster: Cluster, search: &RecordSearch) -> Result<Value, Failure> {
    let (topic, filter) = (search.topic.as_str(), Filter::new(search)?);
    let logs = logs(&mut cluster, topic, search.partition)?;
    let from = search.from.as_deref().map(start_at::parse).transpose()?;
    let (first, resumed) = match search.cursor.as_deref() {
        Some(cursor) => parse_cursor(cursor).ok_or("the cursor is invalid")?,
        None => (0, None),
    };
    let (_guard, mut consumer) = consumer(cluster);
    let deadline = consumer.cluster().now().after(STEP_TIME_MAX);
    let (mut matches, mut scanned, mut cursor) = (Vec::new(), 0_u64, None);
    for (&index, &log) in logs.range(first..) {
        let mut next = resumed.filter(|_| index == first);
        let start = next.map(Start::At).or(from).unwrap_or(Start::Beginning);
        let Some(start) = start_in(log, Some(start), 0) else {
            continue;
        };
        let is_done = scan(
            &mut consumer,
            (topic, &logs),
            &[(index, start)],
            deadline,
            |record| {
                scanned += 1;
                next = Some(record.offset.advance(1));
                if filter.matches(&record) {
                    matches.push(Preview::of(record));
                }
                matches.len() < MATCHES_MAX
            },
        )?;
        if !is_done {
            cursor = Some(next.map_or_else(|| index.to_string(), |next| format!("{index}:{next}")));
            break;
        }
    }
    let records = documents(consumer.cluster(), matches)?;
    Ok(json!({ "records": records, "scanned": scanned, "cursor": cursor }))
}

/// Parses `partition` or `partition:offset`.
fn parse_cursor(text: &str) -> Option<(i32, Option<Offset>)> {
    Some(match text.split_once(':') {
        Some((index, offset)) => (
            index.parse().ok()?,
            Some(Offset::new(offset.parse().ok()?)?),
        ),
        None => (text.parse().ok()?, None),
    })
}

/// The texts that a record must contain, in any letter case.
struct Filter {
    key: Option<Regex>,
    value: Option<Regex>,
    header: Option<Regex>,
}

impl Filter {
    fn new(search: &RecordSearch) -> Result<Self, regex::Error> {
        let literal = |text: &String| {
            RegexBuilder::new(&regex::escape(text))
                .case_insensitive(true)
                .build()
        };
        Ok(Self {
            key: search.key.as_ref().map(literal).transpose()?,
            value: search.value.as_ref().map(literal).transpose()?,
            header: search.header.as_ref().map(literal).transpose()?,
        })
    }

    fn matches(&self, record: &ConsumedRecord) -> bool {
        let contains = |text: Option<&Regex>, bytes: Option<&[u8]>| {
            text.is_none_or(|text| bytes.is_some_and(|bytes| text.is_match(bytes)))
        };
        let mut headers = record
            .headers
            .iter()
            .map(|(name, value)| [&name[..], b"=", value.as_deref().unwrap_or_default()].concat());
        contains(self.key.as_ref(), record.key.as_deref())
            && contains(self.value.as_ref(), record.value.as_deref())
            && (self.header.as_ref()).is_none_or(|text| headers.any(|it| text.is_match(&it)))
    }
}
