//! A page with charts that needs nothing but itself.

use serde_json::Value;

use crate::error::Error;

const PAGE: &str = include_str!("page.html");

/// The marker in the page that is replaced by the results.
const PLACE: &str = "__DATA__";

/// Renders results as a self-contained HTML page with charts.
pub(crate) fn page(results: &[Value]) -> Result<String, Error> {
    // Escape `<`, so that a name or label cannot close the script element that holds the data.
    let data = serde_json::to_string(results)?.replace('<', "\\u003c");
    Ok(PAGE.replacen(PLACE, &data, 1))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn labels_stay_text_and_the_data_can_be_read_back() {
        let results = [json!({"label": "</script><script>alert(1)</script>__DATA__"})];
        let page = page(&results).unwrap();
        let (_, rest) = page.split_once("id=\"data\">").unwrap();
        let (data, _) = rest.split_once("</script>").unwrap();
        assert_eq!(serde_json::from_str::<Vec<Value>>(data).unwrap(), results);
    }

    #[test]
    fn the_page_asks_for_nothing_from_elsewhere() {
        let names = PAGE.replace("http://www.w3.org/2000/svg", "");
        for word in ["http:", "https:", "@import", "url(", "src=", "innerHTML"] {
            assert!(!names.contains(word), "{word}");
        }
    }
}
