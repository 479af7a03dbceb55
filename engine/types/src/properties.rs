//! Parses Java properties files, following `java.util.Properties.load`. Brokers and clients keep
//! their settings and credentials in them.

use std::iter::Peekable;
use std::str::Chars;

/// A name and value from one logical line, which may span several physical lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    /// The number of the first line, counted from 1.
    pub line: usize,
    pub name: String,
    /// The value without trailing white space, which Java keeps but is never intended.
    pub value: String,
}

/// Parses a file. Any text is a valid properties file.
pub fn parse(text: &str) -> Vec<Property> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    // A lone carriage return also ends a line.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = text.split('\n').zip(1..);
    let mut properties = Vec::new();
    while let Some((first, line)) = lines.next() {
        let mut logical = first.trim_start_matches(is_blank).to_owned();
        if logical.is_empty() || logical.starts_with(['#', '!']) {
            continue;
        }
        while is_continued(&logical) {
            logical.pop();
            let Some((next, _)) = lines.next() else {
                break;
            };
            logical += next.trim_start_matches(is_blank);
        }
        properties.push(property(line, &logical));
    }
    properties
}

/// Returns the trimmed items of a comma-separated value, without the empty ones.
pub fn split_list(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty())
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\u{c}')
}

/// Returns whether a line ends in an unescaped backslash.
fn is_continued(line: &str) -> bool {
    let backslashes = line.len() - line.trim_end_matches('\\').len();
    backslashes % 2 == 1
}

/// Splits a line at its first `=`, `:` or white space.
fn property(line: usize, text: &str) -> Property {
    let mut chars = text.chars().peekable();
    let name = unescaped(&mut chars, |it| is_blank(it) || matches!(it, '=' | ':'));
    skip_blanks(&mut chars);
    if chars.next_if(|it| matches!(it, '=' | ':')).is_some() {
        skip_blanks(&mut chars);
    }
    let value = unescaped(&mut chars, |_| false).trim_end().to_owned();
    Property { line, name, value }
}

fn skip_blanks(chars: &mut Peekable<Chars<'_>>) {
    while chars.next_if(|&it| is_blank(it)).is_some() {}
}

/// Reads and unescapes text up to the first unescaped character for which `ends` is true.
fn unescaped(chars: &mut Peekable<Chars<'_>>, ends: fn(char) -> bool) -> String {
    let mut text = String::new();
    while let Some(character) = chars.next_if(|&it| !ends(it)) {
        let escaped = match character {
            '\\' => chars.next(),
            character => {
                text.push(character);
                continue;
            }
        };
        text.extend(escaped.map(|escaped| match escaped {
            't' => '\t',
            'n' => '\n',
            'r' => '\r',
            'f' => '\u{c}',
            'u' => code_point(chars),
            other => other,
        }));
    }
    text
}

/// Reads up to four hexadecimal digits. A surrogate becomes the replacement character.
fn code_point(chars: &mut Peekable<Chars<'_>>) -> char {
    let mut code = 0;
    for _ in 0..4 {
        let Some(digit) = chars.peek().and_then(|it| it.to_digit(16)) else {
            break;
        };
        code = code * 16 + digit;
        chars.next();
    }
    char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lines_are_read_as_java_reads_them() {
        for (text, want) in [
            ("a=b", &[("a", "b")][..]),
            ("\u{feff}a\t=\tb\t", &[("a", "b")]),
            ("  a : b  \r\n\r\nc d e", &[("a", "b"), ("c", "d e")]),
            ("# a=b\n ! c=d\n", &[]),
            ("a=b # c", &[("a", "b # c")]),
            (
                "a = b,\\\n    c,\\\r\n\td\ne=f",
                &[("a", "b,c,d"), ("e", "f")],
            ),
            ("a=b\\\\\nc", &[("a", "b\\"), ("c", "")]),
            ("a\\ b\\==c=d", &[("a b=", "c=d")]),
            ("a=\\u00e4\\t.\\q", &[("a", "ä\t.q")]),
            ("a==b", &[("a", "=b")]),
            ("=b", &[("", "b")]),
            ("a=b\\", &[("a", "b")]),
        ] {
            let read = parse(text);
            let read: Vec<_> = read
                .iter()
                .map(|it| (it.name.as_str(), it.value.as_str()))
                .collect();
            assert_eq!(read, want, "{text:?}");
        }
        let lines: Vec<_> = parse("\n#\na=1\\\n2\nb=3")
            .iter()
            .map(|it| it.line)
            .collect();
        assert_eq!(lines, [3, 5]);
    }

    proptest! {
        /// Properties escaped as by `Properties.store` are read back unchanged.
        #[test]
        fn escaped_properties_round_trip(pairs in proptest::collection::vec(("\\PC{1,9}", "\\PC{0,9}"), 0..5)) {
            let escaped = |text: &str| -> String {
                text.chars().flat_map(|it| match it {
                    '\\' | ' ' | '=' | ':' | '#' | '!' => vec!['\\', it],
                    it => vec![it],
                }).collect()
            };
            let pairs: Vec<_> = pairs.into_iter().map(|(name, value)| (name, value.trim_end().to_owned())).collect();
            let lines = pairs.iter().map(|(name, value)| [&*escaped(name), "=", &*escaped(value), "\n"].concat());
            let text = lines.collect::<String>();
            let read: Vec<_> = parse(&text).into_iter().map(|it| (it.name, it.value)).collect();
            prop_assert_eq!(read, pairs);
        }

        #[test]
        fn any_text_is_read(text in "[a-c \\\\=:#!u\\n\\r\\t]{0,60}") {
            prop_assert!(parse(&text).len() <= text.len());
        }
    }
}
