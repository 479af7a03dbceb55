//! The checks of `riverrun doctor` for the time and the sustained rate of a disk's syncs.

use std::io;
use std::path::Path;
use std::time::Duration;

use runtime::{AlignedBuffer, Check, File, OpenMode, Outcome};
use types::{BLOCK_SIZE, ByteCount};

/// The size of the file in blocks.
const BLOCKS: u64 = 256;

/// A longer median gets a warning.
const SYNC_TIME_MAX: Duration = Duration::from_millis(2);

/// The range of rates that are tried, for a second each.
const RATE_MAX: u32 = 8_000;
const RATE_MIN: u32 = 250;
const TRIALS_MAX: usize = 5;

/// A sync is a stall if it takes this long, and this many times as long as the median.
const STALL_MIN: Duration = Duration::from_millis(3);
const STALL_FACTOR: u32 = 4;

/// A rate is not sustained if it has this many stalls in a second.
const STALLS_MIN: u32 = 3;

/// What to measure. The search for the rate stalls the disk on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    Time,
    TimeAndRate,
}

/// The counts of one second.
#[derive(Clone, Copy, Debug, Default)]
struct Trial {
    syncs: u32,
    stalls: u32,
}

impl Trial {
    /// Returns the rate to try next, if there is one.
    fn next_rate(self) -> Option<u32> {
        let rate = self.syncs * 2 / 3;
        (self.stalls >= STALLS_MIN && rate >= RATE_MIN).then_some(rate)
    }
}

/// Measures synced writes of one allocated block each, in a new file at `path`. Returns the times
/// of the first `samples`, and the verdicts.
pub(crate) async fn probe_syncs(
    path: &Path,
    samples: usize,
    probe: Probe,
) -> io::Result<(Vec<Duration>, Vec<Check>)> {
    let file = File::open(path, OpenMode::Create).await?;
    let zeros = AlignedBuffer::zeroed(ByteCount(BLOCKS * BLOCK_SIZE).as_usize());
    file.write_at(zeros, 0).await?;
    file.sync_data().await?;
    let mut times = Vec::with_capacity(samples);
    for sample in 0..ByteCount::from(samples).0 {
        let started = runtime::now();
        sync(&file, sample).await?;
        times.push(runtime::now().since(started));
    }
    times.sort_unstable();
    let median = times.get(samples / 2).copied().unwrap_or_default();
    let directory = path.parent().unwrap_or(path);
    let mut checks = vec![Check::new("sync time", judge_time(directory, median))];
    if probe == Probe::TimeAndRate {
        let stall_min = STALL_MIN.max(median * STALL_FACTOR);
        let first = try_rate(&file, RATE_MAX, stall_min).await?;
        let mut last = first;
        for _ in 1..TRIALS_MAX {
            let Some(rate) = last.next_rate() else {
                break;
            };
            last = try_rate(&file, rate, stall_min).await?;
        }
        checks.push(Check::new("sync rate", judge_rate(directory, first, last)));
    }
    file.close().await?;
    Ok((times, checks))
}

async fn try_rate(file: &File, rate: u32, stall_min: Duration) -> io::Result<Trial> {
    let second = Duration::from_secs(1);
    let mut trial = Trial::default();
    let mut due = runtime::now();
    let end = due.after(second);
    while due < end {
        if runtime::now() < due {
            runtime::sleep_until(due).await;
        }
        sync(file, trial.syncs.into()).await?;
        let now = runtime::now();
        trial.syncs += 1;
        // This includes a pause of the whole machine during the sleep.
        trial.stalls += u32::from(now.since(due) >= stall_min);
        due = due.after(second / rate).max(now);
    }
    Ok(trial)
}

async fn sync(file: &File, number: u64) -> io::Result<()> {
    let block = AlignedBuffer::zeroed(ByteCount(BLOCK_SIZE).as_usize());
    file.write_at_synced(block, number % BLOCKS * BLOCK_SIZE)
        .await
}

fn judge_time(directory: &Path, median: Duration) -> Outcome {
    let detail = format!(
        "a sync in {} takes {} us",
        directory.display(),
        median.as_micros()
    );
    if median <= SYNC_TIME_MAX {
        return Outcome::ok(format!("{detail}, which suits low latency"));
    }
    Outcome::warning(format!(
        "{detail}, and each acknowledgement waits for one or two; for lower latency, use an SSD \
         with power-loss protection"
    ))
}

fn judge_rate(directory: &Path, first: Trial, last: Trial) -> Outcome {
    let directory = directory.display();
    let rate = last.syncs;
    if first.stalls < STALLS_MIN {
        Outcome::ok(format!("{directory} sustained {rate} syncs for a second"))
    } else if last.stalls < STALLS_MIN {
        Outcome::warning(format!(
            "{directory} stalls at {} syncs a second, but not at {rate}; a node finds such a limit \
             after a few stalls, which disk.max.syncs.per.second={rate} avoids",
            first.syncs
        ))
    } else {
        Outcome::warning(format!(
            "{directory} stalls even at {rate} syncs a second; look for other users of the disk \
             and the cores"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(outcome: Outcome) -> Option<String> {
        match outcome {
            Outcome::Warning { detail } => Some(detail),
            _ => None,
        }
    }

    #[test]
    fn a_limit_is_suggested_only_if_it_has_ended_the_stalls() {
        let trial = |syncs, stalls| Trial { syncs, stalls };
        let judge = |first, last| warning(judge_rate(Path::new("data"), first, last));
        let stalled = trial(1_500, 10);
        let calm = trial(1_000, 1);
        assert_eq!(stalled.next_rate(), Some(1_000));
        assert_eq!(calm.next_rate(), None);
        assert_eq!(trial(300, 10).next_rate(), None);
        assert_eq!(judge(calm, calm), None);
        assert!(
            judge(stalled, calm)
                .unwrap()
                .contains("disk.max.syncs.per.second=1000")
        );
        assert!(!judge(stalled, trial(300, 10)).unwrap().contains("disk.max"));
    }

    #[test]
    fn a_slow_sync_gets_a_warning() {
        let judge = |us| warning(judge_time(Path::new("data"), Duration::from_micros(us)));
        assert_eq!(judge(900), None);
        assert!(judge(8_000).unwrap().contains("8000 us"));
    }
}
