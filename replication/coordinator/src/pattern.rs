//! Regular expressions from clients, in RE2 syntax. A pattern must match a whole name.

use regex::{Regex, RegexBuilder};

use crate::text::TEXT_SIZE_MAX;

/// The memory limit of a compiled pattern.
const COMPILED_SIZE_MAX: usize = 1 << 20;

/// A compiled pattern. Matching takes time linear in the length of the name.
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

/// A pattern cannot be compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPattern {
    #[error("the pattern is not a valid RE2 regular expression")]
    Syntax,
    #[error("the pattern is too large")]
    TooLarge,
}

impl Pattern {
    pub fn new(text: &str) -> Result<Self, InvalidPattern> {
        if text.len() > TEXT_SIZE_MAX {
            return Err(InvalidPattern::TooLarge);
        }
        let translated = translate(text);
        // Without this check, `a)|(b` would be valid inside the anchors' parentheses.
        compile(&translated)?;
        compile(&format!(r"\A(?:{translated})\z")).map(Self)
    }

    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name)
    }
}

fn compile(text: &str) -> Result<Regex, InvalidPattern> {
    let built = RegexBuilder::new(text)
        .octal(true)
        .size_limit(COMPILED_SIZE_MAX)
        .build();
    built.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => InvalidPattern::TooLarge,
        _ => InvalidPattern::Syntax,
    })
}

/// Rewrites what the `regex` crate reads differently from RE2: it lacks `\Q...\E`, which Java's
/// `Pattern.quote` produces, and its `\d` and `\w` include all of Unicode.
fn translate(text: &str) -> String {
    let mut translated = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        translated.push_str(before);
        let mut characters = after.chars();
        let escaped = characters.next();
        rest = characters.as_str();
        match escaped {
            Some('Q') => {
                let (literal, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
                translated.push_str(&regex::escape(literal));
                rest = after;
            }
            Some('d') => translated.push_str("[0-9]"),
            Some('D') => translated.push_str("[^0-9]"),
            Some('w') => translated.push_str("[0-9A-Za-z_]"),
            Some('W') => translated.push_str("[^0-9A-Za-z_]"),
            other => {
                translated.push('\\');
                translated.extend(other);
            }
        }
    }
    translated + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        for (pattern, name, matches) in [
            ("a|ab", "ab", true),
            ("a", "ab", false),
            ("b", "ab", false),
            (r"\Qa.b\E-\d+", "a.b-12", true),
            (r"\Qa.b\E", "axb", false),
            (r"\Qa.", "a.", true),
            (r"\\Q", r"\Q", true),
            (r"[\w.]{1,249}", "a.b_1", true),
        ] {
            let compiled = Pattern::new(pattern).unwrap();
            assert_eq!(compiled.matches(name), matches, "{pattern} {name}");
        }
    }

    #[test]
    fn invalid_and_huge_patterns_are_rejected() {
        for pattern in ["a)|(b", "[", "a\\", "(?=a)"] {
            assert_eq!(Pattern::new(pattern).err(), Some(InvalidPattern::Syntax));
        }
        let huge = Pattern::new("((a{1000}){1000}){1000}");
        assert_eq!(huge.err(), Some(InvalidPattern::TooLarge));
    }
}
