//! Results as a self-contained HTML page with charts.

use serde_json::{Value, json};

use super::figures::{self, FIGURES};
use super::sentences::Verdict;
use super::verdict::verdicts;
use crate::findings::Findings;
use crate::measured::{Measured, recorded_failures};

const PAGE: &str = include_str!("page.html");

/// The markers in the page that are replaced by the results, and by the words that describe them.
const DATA_MARKER: &str = "__DATA__";
const WORDS_MARKER: &str = "__WORDS__";

/// The charts need the whole `json` of the results.
pub(crate) fn page(results: &[Measured], json: &[Value]) -> String {
    let of_runs = |it| {
        figures::runs(it)
            .into_iter()
            .map(Findings::of)
            .collect::<Vec<_>>()
    };
    let words = json!({
        "findings": results.iter().map(of_runs).collect::<Vec<_>>(),
        "verdicts": verdicts(results).iter().map(Verdict::whole).collect::<Vec<_>>(),
        "figures": FIGURES.map(|it| [it.key, it.label]),
    });
    // Escape `<`, so that a name or label cannot close the script element that holds the data.
    let [data, words] = [json!(json), words].map(|it| it.to_string().replace('<', "\\u003c"));
    // The later marker goes first, because a label may look like a marker.
    let page = PAGE
        .replacen(WORDS_MARKER, &words, 1)
        .replacen(DATA_MARKER, &data, 1);
    match recorded_failures(results) {
        Some(failure) => format!("<!-- {} -->\n{page}", failure.replace(['<', '>'], " ")),
        None => page,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped_and_the_data_round_trips() {
        let results = [json!({"label": "</script><script>alert(1)</script>__DATA____WORDS__"})];
        let page = page(&Measured::all(&results), &results);
        let (_, rest) = page.split_once("id=\"data\">").unwrap();
        let (data, _) = rest.split_once("</script>").unwrap();
        assert_eq!(serde_json::from_str::<Vec<Value>>(data).unwrap(), results);
    }

    #[test]
    fn the_page_loads_no_external_resources() {
        let names = PAGE.replace("http://www.w3.org/2000/svg", "");
        for word in ["http:", "https:", "@import", "url(", "src=", "innerHTML"] {
            assert!(!names.contains(word), "{word}");
        }
    }
}
