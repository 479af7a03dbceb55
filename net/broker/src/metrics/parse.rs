//! Parses a metrics page, for the command line.

use std::str::Chars;

/// One sample from a metrics page.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample<'a> {
    pub name: &'a str,
    labels: Vec<(String, String)>,
    pub value: f64,
}

impl Sample<'_> {
    pub fn label(&self, name: &str) -> Option<&str> {
        let found = self.labels.iter().find(|(label, _)| label == name);
        found.map(|(_, value)| value.as_str())
    }
}

/// Returns the samples on a page, skipping comments and malformed lines.
pub fn samples(page: &str) -> impl Iterator<Item = Sample<'_>> {
    page.lines().filter_map(sample)
}

fn sample(line: &str) -> Option<Sample<'_>> {
    let end = line.find(['{', ' '])?;
    let (name, rest) = line.split_at(end);
    if name.is_empty() || name.starts_with('#') {
        return None;
    }
    let mut rest = rest.chars();
    let labels = if rest.as_str().starts_with('{') {
        rest.next();
        labels(&mut rest)?
    } else {
        Vec::new()
    };
    // The value may be followed by a timestamp.
    let value = rest.as_str().split_whitespace().next()?.parse().ok()?;
    Some(Sample {
        name,
        labels,
        value,
    })
}

/// Parses labels up to the closing brace.
fn labels(rest: &mut Chars<'_>) -> Option<Vec<(String, String)>> {
    let mut labels = Vec::new();
    loop {
        let text = rest.as_str().trim_start_matches([',', ' ']);
        if let Some(after) = text.strip_prefix('}') {
            *rest = after.chars();
            return Some(labels);
        }
        let (name, after) = text.split_once("=\"")?;
        *rest = after.chars();
        labels.push((name.to_owned(), quoted(rest)?));
    }
}

/// Reads and unescapes a label value, up to its closing quote.
fn quoted(rest: &mut Chars<'_>) -> Option<String> {
    let mut text = String::new();
    loop {
        match rest.next()? {
            '"' => return Some(text),
            '\\' => text.push(match rest.next()? {
                'n' => '\n',
                other => other,
            }),
            other => text.push(other),
        }
    }
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;
    use crate::metrics::exposition::{Exposition, Family, Kind};

    const FAMILY: Family = Family {
        name: "x",
        kind: Kind::Gauge,
        labels: &["a", "le"],
        help: "Xs.",
        alert: "",
    };

    proptest! {
        #[test]
        fn samples_round_trip(one in "\\PC{0,12}|[\\\\\"\n,}= ]{0,9}", other in "\\PC{0,9}", value in -1e9..1e12_f64) {
            let mut page = Exposition::default();
            page.family(&FAMILY).add(&[&one, &other], value);
            let page = page.finish();
            let read: Vec<_> = samples(&page).collect();
            prop_assert_eq!(read.len(), 1, "{}", page);
            prop_assert_eq!(read[0].name, "x");
            prop_assert_eq!(read[0].label("a"), Some(&*one));
            prop_assert_eq!(read[0].label("le"), Some(&*other));
            prop_assert_eq!(read[0].value.to_bits(), value.to_bits());
        }

        #[test]
        fn any_text_is_read(page in "[a-z{}=\", \\\\\n0-9#.]{0,80}") {
            prop_assert!(samples(&page).count() <= page.lines().count());
        }
    }

    #[test]
    fn lines_without_a_sample_are_left_out() {
        let page = "# HELP x Xs.\n\nx 1\nx{a=\"b\"} +Inf 1700000000\nx{a=\"b\nx\n";
        let values: Vec<_> = samples(page).map(|it| it.value).collect();
        assert_eq!(values, [1.0, f64::INFINITY]);
    }
}
