//! The files `clock` and `append-times` in a node's first data directory, from which the next run
//! knows the time of this one and of its appends.
//!
//! The formats are described in docs/formats/data_directory.md.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use runtime::clock_jumps::SavedClock;
use types::{ByteCount, Incarnation, Offset, TimestampMs};
use zerocopy::little_endian::{I64, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::list;
use crate::config::millis;
use crate::disk::{Layout, fs};
use crate::error::Error;
use crate::mutants::append_times::{Mutant, is_on};
use crate::state::{AppendTime, AppendTimes};
use crate::store::ShardStore;

const CLOCK_NAME: &str = "clock";
const CLOCK_MAGIC: [u8; 8] = *b"rrclock\0";
const APPENDS_NAME: &str = "append-times";
const APPENDS_MAGIC: [u8; 8] = *b"rrtimes\0";

/// Enough for the maximum number of partitions in a cluster.
const FILE_SIZE_MAX: ByteCount = ByteCount::mib(2048);

/// A run is taken to have ended within this time after it last saved its clock.
const UNSAVED_TIME_MAX: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawClock {
    wall: I64,
    believed: I64,
    lasting: I64,
    lasted_ms: I64,
    stamp: I64,
}

/// The time of some records of one log.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct StoredAppendTime {
    log: U64,
    end: I64,
    time: I64,
    noticed: I64,
}

/// Returns the clock of the last run in the directory at `path`. Call this before the directory is
/// opened: without a valid `clock` file, the newest of its files tells the time.
pub async fn last_clock(path: &Path) -> Option<SavedClock> {
    if let Some(raw) = read_clock(path).await {
        return Some(SavedClock {
            wall: TimestampMs(raw.wall.get()),
            believed: TimestampMs(raw.believed.get()),
            lasting: TimestampMs(raw.lasting.get()),
            lasted: Duration::from_millis(raw.lasted_ms.get().unsigned_abs()),
        });
    }
    let files = fs::list_if_there(path).await.ok()?.into_iter();
    // Any command can touch these, without a run.
    let is_touched = |name: &str| name == "LOCK" || name.starts_with(runtime::PROBE_FILE_PREFIX);
    let files = files.filter(|it| !is_touched(&it.name));
    let times = files.filter_map(|it| runtime::modified_at(&path.join(it.name)));
    times.max().map(SavedClock::at)
}

async fn read_clock(path: &Path) -> Option<RawClock> {
    let bytes = runtime::read_file(&path.join(CLOCK_NAME), ByteCount::kib(4)).await;
    let bytes = bytes.ok()?;
    list::decode(CLOCK_MAGIC, &bytes).ok()?.first().copied()
}

fn encode_clock(clock: SavedClock, stamp: TimestampMs) -> Vec<u8> {
    let raw = RawClock {
        wall: clock.wall.0.into(),
        believed: clock.believed.0.into(),
        lasting: clock.lasting.0.into(),
        lasted_ms: millis(clock.lasted).into(),
        stamp: stamp.0.into(),
    };
    list::encode(CLOCK_MAGIC, &[raw])
}

/// The times of the appends of earlier runs.
#[derive(Debug, Default)]
pub struct SavedAppendTimes {
    logs: BTreeMap<Incarnation, Vec<AppendTime>>,
    /// The time of the records that were appended after the last save. `None` if a release without
    /// these files has appended them.
    rest: Option<TimestampMs>,
}

impl SavedAppendTimes {
    /// Reads the files before this run writes them. What cannot be read counts as just appended.
    pub async fn read(layout: &Layout, now: TimestampMs) -> Self {
        let root = layout.path();
        let bytes = fs::read_if_there(&root.join(APPENDS_NAME), FILE_SIZE_MAX).await;
        let has_clock = runtime::exists(&root.join(CLOCK_NAME))
            .await
            .unwrap_or(true);
        // In a first run, the logs are from the other directories of a node that has lost this one.
        let is_upgrade = matches!(bytes, Ok(None)) && !has_clock && layout.run().generation > 1;
        if is_upgrade || is_on(Mutant::SavedTimesIgnored) {
            return Self::default();
        }
        let stamp = read_clock(root).await.map_or(now.0, |it| it.stamp.get());
        let rest = now.min(TimestampMs(stamp.saturating_add(millis(UNSAVED_TIME_MAX))));
        Self {
            logs: (bytes.ok().flatten()).map_or_default(|it| parse(&it).unwrap_or_default()),
            rest: (!is_on(Mutant::UnsavedAppendsExpire)).then_some(rest),
        }
    }
}

