//! Decides whether a side of a comparison was warm, and whether its connections limited it.

use std::num::NonZeroU16;

use crate::findings::Findings;
use crate::measured::Measured;
use crate::output::{FIGURES, Figure, THROUGHPUT};
use crate::statistics::Spread;
use crate::workload::Workload;

/// The cost is flat once this many consecutive runs are within [`FLAT_FACTOR`] of each other.
const FLAT_RUNS: usize = 3;
const FLAT_FACTOR: f64 = 1.1;

/// A workload with up to a quarter as many producers or consumers is tried once with this number.
const MANY: NonZeroU16 = NonZeroU16::new(16).unwrap();

/// That run must beat the best of the others by this factor, because a single run is noisy.
const GAIN_MIN: f64 = 1.5;

/// The figures that can show a limit, each with the number of runs that it needs.
const LIMITED: [(&str, usize); 4] = [
    (THROUGHPUT.key, 1),
    ("latency_p50_us", 1),
    ("latency_p99_us", 3),
    ("end_to_end_p50_us", 1),
];

/// Returns whether the last costs of a warm-up agree, and the `later` ones did not fall below them.
/// A JIT compiler can rest on a plateau before it optimizes further.
pub(super) fn is_flat(warm_up: &[f64], later: &[f64]) -> bool {
    let last = warm_up
        .last_chunk::<FLAT_RUNS>()
        .and_then(|it| Spread::of(it));
    last.is_some_and(|last| {
        let later = Spread::of(&later[later.len() / 2..]);
        last.max <= last.min * FLAT_FACTOR
            && later.is_none_or(|it| it.median * FLAT_FACTOR >= last.min)
    })
}

/// Returns whether the last cost is clearly below the one before it, or is the first.
pub(super) fn is_falling(costs: &[f64]) -> bool {
    costs
        .last_chunk()
        .is_none_or(|&[before, last]: &[f64; 2]| last * FLAT_FACTOR < before)
}

/// Returns the number of connections to each broker, for this many clients of each topic.
fn connections(workload: &Workload, clients: NonZeroU16) -> u64 {
    u64::from(clients.get()) * u64::from(workload.topics.get())
}

/// Returns the same load on more connections, unless it already has many.
pub(super) fn with_more_connections(workload: &Workload) -> Option<Workload> {
    let are_few = |clients| connections(workload, clients) <= u64::from(MANY.get() / 4);
    let mut it = workload.clone();
    if are_few(it.producers) {
        it.producers = MANY;
    }
    if it.subscriptions > 0 && are_few(it.consumers) {
        let partitions = NonZeroU16::try_from(it.partitions).unwrap_or(MANY);
        it.consumers = it.consumers.max(partitions.min(MANY));
    }
    (it.producers != workload.producers || it.consumers != workload.consumers).then_some(it)
}

/// Describes the figure in which a `trial` with more connections clearly beat all `runs`, if any.
pub(super) fn connection_limit(
    workload: &Workload,
    runs: &[Measured],
    trial: &Measured,
) -> Option<String> {
    let gain = |figure: &Figure| {
        let (_, runs_min) = LIMITED.iter().find(|it| it.0 == figure.key)?;
        let few: Vec<_> = runs.iter().filter_map(|it| figure.of(it)).collect();
        let few = Spread::of(&few).filter(|_| few.len() >= *runs_min)?;
        let many = figure.of(trial)?;
        let gain = if figure.key == THROUGHPUT.key {
            many / few.max
        } else if trial.latency_since.as_deref() == Some("due") {
            few.min / many
        } else {
            return None;
        };
        let [many, few] = [many, few.median].map(|it| figure.format(it));
        (gain >= GAIN_MIN).then(|| format!("its {} was {many} instead of {few}", figure.label))
    };
    let more = with_more_connections(workload).filter(|_| Findings::of(trial).is_comparable())?;
    let evidence = FIGURES.iter().find_map(gain)?;
    let clients = [
        ("producers", workload.producers, more.producers),
        ("consumers", workload.consumers, more.consumers),
    ];
    let raised = clients.iter().filter(|(_, few, many)| few < many);
    let options = raised
        .clone()
        .map(|(name, _, many)| format!("--{name} {many}"));
    let options = options.collect::<Vec<_>>().join(" ");
    let limit = match connections(workload, raised.map(|it| it.1).min()?) {
        1 => "one connection".to_owned(),
        count => format!("{count} connections"),
    };
    Some(format!(
        "It was limited by {limit}. With {options}, {evidence}"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn connection_limit(workload: &Workload, runs: &[Value], trial: &Value) -> Option<String> {
        super::connection_limit(workload, &Measured::all(runs), &Measured::of(trial))
    }

    #[test]
    fn a_cost_is_flat_once_it_has_stopped_falling() {
        assert!(!is_flat(&[50.0, 50.0], &[]));
        assert!(!is_flat(&[90.0, 60.0, 52.0, 50.0], &[]));
        assert!(is_falling(&[90.0]) && is_falling(&[90.0, 60.0]) && !is_falling(&[52.0, 50.0]));
        let settled = [90.0, 52.0, 50.0, 51.0];
        assert!(is_flat(&settled, &[]) && is_flat(&settled, &[50.0, 48.0]));
        assert!(!is_flat(&settled, &[50.0, 30.0]));
    }

    #[test]
    fn a_connection_is_the_limit_only_if_more_of_them_beat_every_run() {
        let run = |rate: u64, p50_us: u64| json!({"records_per_second": rate, "latency_since": "due", "latency": {"count": 9, "p50_us": p50_us}});
        let runs = [run(100, 900), run(100, 900), run(200, 600)];
        let limit = |trial| connection_limit(&Workload::default(), &runs, &trial);
        assert_eq!(limit(run(250, 500)), None);
        assert_eq!(
            limit(run(800, 900)).unwrap(),
            "It was limited by one connection. With --producers 16, its throughput was 800 records/s \
             instead of 100 records/s"
        );
        assert!(
            limit(run(200, 90))
                .unwrap()
                .ends_with("latency was 90 us instead of 900 us")
        );
    }

    #[test]
    fn one_consumer_can_be_the_limit_but_an_incomplete_trial_shows_nothing() {
        let workload = toml::from_str("producers = 16\nsubscriptions = 1\npartitions = 8").unwrap();
        let run = |p50_us: u64| json!({"latency_since": "due", "end_to_end": {"count": 9, "p50_us": p50_us}});
        let mut trial = run(90);
        let text = connection_limit(&workload, &[run(900)], &trial).unwrap();
        assert!(
            text.contains("one connection. With --consumers 8,"),
            "{text}"
        );
        trial["verification"] = json!({"dropped": 1});
        assert_eq!(connection_limit(&workload, &[run(900)], &trial), None);
    }
}
