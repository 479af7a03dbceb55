//! Regular expressions from clients, in RE2 syntax. A pattern must match a whole name.

mod translate;

use regex::bytes::{Regex, RegexBuilder};

use crate::text::TEXT_SIZE_MAX;
pub use translate::InvalidPattern;
use translate::{Alphabet, translate};

/// The memory limit of a compiled pattern, and of its cache of states.
const COMPILED_SIZE_MAX: usize = 1 << 20;

/// The limits of a simple pattern, before and after it is compiled.
const SIMPLE_LENGTH_MAX: usize = 256;
const SIMPLE_SIZE_MAX: usize = 4 << 10;

/// A compiled pattern. Matching takes time linear in the length of the name, and at worst also in
/// the compiled size.
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles a pattern for any names. This can take too long for a shard.
    pub fn new(text: &str) -> Result<Self, InvalidPattern> {
        Self::compile(text, Alphabet::Unicode, COMPILED_SIZE_MAX)
    }

    /// Compiles a pattern for topic names. This can take too long for a shard.
    pub fn for_topics(text: &str) -> Result<Self, InvalidPattern> {
        Self::compile(text, Alphabet::Ascii, COMPILED_SIZE_MAX)
    }

    /// Compiles a pattern for topic names if it is valid, and so small that compiling it and
    /// matching a name each take less than a millisecond.
    pub fn simple(text: &str) -> Option<Self> {
        if text.len() > SIMPLE_LENGTH_MAX || text.contains(r"\p") || text.contains(r"\P") {
            return None;
        }
        Self::compile(text, Alphabet::Ascii, SIMPLE_SIZE_MAX).ok()
    }

    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }

    fn compile(text: &str, alphabet: Alphabet, size_max: usize) -> Result<Self, InvalidPattern> {
        if text.len() > TEXT_SIZE_MAX {
            return Err(InvalidPattern::TooLarge);
        }
        let built = RegexBuilder::new(&format!(r"\A(?:{})\z", translate(text, alphabet)?))
            .unicode(alphabet == Alphabet::Unicode)
            .size_limit(size_max)
            .dfa_size_limit(COMPILED_SIZE_MAX)
            .build();
        built.map(Self).map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => InvalidPattern::TooLarge,
            _ => InvalidPattern::Syntax,
        })
    }
}

#[cfg(test)]
mod tests {
    use rng::Rng;

    use super::*;

    #[test]
    fn a_pattern_matches_whole_names_as_in_re2() {
        for (pattern, name, matches) in [
            ("a|ab", "ab", true),
            ("a", "ab", false),
            ("b", "ab", false),
            (r"\Qa.b\E-\d+", "a.b-12", true),
            (r"\Qa.b\E", "axb", false),
            (r"\Qa.", "a.", true),
            (r"\\Q", r"\Q", true),
            (r"[\w.]{1,249}", "a.b_1", true),
            (r"a|${tenant}.*", "a", true),
            ("a{,2}", "a", false),
            ("[[a]", "a", true),
            ("[]a]", "a", true),
            (r"[\w--]+", "a-b", true),
            (r"[\w-.]+", "a-b.c", true),
            ("[a-z&&b]", "a", true),
            ("[a~~a]", "a", true),
            ("[[:^alpha:]é]+?", "1", true),
            (r"(?i)(?P<1>a)\x42\103", "Abc", true),
            (r"\p{^Lu}\PL", "a1", true),
            (r"\p{Greek}", "a", false),
            (r"\<a", "a", false),
        ] {
            for compiled in [Pattern::new(pattern), Pattern::for_topics(pattern)] {
                let found = compiled.map(|it| it.matches(name));
                assert_eq!(found, Ok(matches), "{pattern} {name}");
            }
        }
        assert!(Pattern::for_topics(r"\pL{1,249}").unwrap().matches("ab"));
        assert!(Pattern::new(r"gr\pLß.").unwrap().matches("größe"));
    }

    #[test]
    fn invalid_and_huge_patterns_are_rejected() {
        let unbalanced = ["a)|(b", "(a", "[", "[]", "a\\"];
        let unknown = ["(?=a)", "(?u)a", "a*+", r"(a)\1", "[b-a]", "[[:a:]]", "*a"];
        for pattern in unbalanced.into_iter().chain(unknown) {
            let error = Pattern::for_topics(pattern).err();
            assert_eq!(error, Some(InvalidPattern::Syntax), "{pattern}");
        }
        let huge = Pattern::for_topics("((a{1000}){1000}){1000}");
        assert_eq!(huge.err(), Some(InvalidPattern::TooLarge));
        assert!(Pattern::simple(r".*(?:team-1\.).*").is_some());
        assert!(Pattern::simple("(.?){1000}").is_none());
    }

    #[test]
    fn random_patterns_match_the_same_topics_in_both_alphabets() {
        let pieces = r"a B - é [ ] [^ ( ) (?i) { } {2} , * ? | . \ \w \D \Q \E \x4 1 [:upper:] &&";
        let pieces: Vec<&str> = pieces.split(' ').collect();
        for seed in 0..500 {
            let mut rng = Rng::new(seed);
            let text: String = (0..rng.below(7)).map(|_| rng.choose(&pieces)).collect();
            let results = [Pattern::new(&text), Pattern::for_topics(&text)].map(|compiled| {
                compiled.map(|it| ["a", "b", "B", "-", "aa", "a1"].map(|name| it.matches(name)))
            });
            assert_eq!(results[0], results[1], "{text}");
        }
    }
}
