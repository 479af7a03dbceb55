//! Text tables with aligned columns, separated by two spaces.

use std::borrow::Cow;
use std::fmt::{self, Write as _};

/// The alignment of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Align {
    /// For text.
    Left,
    /// For numbers.
    Right,
}

/// A table of `N` columns, each as wide as its widest cell.
#[derive(Debug)]
pub(crate) struct Table<const N: usize> {
    alignments: [Align; N],
    rows: Vec<[String; N]>,
}

impl<const N: usize> Table<N> {
    /// Creates a table that has only its header row.
    pub(crate) fn new(columns: [(&str, Align); N]) -> Self {
        Self {
            alignments: columns.map(|(_, align)| align),
            rows: vec![columns.map(|(head, _)| head.to_owned())],
        }
    }

    /// Adds a row, escaping its cells with [`escape_control`].
    pub(crate) fn row(&mut self, cells: [String; N]) {
        self.rows
            .push(cells.map(|cell| match escape_control(&cell) {
                Cow::Borrowed(_) => cell,
                Cow::Owned(escaped) => escaped,
            }));
    }
}

impl<const N: usize> Table<N> {
    /// Formats the table, dropping the columns in `optional` in that order until it fits `width`.
    pub(crate) fn fitted(&self, width: usize, optional: &[usize]) -> String {
        let mut text = String::new();
        for count in 0..=optional.len() {
            text.clear();
            let written = self.write(&mut text, &optional[..count]);
            if written.is_ok() && text.lines().all(|line| columns(line) <= width) {
                break;
            }
        }
        text
    }

    /// Formats the table without the columns in `optional` that have only zeros and dashes.
    pub(crate) fn without_empty(&self, optional: &[usize]) -> String {
        let is_empty = |&column: &usize| {
            let mut rows = self.rows.iter().skip(1);
            rows.all(|row| matches!(row[column].as_str(), "0" | "-"))
        };
        let hidden: Vec<usize> = optional.iter().copied().filter(is_empty).collect();
        let mut text = String::new();
        let _infallible = self.write(&mut text, &hidden);
        text
    }

    fn write(&self, f: &mut impl fmt::Write, hidden: &[usize]) -> fmt::Result {
        let mut widths = [0; N];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = columns(cell).max(*width);
            }
        }
        for row in &self.rows {
            let mut line = String::new();
            let cells = row.iter().zip(widths).zip(self.alignments).enumerate();
            for (_, ((cell, width), align)) in cells.filter(|(index, _)| !hidden.contains(index)) {
                let padding = " ".repeat(width.saturating_sub(columns(cell)));
                let (before, after) = match align {
                    Align::Left => ("", padding.as_str()),
                    Align::Right => (padding.as_str(), ""),
                };
                write!(line, "{before}{cell}{after}  ")?;
            }
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

impl<const N: usize> fmt::Display for Table<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, &[])
    }
}

/// Shortens text to `width` columns, ending it with an ellipsis if anything was removed.
pub(crate) fn truncated(text: &str, width: usize) -> Cow<'_, str> {
    if columns(text) <= width {
        return Cow::Borrowed(text);
    }
    let mut used = 1;
    let kept = text.chars().take_while(|it| {
        used += columns(it.encode_utf8(&mut [0; 4]));
        used <= width
    });
    Cow::Owned(kept.chain(['…']).collect())
}

/// Escapes control characters and bidirectional overrides in Rust syntax, so that untrusted text
/// cannot control the terminal.
pub(crate) fn escape_control(text: &str) -> Cow<'_, str> {
    if !text.contains(controls_terminal) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for it in text.chars() {
        if controls_terminal(it) {
            escaped.extend(it.escape_debug());
        } else {
            escaped.push(it);
        }
    }
    Cow::Owned(escaped)
}

/// Returns whether a character is a command to a terminal, ends a line or reorders the text.
pub(crate) fn controls_terminal(it: char) -> bool {
    it.is_control()
        || matches!(it, '\u{61c}' | '\u{200e}' | '\u{200f}')
        || matches!(it, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Estimates the display width of text. Combining marks take no columns, and East Asian characters
/// and emoji take two. This approximates UAX #11 by Unicode block.
fn columns(text: &str) -> usize {
    let of = |it: char| match u32::from(it) {
        0x0300..=0x036f | 0x200b..=0x200f | 0x20d0..=0x20ff | 0xfe00..=0xfe0f => 0,
        0x1100..=0x115f
        | 0x2e80..=0xa4cf
        | 0xac00..=0xd7a3
        | 0xf900..=0xfaff
        | 0xfe30..=0xfe6f
        | 0xff00..=0xff60
        | 0xffe0..=0xffe6
        | 0x1f300..=0x1f64f
        | 0x1f680..=0x1f6ff
        | 0x1f900..=0x1faff
        | 0x20000..=0x3fffd => 2,
        _ => 1,
    };
    text.chars().map(of).sum()
}

/// Formats a value, or a dash for `None`.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let mut table = Table::new([("group", Align::Left), ("state", Align::Left)]);
        table.row(["a\u{1b}[2J\nb\u{9b}".to_owned(), "Empty".to_owned()]);
        table.row(["\"größer\"".to_owned(), "\u{202e}Empty".to_owned()]);
        let want = "group                state\n\
                    a\\u{1b}[2J\\nb\\u{9b}  Empty\n\
                    \"größer\"             \\u{202e}Empty\n";
        assert_eq!(table.to_string(), want);
    }

    #[test]
    fn wide_and_combining_characters_are_aligned() {
        let mut table = Table::new([("group", Align::Left), ("lag", Align::Right)]);
        table.row(["読者".to_owned(), "1".to_owned()]);
        table.row(["e\u{301}te\u{301}s".to_owned(), "2".to_owned()]);
        let want = "group  lag\n\
                    読者     1\n\
                    e\u{301}te\u{301}s     2\n";
        assert_eq!(table.to_string(), want);
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new([("topic", Align::Left), ("lag", Align::Right)]);
        table.row(["t".to_owned(), "12345".to_owned()]);
        table.row(["größer".to_owned(), or_dash(None::<i64>)]);
        let want = "topic     lag\n\
                    t       12345\n\
                    größer      -\n";
        assert_eq!(table.to_string(), want);
    }
}
