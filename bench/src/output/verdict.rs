//! The sentence that a report starts with.

use super::figures::{self, Figure, THROUGHPUT, Unit};
use super::sentences::Verdict;
use crate::findings::Findings;
use crate::latency::Micros;
use crate::measured::{Measured, Work};
use crate::observations::Effect;
use crate::units::as_f64;

const DOUBT: &str = "Doubtful, because the generator was late: ";

/// Returns one verdict for each result, or for each pair of a cluster's result and its peer's.
pub(crate) fn verdicts(results: &[Measured]) -> Vec<Verdict> {
    let groups = results.chunk_by(|own, next| !own.peer && next.peer && own.work() == next.work());
    groups.filter_map(verdict).collect()
}

/// States every finding, around the claim that the figures support.
fn verdict(group: &[Measured]) -> Option<Verdict> {
    let findings = match group {
        [it] => Findings::of(it),
        _ => group
            .iter()
            .map(|it| Findings::of(it).about(subject(it)))
            .collect(),
    };
    let (claim, sides) = match (group[0].work()?, group) {
        (Work::Versus, [it]) => (versus(it), both_sides(it)),
        (Work::MaxRate, [a, b]) => (max_rates(a, b), Some([a, b])),
        (Work::MaxRate, [it]) => (max_rate(it), None),
        (Work::Sweep, [a, b]) => (sweeps(a, b), Some([a, b])),
        (Work::Sweep, [it]) => (it.points.last().and_then(run), None),
        (Work::Run, [a, b]) => (two_runs(a, b), Some([a, b])),
        (Work::Run, [it]) => (run(it), None),
        _ => (None, None),
    };
    let mut verdict = sides.map_or_else(Verdict::default, |_| Verdict::of_comparison());
    let mut after = Vec::new();
    for it in findings.iter() {
        match it.effect {
            Effect::Failed => {
                let mut none = Verdict::default();
                none.claim(
                    "There is no verdict, because the records failed their check.".to_owned(),
                );
                return Some(none);
            }
            Effect::Doubtful if claim.as_ref().is_some_and(|it| it.contains(DOUBT)) => {}
            Effect::Interrupted | Effect::Stalled | Effect::Missed => verdict.reason(it),
            Effect::Incomplete
            | Effect::Overloaded
            | Effect::Disturbed
            | Effect::Doubtful
            | Effect::Note => after.push(it),
        }
    }
    for it in claim.into_iter().chain(sides.and_then(durability)) {
        verdict.claim(it);
    }
    for it in after {
        verdict.reason(it);
    }
    if let Some(it) = part(&group[0]) {
        verdict.claim(it);
    }
    verdict.unless_empty()
}

fn both_sides(versus: &Measured) -> Option<[&Measured; 2]> {
    Some([versus.a.as_deref()?, versus.b.as_deref()?])
}

/// Returns the name of the cluster in a result, or in a side of a comparison.
fn subject(result: &Measured) -> &str {
    let cluster = result.cluster.as_ref().map(|it| &it.name);
    let name = result.name.as_ref().or(result.label.as_ref()).or(cluster);
    let name = name.map_or("The cluster", String::as_str);
    // The label of one of several runs ends with its workload.
    let workload = result.workload_name().unwrap_or_default();
    name.strip_suffix(&format!(", {workload}")).unwrap_or(name)
}

fn part(result: &Measured) -> Option<String> {
    let number = &result.part.as_ref()?.number;
    Some(format!(
        "This is only part {number}: `report` merges the parts and checks the thresholds."
    ))
}

fn doubt(results: &[&Measured]) -> &'static str {
    if results
        .iter()
        .any(|it| Findings::of(it).has(Effect::Doubtful))
    {
        DOUBT
    } else {
        ""
    }
}

fn run(it: &Measured) -> Option<String> {
    let rate = THROUGHPUT.format(THROUGHPUT.of(it)?);
    let latency = Figure::decisive(it, |figure| {
        figure.unit == Unit::Micros && figure.of(it).is_some()
    });
    let latency = latency.and_then(|figure| {
        Some(format!(
            " with a {} of {}",
            figure.label,
            figure.format(figure.of(it)?)
        ))
    });
    let verb = if keeps_up(it) {
        "handled"
    } else {
        "fell behind at"
    };
    Some(format!(
        "{}{} {verb} {rate}{}.",
        doubt(&[it]),
        subject(it),
        latency.unwrap_or_default()
    ))
}

