//! Renders the history as a self-contained HTML page without scripts or external resources.

use perf::statistics::real;

use super::series::{Change, History, Origin, Point, Series};
use crate::figures::is_rate;
use crate::report::{amount, percent, title};

/// The size of a chart in SVG units. The chart is stretched to the width of the page.
const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 200.0;
/// The padding above and below the points.
const MARGIN: f64 = 15.0;

const STYLE: &str = "\
:root { color-scheme: light dark; --line: light-dark(#1f6feb, #79b8ff); --mark: light-dark(#b42318, #ff9b8e);
  --faint: light-dark(#d0d7de, #444c56); }
body { font: 1rem/1.5 system-ui, sans-serif; max-width: 60rem; margin: 0 auto; padding: 1rem; }
h1 { font-size: 1.5rem; } h2 { font-size: 1.15rem; margin: 2.5rem 0 0; overflow-wrap: anywhere; }
p { margin: .25rem 0; }
.chart { width: calc(100% - 8rem); height: 12rem; display: block; margin: .5rem 0 2rem 8rem; overflow: visible; }
.chart text { fill: currentColor; font-size: .8rem; }
.grid { stroke: var(--faint); }
svg * { vector-effect: non-scaling-stroke; fill: none; stroke-linecap: round; }
.cost { stroke: var(--line); stroke-width: 1.5; }
.point { stroke: var(--line); stroke-width: 7; }
.change { stroke: var(--mark); stroke-width: 1.5; stroke-dasharray: 4 4; }
ul { padding-left: 1.2rem; } li { overflow-wrap: anywhere; }
.worse { color: var(--mark); } .better { color: light-dark(#1a7f37, #7ee787); }
code { font-size: .9em; }
";

pub(crate) fn page(history: &History) -> String {
    let violation = |it: &String| format!("<p class=\"worse\"><b>{}</b></p>\n", escaped(it));
    let violations: String = history.violations.iter().map(violation).collect();
    let sections: String = history.series.iter().map(section).collect();
    let sections = if sections.is_empty() {
        "<p>There are no results.</p>\n".to_owned()
    } else {
        sections
    };
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width\">\n<title>Performance</title>\n\
         <style>\n{STYLE}</style>\n<h1>Performance</h1>\n{violations}\
         <p>Lower is better, except for rates. A dashed line marks a lasting change. Hover over a point to see its revision.</p>\n\
         {sections}</html>\n"
    )
}

fn section(series: &Series) -> String {
    let costs = || series.points.iter().map(|point| point.cost);
    let (min, max) = (
        costs().fold(f64::INFINITY, f64::min),
        costs().fold(0.0, f64::max),
    );
    let changes: String = series
        .changes
        .iter()
        .map(|change| list_item(series, change))
        .collect();
    let changes = if changes.is_empty() {
        "<p>No lasting changes.</p>\n".to_owned()
    } else {
        format!("<ul>\n{changes}</ul>\n")
    };
    let latest = series.points.last().map_or(0.0, |point| point.cost);
    format!(
        "<h2>{}</h2>\n<p>{}: latest {}, range {} to {}; {}</p>\n{}{changes}",
        escaped(&series.name()),
        escaped(title(&series.figure)),
        amount(&series.figure, latest),
        amount(&series.figure, min),
        amount(&series.figure, max),
        escaped(&series.processor),
        chart(series, min, max),
    )
}

fn list_item(series: &Series, change: &Change) -> String {
    let point = &series.points[change.at];
    let class = if (change.ratio < 1.0) == is_rate(&series.figure) {
        "worse"
    } else {
        "better"
    };
    let code = |revision: &str| format!("<code>{}</code>", escaped(revision));
    let place = match &change.origin {
        Origin::Commit => format!("with {} {}", code(&point.revision), escaped(&point.subject)),
        Origin::Between(first, last) => format!("between {} and {}", code(first), code(last)),
    };
    let size = percent(change.ratio);
    format!("<li><b class=\"{class}\">{size}</b> {place}</li>\n")
}

fn chart(series: &Series, min: f64, max: f64) -> String {
    let count = real(series.points.len());
    // Span at least 2 %, so that a flat series also looks flat.
    let span = (max - min).max(min * 0.02);
    let x = |index: usize| (real(index) + 0.5) * WIDTH / count;
    let y = |cost: f64| {
        let share = (cost - f64::midpoint(min, max)) / span + 0.5;
        HEIGHT - MARGIN - share * (HEIGHT - 2.0 * MARGIN)
    };
    let points = || series.points.iter().enumerate();
    let line: Vec<String> = points()
        .map(|(index, point)| format!("{:.1},{:.1}", x(index), y(point.cost)))
        .collect();
    let changes = series.changes.iter().map(|change| {
        let x = x(change.at) - WIDTH / count / 2.0;
        format!("<path class=\"change\" d=\"M{x:.1} 0V{HEIGHT}\"/>\n")
    });
    let marks = points().map(|(index, point)| {
        format!(
            "<path class=\"point\" d=\"M{:.1} {:.1}h0\"><title>{} {} {} {}</title></path>\n",
            x(index),
            y(point.cost),
            amount(&series.figure, point.cost),
            point.time.date(),
            escaped(&point.revision),
            escaped(&point.subject)
        )
    });
    let values = [-0.5, 0.0, 0.5].map(|share| {
        let value = f64::midpoint(min, max) + share * span;
        let (y, label) = (y(value) / HEIGHT * 100.0, amount(&series.figure, value));
        format!(
            "<line class=\"grid\" x2=\"100%\" y1=\"{y:.1}%\" y2=\"{y:.1}%\"/>\
             <text x=\"-8\" y=\"{y:.1}%\" dy=\".35em\" text-anchor=\"end\">{label}</text>\n"
        )
    });
    // The labels are outside the inner element, which would stretch them.
    format!(
        "<svg class=\"chart\" role=\"img\" aria-label=\"{}\">\n{}{}\
         <svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" preserveAspectRatio=\"none\">\n\
         {}<polyline class=\"cost\" points=\"{}\"/>\n{}</svg></svg>\n",
        escaped(&format!("{} over time", series.name())),
        values.concat(),
        dates(&series.points),
        changes.collect::<String>(),
        line.join(" "),
        marks.collect::<String>()
    )
}

/// Labels the horizontal axis with the dates of the first and the last point.
fn dates(points: &[Point]) -> String {
    let label = |(point, x, anchor): (Option<&Point>, u8, &str)| {
        let date = point?.time.date();
        Some(format!(
            "<text x=\"{x}%\" y=\"100%\" dy=\"1em\" text-anchor=\"{anchor}\">{date}</text>\n"
        ))
    };
    let ends = [(points.first(), 0, "start"), (points.last(), 100, "end")];
    ends.into_iter().filter_map(label).collect()
}

/// Escapes text for HTML content and attribute values.
fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        match c {
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '&' => escaped.push_str("&amp;"),
            '"' => escaped.push_str("&quot;"),
            c => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_escaped_for_html() {
        let series = Series {
            scenario: "a\"b".to_owned(),
            figure: "instructions".to_owned(),
            is_cost: true,
            processor: "x".to_owned(),
            points: Vec::new(),
            changes: Vec::new(),
        };
        assert!(section(&series).contains("aria-label=\"a&quot;b over time\""));
        assert_eq!(escaped("<script>&"), "&lt;script&gt;&amp;");
    }
}
