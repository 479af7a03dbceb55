//! Writes the Prometheus text exposition format, version 0.0.4: `# HELP`, `# TYPE`, then one sample
//! per line.

use std::fmt::{self, Display, Write as _};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::time::Duration;

use types::{ByteCount, Latencies};

/// A large page is copied in pieces of this size, and grows once it has less room than that.
const PIECE_SIZE: usize = 128 << 10;

/// A longer name of a topic or group is shortened to this many bytes, which end with its hash.
pub(crate) const LABEL_SIZE_MAX: usize = 255;

/// The labels whose values, and so the number of samples, are chosen by clients.
const CLIENT_LABELS: [&str; 3] = ["topic", "group", "consumergroup"];

/// Returns the size limit of a page, or of what the console reads for one, under a memory budget.
pub(crate) fn page_size_max(budget: Option<ByteCount>) -> ByteCount {
    const BUDGET_PARTS: u64 = 16;
    let part = budget.map(|it| ByteCount(it.0 / BUDGET_PARTS).max(ByteCount::mib(8)));
    part.unwrap_or(ByteCount::mib(256))
}

/// Between these microseconds, where targets for latency lie, the buckets of a whole page have an
/// additional bound halfway between the powers of two. Each bound costs Prometheus a time series.
const HALVED_US: Range<u64> = 1 << 7..1 << 17;

/// Among the names of selected samples, this requests the recorded buckets of
/// histograms instead of the fixed ones. Older releases ignore it.
pub const FINE_BUCKETS: &str = "fine_buckets";

/// The Prometheus type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Counter,
    Gauge,
    Histogram,
}

impl Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        })
    }
}

/// The definition of a metric, shared by all of its samples.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Family {
    /// The metric name, including its unit suffix.
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// The label names, in order.
    pub(crate) labels: &'static [&'static str],
    /// The description in `# HELP` and in docs/metrics.md.
    pub(crate) help: &'static str,
    /// The condition to alert on, phrased to follow "alert if it". Empty if the metric alone does
    /// not indicate a problem.
    #[cfg_attr(
        not(test),
        expect(dead_code, reason = "read only by the test that generates the docs")
    )]
    pub(crate) alert: &'static str,
}

/// A metrics page that is being written.
#[derive(Debug, Default)]
pub(crate) struct Exposition {
    text: String,
    /// The names of the only samples to write, or `None` for a whole page.
    selected: Option<Vec<String>>,
    /// The size from which samples with one of the [`CLIENT_LABELS`] are dropped.
    size_max: Option<ByteCount>,
    dropped: usize,
}

/// Writes the samples of one family.
#[derive(Debug)]
pub(crate) struct Samples<'a> {
    page: &'a mut Exposition,
    family: &'a Family,
    /// The suffixes of the samples that the page leaves out.
    omitted: Vec<&'static str>,
    /// The page size from which the family's samples are dropped.
    size_max: usize,
}

impl Samples<'_> {
    /// Writes one sample, with a value for each label of the family.
    pub(crate) fn add(&mut self, labels: &[&str], value: impl Display) {
        self.line("", labels, None, value);
    }

    /// Writes the samples of a histogram, with a value for each label of the family.
    pub(crate) fn add_histogram(&mut self, labels: &[&str], latencies: &Latencies) {
        if !self.omitted.contains(&"_bucket") {
            let mut start = 0;
            let mut below = 0;
            for end in self.page.bounds_us(latencies) {
                below += latencies.count_within(start..end);
                start = end;
                let end = Duration::from_micros(end).as_secs_f64().to_string();
                self.line("_bucket", labels, Some(&end), below);
            }
            self.line("_bucket", labels, Some("+Inf"), latencies.count());
        }
        self.line("_sum", labels, None, latencies.sum().as_secs_f64());
        self.line("_count", labels, None, latencies.count());
    }

    /// Lets other tasks run. It also grows a large page ahead of time and in pieces, because a
    /// `String` would copy megabytes in one turn.
    pub(crate) async fn pause(&mut self) {
        runtime::yield_after_slice().await;
        let text = &mut self.page.text;
        if text.len() < PIECE_SIZE || text.capacity() - text.len() >= PIECE_SIZE {
            return;
        }
        let mut grown = String::with_capacity(2 * text.capacity());
        while grown.len() < text.len() {
            let end = text.floor_char_boundary(grown.len() + PIECE_SIZE);
            grown.push_str(&text[grown.len()..end]);
            runtime::yield_after_slice().await;
        }
        *text = grown;
    }

    fn line(&mut self, suffix: &str, labels: &[&str], end: Option<&str>, value: impl Display) {
        assert_eq!(labels.len(), self.family.labels.len());
        if self.omitted.contains(&suffix) {
            return;
        }
        if self.page.text.len() >= self.size_max {
            self.page.dropped += 1;
            return;
        }
        let names = self.family.labels.iter().copied();
        let labels = names.zip(labels.iter().copied());
        let labels = labels.chain(end.map(|end| ("le", end)));
        self.page.sample(self.family.name, suffix, labels, value);
    }
}