/// The figures of a side that fell behind leave out its worst records, so they must not win.
fn incomparable(sides: [&Measured; 2]) -> Option<String> {
    let behind = sides
        .into_iter()
        .filter(|it| !Findings::of(it).is_complete());
    let names: Vec<_> = behind.map(subject).collect();
    (!names.is_empty()).then(|| {
        format!(
            "{} fell behind, so the figures cannot be compared.",
            names.join(" and ")
        )
    })
}

fn keeps_up(run: &Measured) -> bool {
    Findings::of(run).keeps_up()
}

/// Two values of one figure, with the better one first.
struct Contest<'a> {
    figure: Figure,
    names: [&'a str; 2],
    values: [f64; 2],
    /// At least 1.
    factor: f64,
}

impl<'a> Contest<'a> {
    /// `ratio` is that of the first side to the second.
    fn new(
        figure: Figure,
        mut names: [&'a str; 2],
        mut values: [f64; 2],
        ratio: f64,
    ) -> Option<Self> {
        if (ratio < 1.0) == (figure.unit == Unit::PerSecond) {
            names.reverse();
            values.reverse();
        }
        let factor = ratio.max(1.0 / ratio);
        factor.is_finite().then_some(Self {
            figure,
            names,
            values,
            factor,
        })
    }

    fn claim(&self, verb: &str) -> String {
        let [first, second] = self.names;
        format!(
            "{first} {verb} {} times as fast as {second}: {}",
            times(self.factor),
            self.evidence()
        )
    }

    fn evidence(&self) -> String {
        let [first, second] = self.values.map(|it| self.figure.format(it));
        format!("{} {first} against {second}", self.figure.label)
    }
}

fn times(factor: f64) -> String {
    let digits = if factor < 2.0 { 2 } else { 1 };
    format!("{factor:.digits$}")
}

fn two_runs(a: &Measured, b: &Measured) -> Option<String> {
    if let Some(sentence) = incomparable([a, b]) {
        return Some(sentence);
    }
    let figure = Figure::decisive(a, |it| it.of(a).is_some() && it.of(b).is_some())?;
    let values = [figure.of(a)?, figure.of(b)?];
    let contest = Contest::new(figure, [a, b].map(subject), values, values[0] / values[1])?;
    let load = match a.rate().filter(|_| !a.is_search()) {
        Some(rate) => format!("{} at {rate} records/s", a.workload_name()?),
        None => a.workload_name()?.to_owned(),
    };
    Some(format!(
        "{}{}, in one run of {load}.",
        doubt(&[a, b]),
        contest.claim("was")
    ))
}

/// Compares the highest rate at which both sides kept up, and says where each fell behind.
fn sweeps(a: &Measured, b: &Measured) -> Option<String> {
    let pairs = a.points.iter().zip(&b.points);
    let complete = pairs.filter(|it| keeps_up(it.0) && keeps_up(it.1));
    let comparison = complete
        .max_by_key(|it| it.0.rate())
        .and_then(|it| two_runs(it.0, it.1));
    let limit = |side: &Measured| {
        let behind = side.points.iter().filter(|it| !keeps_up(it));
        let lowest = behind.filter_map(Measured::rate).min()?;
        Some(format!(
            "{} fell behind at {lowest} records/s.",
            subject(side)
        ))
    };
    let sentences: Vec<_> = [comparison, limit(a), limit(b)]
        .into_iter()
        .flatten()
        .collect();
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

fn max_rate(it: &Measured) -> Option<String> {
    Some(format!(
        "{}{} sustains {} records/s with a p99 latency of at most {}.",
        doubt(&[it]),
        subject(it),
        it.observations.rate_per_second?,
        Micros(it.p99_us_max?)
    ))
}

fn max_rates(a: &Measured, b: &Measured) -> Option<String> {
    let values = [
        as_f64(a.observations.rate_per_second?),
        as_f64(b.observations.rate_per_second?),
    ];
    let Some(contest) = Contest::new(
        THROUGHPUT,
        [a, b].map(subject),
        values,
        values[0] / values[1],
    ) else {
        return Some(format!("{} {}", max_rate(a)?, max_rate(b)?));
    };
    let bound = Micros(a.p99_us_max?);
    Some(format!(
        "{}{}, with a p99 latency of at most {bound}.",
        doubt(&[a, b]),
        contest.claim("was")
    ))
}

fn versus(it: &Measured) -> Option<String> {
    let sides = both_sides(it)?;
    if let Some(sentence) = incomparable(sides) {
        return Some(sentence);
    }
    let (ratios, is_doubtful) = figures::ratios(it);
    let figure = Figure::decisive(it, |figure| ratios.contains_key(figure.key))?;
    let row = ratios.get(figure.key)?;
    let values = [row.a.median, row.b.median];
    let contest = Contest::new(figure, sides.map(subject), values, row.ratio.median)?;
    let sentence = match row.ratio.low.zip(row.ratio.high) {
        None => format!(
            "{}, but in too few runs to rule out noise.",
            contest.claim("was")
        ),
        Some((low, high)) if low <= 1.0 && high >= 1.0 => {
            let [first, second] = contest.names;
            format!(
                "{first} and {second} do not differ measurably: {}.",
                contest.evidence()
            )
        }
        Some((low, high)) => {
            let bounds = if low > 1.0 {
                [low, high]
            } else {
                [1.0 / high, 1.0 / low]
            };
            let [low, high] = bounds.map(times);
            format!(
                "{} (95 % interval: {low} to {high} times).",
                contest.claim("is")
            )
        }
    };
    Some(format!(
        "{}{sentence}",
        if is_doubtful { DOUBT } else { "" }
    ))
}

/// Warns that the sides may not have done the same work.
fn durability(sides: [&Measured; 2]) -> Option<String> {
    let with = |kind: &str| sides.into_iter().find(|it| it.durability() == Some(kind));
    if let Some(unknown) = with("unknown") {
        with("synced").or_else(|| with("unsynced"))?;
        return Some(format!(
            "It is unknown whether {} syncs to disk before it acknowledges.",
            subject(unknown)
        ));
    }
    with("unsynced")?;
    Some(format!(
        "Only {} syncs to disk before it acknowledges.",
        subject(with("synced")?)
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn verdicts(results: &[Value]) -> Vec<String> {
        let all = super::verdicts(&Measured::all(results));
        all.iter().map(Verdict::whole).collect()
    }

    fn comparison(field: &str, ratio: &Value) -> Value {
        json!({
            "work": "versus",
            "workload": {"rate": 1000},
            field: {"latency_p99_us": {"a": {"median": 4000.0}, "b": {"median": 1250.0}, "ratio": ratio}},
            "a": {"name": "A"},
            "b": {"name": "B"},
        })
    }

    #[test]
    fn a_comparison_claims_only_what_its_interval_supports() {
        let evidence = "p99 acknowledgement latency 1.25 ms against 4.00 ms";
        for (field, ratio, wanted) in [
            (
                "ratios",
                json!({"median": 3.2, "low": 2.9, "high": 3.5}),
                format!(
                    "B is 3.2 times as fast as A: {evidence} (95 % interval: 2.9 to 3.5 times)."
                ),
            ),
            (
                "ratios",
                json!({"median": 3.2, "low": 0.9, "high": 3.5}),
                format!("B and A do not differ measurably: {evidence}."),
            ),
            (
                "doubtful_ratios",
                json!({"median": 3.2}),
                format!(
                    "{DOUBT}B was 3.2 times as fast as A: {evidence}, but in too few runs to rule out noise."
                ),
            ),
        ] {
            assert_eq!(verdicts(&[comparison(field, &ratio)]), [wanted]);
        }
    }

    #[test]
    fn a_closed_loop_is_won_by_throughput_and_never_with_a_violation() {
        let run = |name: &str, rate: f64, durability: &str| {
            json!({
                "work": "run",
                "label": format!("{name}, w"),
                "peer": name == "B",
                "workload": {"name": "w", "rate": "max"},
                "topic": {"durability": durability},
                "records_per_second": rate,
            })
        };
        let mut pair = [run("A", 100.0, "synced"), run("B", 150.0, "unsynced")];
        let wanted = "B was 1.50 times as fast as A: throughput 150 records/s against 100 records/s, in \
            one run of w. Only A syncs to disk before it acknowledges.";
        assert_eq!(verdicts(&pair), [wanted]);
        pair[1]["topic"]["durability"] = json!("unknown");
        assert!(verdicts(&pair)[0].contains("It is unknown whether B syncs"));
        pair[1]["failure"] = json!("VIOLATION");
        assert!(verdicts(&pair)[0].starts_with("There is no verdict"));
    }

    #[test]
    fn sweeps_are_compared_where_both_kept_up() {
        let sweep = |name: &str, p99_us: u64, limit: u64| {
            let point = |rate: u64| {
                json!({
                    "label": name,
                    "workload": {"name": "w", "rate": rate},
                    "latency": {"count": 100, "p99_us": p99_us},
                    "unanswered_records": rate.saturating_sub(limit),
                })
            };
            let points = [100, 200, 400].map(point);
            json!({"work": "sweep", "label": name, "peer": name == "B", "points": points})
        };
        let wanted = "A was 3.0 times as fast as B: p99 acknowledgement latency 10 us against 30 us, in \
            one run of w at 200 records/s. B fell behind at 400 records/s. B: 200 records were not \
            acknowledged in time (1 of 3 runs affected).";
        assert_eq!(
            verdicts(&[sweep("A", 10, 400), sweep("B", 30, 200)]),
            [wanted]
        );
    }

    #[test]
    fn a_side_that_leaves_out_records_does_not_win() {
        for run in [
            json!({"unanswered_records": 1}),
            json!({"unread_records": 1}),
            json!({"verification": {"dropped": 1}}),
        ] {
            let mut result = comparison("ratios", &json!({"median": 3.2}));
            result["b"]["runs"] = json!([run]);
            result["verification"] = json!({"unchecked": 2, "removed": 3});
            let verdict = &verdicts(std::slice::from_ref(&result))[0];
            assert!(
                verdict
                    .starts_with("B fell behind, so the figures cannot be compared. B: 1 records")
            );
            assert!(verdict.ends_with(". 5 records were not checked."));
            let text = super::verdicts(&[Measured::of(&result)])[0].to_string();
            let lines: Vec<_> = text.lines().collect();
            assert_eq!(
                lines[0],
                "B fell behind, so the figures cannot be compared."
            );
            assert!(lines[1].starts_with("  - B: 1 records"), "{text}");
            assert_eq!(lines[2..], ["  - 5 records were not checked."]);
        }
    }

    #[test]
    fn a_comparison_names_the_side_that_built_a_queue() {
        let run = |name: &str, seconds: u64| {
            json!({
                "work": "run",
                "label": name,
                "peer": name == "B",
                "workload": {"name": "w", "rate": 100, "duration": 3},
                "seconds": seconds,
                "records_per_second": 300 / seconds,
                "latency": {"count": 300, "p99_us": seconds},
                "series": [{"latency": {"p50_us": 1}}],
            })
        };
        let pair = verdicts(&[run("A", 3), run("B", 5)]);
        assert!(
            pair[0]
                .ends_with("records/s. B: The broker could not keep up, and finished 2.0 s late.")
        );
        let mut result = comparison("ratios", &json!({"median": 3.2}));
        result["a"]["runs"] = json!([run("A", 5), run("A", 3)]);
        result["b"]["runs"] = json!([run("B", 3), run("B", 3)]);
        let end = "noise. A: The broker could not keep up, and finished 2.0 s late (1 of 2 runs affected).";
        assert!(verdicts(&[result])[0].ends_with(end));
    }

    #[test]
    fn a_search_is_won_by_the_higher_rate_despite_its_latency() {
        let run = |name: &str, rate: u64| {
            json!({
                    "work": "run",
                    "label": name,
                    "peer": name == "B",
                    "workload": {"name": "w", "rate": rate, "search": true},
                    "records_per_second": rate,
                    "latency": {"count": 100, "p99_us": rate},
            })
        };
        let wanted = "A was 3.0 times as fast as B: throughput 300 records/s against 100 records/s, in one run of w.";
        assert_eq!(verdicts(&[run("A", 300), run("B", 100)]), [wanted]);
    }

    #[test]
    fn a_growing_queue_is_overload_and_a_steady_latency_is_not() {
        for (first_us, wanted) in [
            (
                3e5,
                "A fell behind at 60 records/s. The broker could not keep up, and finished 2.0 s late.",
            ),
            (2e6, "A handled 60 records/s."),
        ] {
            let run = json!({
                "work": "run",
                "label": "A",
                "workload": {"rate": 100, "duration": 3},
                "seconds": 5,
                "records_per_second": 60,
                "series": [{"latency": {"p50_us": first_us}}],
            });
            assert_eq!(verdicts(&[run]), [wanted]);
        }
    }
}
