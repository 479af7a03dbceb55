//! Kafka's `ssl.principal.mapping.rules`, which turn the subject of a certificate into a user name.

use regex::{Captures, Regex};

use crate::error::Error;
use crate::java_pattern::translate;

const KEY: &str = "ssl.principal.mapping.rules";

/// A list of `DEFAULT` and `RULE:pattern/replacement/[L|U]`. The first rule whose pattern matches
/// the whole subject applies.
#[derive(Clone, Debug)]
pub struct MappingRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Replace {
        whole: Regex,
        pattern: Regex,
        replacement: String,
        case: Option<Case>,
    },
}

#[derive(Clone, Copy, Debug)]
enum Case {
    Lower,
    Upper,
}

impl Default for MappingRules {
    fn default() -> Self {
        Self(vec![Rule::Default])
    }
}

impl MappingRules {
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut rules = Vec::new();
        let mut rest = text;
        loop {
            rest = rest.trim_start_matches(|it: char| it == ',' || it.is_whitespace());
            if rest.is_empty() {
                return Ok(if rules.is_empty() {
                    Self::default()
                } else {
                    Self(rules)
                });
            }
            let invalid = || {
                let expected = "expected DEFAULT or RULE:pattern/replacement/[L|U]";
                Error::new(KEY, format!("{expected}, found {rest:?}"))
            };
            let (rule, after) = if let Some(after) = rest.strip_prefix("DEFAULT") {
                (Rule::Default, after)
            } else {
                let body = rest.strip_prefix("RULE:").and_then(until_slash);
                let (pattern, after) = body.ok_or_else(invalid)?;
                let (replacement, after) = until_slash(after).ok_or_else(invalid)?;
                let case = match after.chars().next() {
                    Some('L') => Some(Case::Lower),
                    Some('U') => Some(Case::Upper),
                    _ => None,
                };
                let translated = translate(pattern);
                let rule = Rule::Replace {
                    pattern: compile(&translated, pattern)?,
                    whole: compile(&format!(r"\A(?:{translated})\z"), pattern)?,
                    replacement: replacement.to_owned(),
                    case,
                };
                // Kafka ignores the rest of a rule.
                (rule, after.find(',').map_or("", |comma| &after[comma..]))
            };
            if !after.trim().is_empty() && !after.trim().starts_with(',') {
                return Err(invalid());
            }
            rules.push(rule);
            rest = after;
        }
    }

    /// Returns the user name for a subject, or `None` if no rule matches it.
    pub fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace {
                whole,
                pattern,
                replacement,
                case,
            } => whole.is_match(subject).then(|| {
                let name = replace_all(pattern, subject, replacement);
                match case {
                    Some(Case::Lower) => name.to_lowercase(),
                    Some(Case::Upper) => name.to_uppercase(),
                    None => name,
                }
            }),
        })
    }
}

fn compile(pattern: &str, typed: &str) -> Result<Regex, Error> {
    Regex::new(pattern).map_err(|error| {
        let error = error.to_string();
        let cause = error.lines().last().unwrap_or_default();
        let cause = cause.trim_start_matches("error: ");
        Error::new(KEY, format!("the pattern {typed:?} is invalid: {cause}"))
    })
}

/// Splits at the first slash that no backslash escapes.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|character| {
        let ends = character == '/' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        ends
    })
}

/// Replaces like Java's `String.replaceAll`, which also finds an empty match after another match.
fn replace_all(pattern: &Regex, subject: &str, replacement: &str) -> String {
    let (mut name, mut copied, mut from) = (String::new(), 0, 0);
    while from <= subject.len()
        && let Some(groups) = pattern.captures_at(subject, from)
    {
        let found = groups.get_match();
        name.push_str(&subject[copied..found.start()]);
        expand(&groups, replacement, &mut name);
        copied = found.end();
        let next = subject[copied..].chars().next().map_or(1, char::len_utf8);
        from = copied + if found.is_empty() { next } else { 0 };
    }
    name + &subject[copied..]
}

/// Expands `$1`, `${name}` and backslash escapes. A reference to a missing group stays as it is.
fn expand(groups: &Captures<'_>, replacement: &str, name: &mut String) {
    let mut rest = replacement.chars();
    while let Some(character) = rest.next() {
        match character {
            '\\' => name.extend(rest.next()),
            '$' => match reference(groups, rest.as_str()) {
                Some((value, after)) => {
                    name.push_str(value);
                    rest = after.chars();
                }
                None => name.push('$'),
            },
            other => name.push(other),
        }
    }
}

/// Returns the value of the group that the start of `text` refers to, and the rest of the text.
fn reference<'g, 't>(groups: &Captures<'g>, text: &'t str) -> Option<(&'g str, &'t str)> {
    if let Some(named) = text.strip_prefix('{') {
        let (group, after) = named.split_once('}')?;
        return Some((groups.name(group).map_or("", |it| it.as_str()), after));
    }
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (1..=digits).rev().find_map(|count| {
        let index = text[..count].parse().ok().filter(|&it| it < groups.len())?;
        Some((
            groups.get(index).map_or("", |it| it.as_str()),
            &text[count..],
        ))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_applies() {
        let two = "RULE:^CN=(.*?),OU=Apps.*$/$1/L,\n RULE:^CN=(.*?),OU=(.*?)$/$1@$2/U";
        for (rules, subject, want) in [
            ("", "CN=a", Some("CN=a")),
            (" DEFAULT ", "CN=a", Some("CN=a")),
            (two, "CN=Bob,OU=Apps,O=x", Some("bob")),
            (two, "CN=Bob,OU=ops", Some("BOB@OPS")),
            (two, "CN=Bob", None),
            ("RULE:CN=(\\w+)/$1/", "CN=a,O=b", None),
            ("RULE:CN=a|O=b/x/", "CN=admin", None),
            ("RULE:CN=(\\w+)/$1/,DEFAULT", "CN=a,O=b", Some("CN=a,O=b")),
            ("RULE:CN=(a{1,2})\\/(.*)/$2\\/$1/", "CN=aa/b", Some("b/aa")),
            ("RULE:CN=(.*)/$1_x$12$2\\$1/", "CN=a", Some("a_xa2$2$1")),
            ("RULE:CN=(?<user>.*)/${user}/", "CN=a", Some("a")),
            (
                "RULE:^CN=([\\w-.]+),\\QOU=A.\\E$/$1/",
                "CN=a-b.c,OU=A.",
                Some("a-b.c"),
            ),
            ("RULE:.*/x/", "CN=a", Some("xx")),
        ] {
            let name = MappingRules::parse(rules).unwrap().apply(subject);
            assert_eq!(name.as_deref(), want, "{rules} on {subject}");
        }
    }

    #[test]
    fn invalid_rules_are_explained() {
        for (rules, want) in [
            ("default", "expected DEFAULT or RULE"),
            ("DEFAULTS", "expected DEFAULT or RULE"),
            ("DEFAULT,RULE:a/b", "found \"RULE:a/b\""),
            ("RULE:(a/b/", "unclosed group"),
            ("RULE:a)|(b/b/", "unopened group"),
            ("RULE:(?=a)/b/", "look-around"),
        ] {
            let error = MappingRules::parse(rules).unwrap_err().to_string();
            assert!(error.contains(want) && !error.contains('\n'), "{error}");
        }
    }

    proptest! {
        #[test]
        fn a_subject_is_never_expanded(subject in "[$1{}\\\\/,=éa]{0,12}") {
            let rules = MappingRules::parse("RULE:(.*)/$1/").unwrap();
            prop_assert_eq!(rules.apply(&subject), Some(subject));
        }
    }
}