impl Exposition {
    /// Starts a page that has no comments, and only the samples with these names.
    pub(crate) fn of(names: Vec<String>) -> Self {
        Self {
            selected: Some(names),
            ..Self::default()
        }
    }

    /// Limits the size of the page. Only samples that no client can multiply are added beyond it.
    pub(crate) fn within(mut self, size_max: ByteCount) -> Self {
        self.size_max = Some(size_max);
        self
    }

    /// Returns the number of samples that did not fit.
    pub(crate) fn dropped(&self) -> usize {
        self.dropped
    }

    /// Returns whether a name with this prefix was selected. That is false for a whole page.
    pub(crate) fn selects(&self, prefix: &str) -> bool {
        self.selected
            .iter()
            .flatten()
            .any(|it| it.starts_with(prefix))
    }

    /// Writes a family's header, and returns a writer for its samples.
    pub(crate) fn family<'a>(&'a mut self, family: &'a Family) -> Samples<'a> {
        let Family { name, help, .. } = family;
        let mut omitted = Vec::new();
        if let Some(selected) = &self.selected {
            omitted.extend(["", "_bucket", "_sum", "_count"]);
            for suffix in selected.iter().filter_map(|it| it.strip_prefix(name)) {
                omitted.retain(|&it| it != suffix);
            }
        } else {
            self.line(format_args!("# HELP {name} {help}"));
            self.line(format_args!("# TYPE {name} {}", family.kind));
        }
        let is_limited = family.labels.iter().any(|it| CLIENT_LABELS.contains(it));
        let size_max = self.size_max.filter(|_| is_limited);
        Samples {
            size_max: size_max.map_or(usize::MAX, ByteCount::as_usize),
            page: self,
            family,
            omitted,
        }
    }

    /// Returns the text of the page.
    pub(crate) fn finish(self) -> String {
        self.text
    }

    fn bounds_us(&self, latencies: &Latencies) -> Vec<u64> {
        let mut bounds = Vec::new();
        if self.selects(FINE_BUCKETS) {
            bounds.extend(latencies.buckets().flat_map(|(it, _)| [it.start, it.end]));
            bounds.dedup();
        } else {
            for bound in Latencies::coarse_bounds_us() {
                bounds.push(bound);
                bounds.extend(HALVED_US.contains(&bound).then_some(bound + bound / 2));
            }
        }
        bounds
    }

    fn sample<'a>(
        &mut self,
        name: &str,
        suffix: &str,
        labels: impl Iterator<Item = (&'a str, &'a str)>,
        value: impl Display,
    ) {
        self.text.push_str(name);
        self.text.push_str(suffix);
        let mut before = '{';
        for (label, value) in labels {
            self.text.push(before);
            self.text.push_str(label);
            self.text.push_str("=\"");
            if value.len() > LABEL_SIZE_MAX && CLIENT_LABELS.contains(&label) {
                self.escaped(&shortened(value));
            } else {
                self.escaped(value);
            }
            self.text.push('"');
            before = ',';
        }
        if before == ',' {
            self.text.push('}');
        }
        self.line(format_args!(" {value}"));
    }

    fn escaped(&mut self, value: &str) {
        if !value.bytes().any(|it| matches!(it, b'\\' | b'"' | b'\n')) {
            return self.text.push_str(value);
        }
        for character in value.chars() {
            match character {
                '\\' => self.text.push_str("\\\\"),
                '"' => self.text.push_str("\\\""),
                '\n' => self.text.push_str("\\n"),
                other => self.text.push(other),
            }
        }
    }

    fn line(&mut self, line: fmt::Arguments<'_>) {
        self.text
            .write_fmt(line)
            .expect("writing to a String cannot fail");
        self.text.push('\n');
    }
}

