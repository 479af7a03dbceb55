//! Translates Java's regular expressions where the `regex` crate reads the same text differently.

/// Java's named classes that cover only ASCII, or that the crate lacks.
const NAMED_CLASSES: &[(&str, &str)] = &[
    ("Alnum", "[:alnum:]"),
    ("Alpha", "[:alpha:]"),
    ("ASCII", "[:ascii:]"),
    ("Blank", "[:blank:]"),
    ("Cntrl", "[:cntrl:]"),
    ("Digit", "[:digit:]"),
    ("Graph", "[:graph:]"),
    ("Lower", "[:lower:]"),
    ("Print", "[:print:]"),
    ("Punct", "[:punct:]"),
    ("Space", "[:space:]"),
    ("Upper", "[:upper:]"),
    ("XDigit", "[:xdigit:]"),
    ("javaDigit", r"\p{Nd}"),
    ("javaLetter", r"\p{L}"),
    ("javaLetterOrDigit", r"\p{L}\p{Nd}"),
    ("javaLowerCase", r"\p{Lowercase}"),
    ("javaUpperCase", r"\p{Uppercase}"),
    ("javaWhitespace", r"\p{White_Space}"),
];

/// The state within square brackets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Previous {
    /// The opening bracket, after which `]` is a literal.
    Start,
    /// A single character, which can begin a range.
    Character,
    /// The dash of a range.
    Dash,
    /// A class or a complete range, after which a dash is a literal.
    Set,
}

/// Returns the pattern in the syntax of the `regex` crate. What has no translation, such as
/// look-around, is copied and fails to compile.
pub(crate) fn translate(pattern: &str) -> String {
    let (mut translated, mut rest) = (String::new(), pattern);
    let (mut depth, mut previous) = (0_usize, Previous::Set);
    while let Some(first) = take(&mut rest) {
        let single = match previous {
            Previous::Dash => Previous::Set,
            _ => Previous::Character,
        };
        let (text, next) = match first {
            '\\' => match escape(&mut rest) {
                (text, true) => (text, Previous::Set),
                (text, false) => (text, single),
            },
            '[' => {
                depth += 1;
                let is_negated = rest.strip_prefix('^').map(|after| rest = after).is_some();
                (
                    if is_negated { "[^" } else { "[" }.to_owned(),
                    Previous::Start,
                )
            }
            _ if depth == 0 => (first.to_string(), Previous::Set),
            ']' if previous != Previous::Start => {
                depth -= 1;
                ("]".to_owned(), Previous::Set)
            }
            '-' if previous == Previous::Character && !rest.starts_with([']', '[']) => {
                ("-".to_owned(), Previous::Dash)
            }
            '&' if rest.starts_with('&') => {
                take(&mut rest);
                ("&&".to_owned(), Previous::Set)
            }
            // The crate has operators and POSIX classes that are plain characters in Java.
            '-' | '~' | ':' | ']' | '&' => (format!("\\{first}"), single),
            _ => (first.to_string(), single),
        };
        translated.push_str(&text);
        previous = next;
    }
    translated
}

fn take(rest: &mut &str) -> Option<char> {
    let first = rest.chars().next()?;
    *rest = &rest[first.len_utf8()..];
    Some(first)
}

/// Translates what follows a backslash. Also returns whether it stands for a class.
fn escape(rest: &mut &str) -> (String, bool) {
    let Some(letter) = take(rest) else {
        return ("\\".to_owned(), false);
    };
    let class = |items: &str| {
        let negation = if letter.is_ascii_uppercase() { "^" } else { "" };
        (format!("[{negation}{items}]"), true)
    };
    let text = match letter {
        'd' | 'D' => return class("[:digit:]"),
        'w' | 'W' => return class("[:word:]"),
        's' | 'S' => return class("[:space:]"),
        'h' | 'H' => return class(r"\t\p{Zs}"),
        'p' | 'P' => {
            let braced = rest.strip_prefix('{').and_then(|it| it.split_once('}'));
            let name = match braced {
                Some((name, after)) => {
                    *rest = after;
                    name.to_owned()
                }
                None => take(rest).into_iter().collect(),
            };
            return match NAMED_CLASSES.iter().find(|it| it.0 == name) {
                Some((_, items)) => class(items),
                None => class(&format!(r"\p{{{name}}}")),
            };
        }
        'Q' => {
            let (quoted, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
            *rest = after;
            regex::escape(quoted)
        }
        'e' => r"\x1b".to_owned(),
        'Z' => r"\z".to_owned(),
        '<' | '>' => letter.to_string(),
        _ if letter.is_ascii() => format!("\\{letter}"),
        _ => letter.to_string(),
    };
    (text, false)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use regex::Regex;

    use super::*;

    fn matches(pattern: &str, text: &str) -> bool {
        Regex::new(&format!("^(?:{})$", translate(pattern)))
            .unwrap()
            .is_match(text)
    }

    #[test]
    fn patterns_match_what_they_match_in_java() {
        for (pattern, matching, other) in [
            (r"[\w-.]+", "a-b.c_1", "a/b"),
            (r"\w+\d", "ab1", "äb1"),
            (r"[\p{Alnum}.-]+", "a.1-", "ä"),
            (r"\P{Lower}\pL\p{IsAlphabetic}", "äää", "aää"),
            (r"\QOU=A.(b\E.", "OU=A.(bc", "OU=Ax(bc"),
            (r"[a-c-e]+", "b-e", "d"),
            (r"[+--]", ",", "."),
            (r"[a~~b]", "~", "c"),
            (r"[]a][^]a]", "]b", "]]"),
            (r"[a-z&&[^b]]", "a", "b"),
            (r"[[:alpha:]]", ":", "b"),
            (r"[^\s,]\<\=", "a<=", " <="),
        ] {
            assert!(matches(pattern, matching), "{pattern} on {matching}");
            assert!(!matches(pattern, other), "{pattern} on {other}");
        }
    }

    proptest! {
        #[test]
        fn quoted_text_matches_itself(text in "[\\\\\\[\\]^&~p{}Qä.*-]{0,12}") {
            translate(&text);
            let pattern = format!(r"\Q{text}\E");
            prop_assert!(matches(&pattern, &text));
        }
    }
}