fn parse(bytes: &[u8]) -> Option<BTreeMap<Incarnation, Vec<AppendTime>>> {
    let mut logs = BTreeMap::<_, Vec<AppendTime>>::new();
    for raw in list::decode::<StoredAppendTime>(APPENDS_MAGIC, bytes).ok()? {
        let ranges = logs.entry(Incarnation(raw.log.get())).or_default();
        let (end, time) = (Offset::new(raw.end.get())?, TimestampMs(raw.time.get()));
        if ranges.last().is_none_or(|last| last.end < end) {
            let noticed = TimestampMs(raw.noticed.get());
            ranges.push(AppendTime { end, time, noticed });
        }
    }
    Some(logs)
}

impl Layout {
    /// Durably records the state of the clock, and the time that appends get at that moment.
    pub async fn write_clock(&self, clock: SavedClock, stamp: TimestampMs) -> Result<(), Error> {
        fs::write_file_durably(&self.path().join(CLOCK_NAME), &encode_clock(clock, stamp)).await
    }

    /// Durably records the times of all logs, unless they have the checksum `saved` that the last
    /// call has returned.
    pub async fn write_append_times(
        &self,
        times: &[StoredAppendTime],
        saved: Option<u32>,
    ) -> Result<u32, Error> {
        let checksum = crc32c::crc32c(times.as_bytes());
        if saved != Some(checksum) {
            let bytes = list::encode(APPENDS_MAGIC, times);
            fs::write_file_durably(&self.path().join(APPENDS_NAME), &bytes).await?;
        }
        Ok(checksum)
    }
}

impl ShardStore {
    /// Gives the logs their times. Call this as soon as the store is open.
    pub async fn restore_append_times(&self, saved: &SavedAppendTimes) {
        let rest = saved.rest.unwrap_or(TimestampMs::NONE);
        let mut logs = self.walk();
        while let Some(log) = logs.next().await {
            let known = saved.logs.get(&log.id().incarnation).cloned();
            let state = &mut *log.core.state.borrow_mut();
            let end = state.offsets.end();
            state.append_times = AppendTimes::new(known.unwrap_or_default(), end, rest);
        }
    }

    /// Notes the times that are in the future, and returns those of all logs.
    pub async fn collect_append_times(&self) -> Vec<StoredAppendTime> {
        let mut all = Vec::new();
        let mut logs = self.walk();
        while let Some(log) = logs.next().await {
            let times = &mut log.core.state.borrow_mut().append_times;
            times.notice_future(runtime::stamp_time());
            all.extend(times.ranges().iter().map(|it| StoredAppendTime {
                log: log.id().incarnation.0.into(),
                end: it.end.get().into(),
                time: it.time.0.into(),
                noticed: it.noticed.0.into(),
            }));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that no truncation and no flipped bit of a file is accepted.
    fn check_damage(mut bytes: Vec<u8>, is_valid: impl Fn(&[u8]) -> bool) {
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(!is_valid(&bytes), "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        assert!((0..bytes.len()).all(|length| !is_valid(&bytes[..length])));
    }

    #[test]
    fn the_golden_append_times_are_read_and_corruption_is_rejected() {
        let raw = [(3, 10, 700), (3, 25, 900), (8, 1, -1)].map(|it| StoredAppendTime {
            log: U64::new(it.0),
            end: I64::new(it.1),
            time: I64::new(it.2),
            noticed: I64::new(it.2.min(800)),
        });
        let bytes =
            crate::golden::golden("append_times_v1.bin", &list::encode(APPENDS_MAGIC, &raw));
        let logs = parse(&bytes).unwrap();
        let ranges = |log| {
            logs[&Incarnation(log)]
                .iter()
                .map(|it| (it.end.get(), it.time.0))
        };
        assert!(ranges(3).eq([(10, 700), (25, 900)]) && ranges(8).eq([(1, -1)]));
        assert_eq!(logs[&Incarnation(3)][1].noticed, TimestampMs(800));
        check_damage(bytes, |it| parse(it).is_some());
    }

    #[test]
    fn the_golden_clock_is_read_and_corruption_is_rejected() {
        let clock = SavedClock {
            wall: TimestampMs(9),
            believed: TimestampMs(5),
            lasting: TimestampMs(7),
            lasted: Duration::from_millis(3),
        };
        let bytes = crate::golden::golden("clock_v1.bin", &encode_clock(clock, TimestampMs(8)));
        let raw = list::decode::<RawClock>(CLOCK_MAGIC, &bytes).unwrap()[0];
        let fields = [
            raw.wall,
            raw.believed,
            raw.lasting,
            raw.lasted_ms,
            raw.stamp,
        ];
        assert_eq!(fields.map(I64::get), [9, 5, 7, 3, 8]);
        check_damage(bytes, |it| {
            list::decode::<RawClock>(CLOCK_MAGIC, it).is_ok()
        });
    }
}