/// Returns the start of a long label and a hash of all of it, so that two labels stay distinct.
fn shortened(value: &str) -> String {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(value);
    let end = format!("~{hash:016x}");
    value[..value.floor_char_boundary(LABEL_SIZE_MAX - end.len())].to_owned() + &end
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAMILY: Family = Family {
        name: "x",
        kind: Kind::Gauge,
        labels: &["a", "b"],
        help: "Xs.",
        alert: "",
    };

    #[test]
    fn clients_choose_neither_the_length_of_a_label_nor_that_of_the_page() {
        let mut page = Exposition::of(vec!["x".to_owned()]).within(ByteCount(500));
        let (labels, long) = (&["group"], "g".repeat(30_000));
        for name in ["a", "b", "c", "d"] {
            let family = Family { labels, ..FAMILY };
            page.family(&family).add(&[&(long.clone() + name)], 1);
        }
        page.family(&FAMILY).add(&["1", "2"], 3);
        assert_eq!(page.dropped(), 2);
        let text = page.finish();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0].len(), "x{group=\"\"} 1".len() + LABEL_SIZE_MAX);
        assert_ne!(lines[0], lines[1]);
        assert_eq!(lines[2..], ["x{a=\"1\",b=\"2\"} 3"]);
    }

    #[test]
    fn samples_have_escaped_labels() {
        let mut page = Exposition::default();
        page.family(&FAMILY).add(&["q\"\\\n", "2"], 3);
        let labels = &[];
        page.family(&Family { labels, ..FAMILY }).add(&[], 1.5);
        let want = "# HELP x Xs.\n# TYPE x gauge\nx{a=\"q\\\"\\\\\\n\",b=\"2\"} 3\n\
                    # HELP x Xs.\n# TYPE x gauge\nx 1.5\n";
        assert_eq!(page.finish(), want);
    }

    #[test]
    fn a_large_page_grows_only_in_pauses() {
        let (mut page, mut plain) = (Exposition::default(), Exposition::default());
        runtime::sim::Simulation::new(1).block_on(async {
            let (mut samples, mut plain) = (page.family(&FAMILY), plain.family(&FAMILY));
            let label = "€".repeat(300);
            for row in 0..2_000 {
                samples.pause().await;
                let (size, capacity) = (samples.page.text.len(), samples.page.text.capacity());
                samples.add(&[&label, ""], row);
                plain.add(&[&label, ""], row);
                assert!(size < PIECE_SIZE || samples.page.text.capacity() == capacity);
            }
        });
        assert!(page.finish() == plain.finish());
    }

    #[test]
    fn a_histogram_has_cumulative_buckets_a_sum_and_a_count() {
        let mut latencies = Latencies::default();
        for millis in [1, 1, 20_000] {
            latencies.record(Duration::from_millis(millis));
        }
        let mut page = Exposition::default();
        let family = Family {
            kind: Kind::Histogram,
            labels: &["a"],
            ..FAMILY
        };
        page.family(&family).add_histogram(&["1"], &latencies);
        let text = page.finish();
        for line in [
            "x_bucket{a=\"1\",le=\"0.000512\"} 0",
            "x_bucket{a=\"1\",le=\"0.001024\"} 2",
            "x_bucket{a=\"1\",le=\"16.777216\"} 2",
            "x_bucket{a=\"1\",le=\"+Inf\"} 3",
            "x_sum{a=\"1\"} 20.002",
            "x_count{a=\"1\"} 3",
        ] {
            assert!(text.lines().any(|it| it == line), "{line} in {text}");
        }
    }
}
