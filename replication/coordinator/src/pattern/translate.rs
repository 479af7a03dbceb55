//! Rewrites RE2 syntax for the `regex` crate, which lacks `\Q...\E`, has operators within classes,
//! requires more escapes, and includes all of Unicode in `\d`, `\s` and `\w`.

use std::collections::BTreeMap;

use regex::Regex;

/// The maximum number of different Unicode classes in a pattern for ASCII names. Each is compiled.
const UNICODE_CLASSES_MAX: usize = 32;

/// A byte that no ASCII name contains.
const NOT_ASCII: &str = r"\xFF";

/// A pattern cannot be compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPattern {
    #[error("the pattern is not a valid RE2 regular expression")]
    Syntax,
    #[error("the pattern is too large")]
    TooLarge,
}

/// The characters that names can contain. Classes of Unicode are large, and slow to compile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Alphabet {
    Ascii,
    Unicode,
}

pub(super) fn translate(text: &str, alphabet: Alphabet) -> Result<String, InvalidPattern> {
    let mut translator = Translator {
        rest: text,
        alphabet,
        output: String::with_capacity(text.len()),
        depth: 0,
        unicode_classes: BTreeMap::new(),
    };
    while !translator.rest.is_empty() {
        translator.item()?;
    }
    match translator.depth {
        0 => Ok(translator.output),
        _ => Err(InvalidPattern::Syntax),
    }
}

struct Translator<'a> {
    rest: &'a str,
    alphabet: Alphabet,
    output: String,
    /// The number of open parentheses.
    depth: usize,
    /// The ASCII members of the Unicode classes seen so far.
    unicode_classes: BTreeMap<&'a str, String>,
}

impl<'a> Translator<'a> {
    fn eat(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take(&mut self, length: usize) -> Result<&'a str, InvalidPattern> {
        let (taken, rest) = (self.rest.split_at_checked(length)).ok_or(InvalidPattern::Syntax)?;
        self.rest = rest;
        Ok(taken)
    }

    fn copy(&mut self, length: usize) -> Result<(), InvalidPattern> {
        let taken = self.take(length)?;
        self.output.push_str(taken);
        Ok(())
    }

    fn until(&mut self, end: &str) -> Result<&'a str, InvalidPattern> {
        let (taken, rest) = self.rest.split_once(end).ok_or(InvalidPattern::Syntax)?;
        self.rest = rest;
        Ok(taken)
    }

    fn character(&mut self) -> Result<char, InvalidPattern> {
        let mut characters = self.rest.chars();
        let first = characters.next().ok_or(InvalidPattern::Syntax)?;
        self.rest = characters.as_str();
        Ok(first)
    }

    fn item(&mut self) -> Result<(), InvalidPattern> {
        let is_assertion = |it: &&str| self.rest.starts_with(it);
        if let Some(length) = repetition(self.rest) {
            self.copy(length)?;
            self.eat("?");
            if repetition(self.rest).is_some() {
                return Err(InvalidPattern::Syntax);
            }
        } else if [r"\A", r"\z", r"\b", r"\B"].iter().any(is_assertion) {
            self.copy(2)?;
        } else if self.rest.starts_with(['.', '^', '$', '|']) {
            self.copy(1)?;
        } else if self.eat("(") {
            self.group()?;
        } else if self.eat(")") {
            self.depth = self.depth.checked_sub(1).ok_or(InvalidPattern::Syntax)?;
            self.output.push(')');
        } else if self.eat("[") {
            self.class()?;
        } else if self.eat(r"\Q") {
            let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            self.rest = rest;
            quoted.chars().for_each(|it| self.push(it));
        } else if !self.named_class()? {
            let literal = self.literal()?;
            self.push(literal);
        }
        Ok(())
    }

    /// Translates what follows `(`. Nothing is captured.
    fn group(&mut self) -> Result<(), InvalidPattern> {
        self.output.push_str("(?");
        if self.eat("?P<") || self.eat("?<") {
            check_name(self.until(">")?)?;
        } else if self.eat("?") {
            let end = self.rest.find(|it| !"imsU-".contains(it));
            self.copy(end.ok_or(InvalidPattern::Syntax)?)?;
            if self.rest.starts_with(')') {
                return self.copy(1);
            }
            if !self.eat(":") {
                return Err(InvalidPattern::Syntax);
            }
        }
        self.output.push(':');
        self.depth += 1;
        Ok(())
    }

    /// Translates what follows `[`.
    fn class(&mut self) -> Result<(), InvalidPattern> {
        let start = if self.eat("^") { "[^" } else { "[" };
        self.output.push_str(start);
        // A class is never empty, so a leading `]` is a member.
        loop {
            if let Some(length) = posix_class(self.rest)? {
                self.copy(length)?;
            } else if !self.named_class()? {
                let low = self.literal()?;
                self.push(low);
                if !self.rest.starts_with("-]") && self.eat("-") {
                    let high = self.literal()?;
                    if high < low {
                        return Err(InvalidPattern::Syntax);
                    }
                    self.output.push('-');
                    self.push(high);
                }
            }
            if self.rest.starts_with(']') {
                return self.copy(1);
            }
        }
    }

    /// Translates a class such as `\d` or `\pL`. Returns `false` if none follows.
    fn named_class(&mut self) -> Result<bool, InvalidPattern> {
        let [b'\\', letter, ..] = *self.rest.as_bytes() else {
            return Ok(false);
        };
        let members = match letter.to_ascii_lowercase() {
            b'd' => Some("0-9"),
            b's' => Some(r"\t\n\f\r "),
            b'w' => Some("0-9A-Za-z_"),
            b'p' => None,
            _ => return Ok(false),
        };
        self.take(2)?;
        let mut is_negated = letter.is_ascii_uppercase();
        let members = if let Some(members) = members {
            members.to_owned()
        } else if self.eat("{") {
            is_negated ^= self.eat("^");
            let name = self.until("}")?;
            self.unicode_class(name)?
        } else {
            let name = self.take(1)?;
            self.unicode_class(name)?
        };
        let start = if is_negated { "[^" } else { "[" };
        self.output.extend([start, &members, "]"]);
        Ok(true)
    }

    fn unicode_class(&mut self, name: &'a str) -> Result<String, InvalidPattern> {
        check_name(name)?;
        let class = format!(r"\p{{{name}}}");
        if self.alphabet == Alphabet::Unicode {
            return Ok(class);
        }
        if let Some(members) = self.unicode_classes.get(name) {
            return Ok(members.clone());
        }
        if self.unicode_classes.len() == UNICODE_CLASSES_MAX {
            return Err(InvalidPattern::TooLarge);
        }
        let class = Regex::new(&class).map_err(|_| InvalidPattern::Syntax)?;
        let ascii = ('\0'..='\x7f').filter(|it| class.is_match(it.encode_utf8(&mut [0; 4])));
        let members: String = ascii.map(escaped).chain([NOT_ASCII.to_owned()]).collect();
        self.unicode_classes.insert(name, members.clone());
        Ok(members)
    }

    /// Reads one character, which may be escaped.
    fn literal(&mut self) -> Result<char, InvalidPattern> {
        if !self.eat(r"\") {
            return self.character();
        }
        let is_octal = |it: &u8| (b'0'..=b'7').contains(it);
        let digits = self.rest.bytes().take(3).take_while(is_octal).count();
        // A single digit other than 0 would be a backreference.
        if digits > 1 || self.rest.starts_with('0') {
            return code_point(self.take(digits)?, 8);
        }
        match self.character()? {
            'x' if self.eat("{") => code_point(self.until("}")?, 16),
            'x' => code_point(self.take(2)?, 16),
            'a' => Ok('\x07'),
            'f' => Ok('\x0c'),
            'n' => Ok('\n'),
            'r' => Ok('\r'),
            't' => Ok('\t'),
            'v' => Ok('\x0b'),
            other if other.is_ascii_alphanumeric() => Err(InvalidPattern::Syntax),
            other => Ok(other),
        }
    }

    fn push(&mut self, literal: char) {
        if literal.is_ascii_alphanumeric() {
            self.output.push(literal);
        } else if literal.is_ascii() || self.alphabet == Alphabet::Unicode {
            self.output.push_str(&escaped(literal));
        } else {
            self.output.push_str(NOT_ASCII);
        }
    }
}

fn escaped(literal: char) -> String {
    format!(r"\x{{{:X}}}", u32::from(literal))
}

fn code_point(digits: &str, radix: u32) -> Result<char, InvalidPattern> {
    let number = u32::from_str_radix(digits, radix).ok();
    let number = number.filter(|_| !digits.starts_with('+'));
    (number.and_then(char::from_u32)).ok_or(InvalidPattern::Syntax)
}

fn check_name(name: &str) -> Result<(), InvalidPattern> {
    let is_word = name
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || it == b'_');
    (is_word && !name.is_empty())
        .then_some(())
        .ok_or(InvalidPattern::Syntax)
}

/// Returns the length of the repetition operator that starts `text`. Any other `{` is a literal.
fn repetition(text: &str) -> Option<usize> {
    if text.starts_with(['*', '+', '?']) {
        return Some(1);
    }
    let text = text.strip_prefix('{')?;
    let (bounds, rest) = text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != ',')?);
    let (min, max) = bounds.split_once(',').unwrap_or((bounds, ""));
    let is_number = |it: &str| it == "0" || (!it.starts_with('0') && !it.contains(','));
    let is_valid = rest.starts_with('}') && !min.is_empty() && is_number(min) && is_number(max);
    is_valid.then_some(bounds.len() + 2)
}

/// Returns the length of the class such as `[:alpha:]` that starts `text`.
fn posix_class(text: &str) -> Result<Option<usize>, InvalidPattern> {
    const NAMES: [&str; 14] = [
        "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
        "space", "upper", "word", "xdigit",
    ];
    let Some((name, _)) = text.strip_prefix("[:").and_then(|it| it.split_once(":]")) else {
        return Ok(None);
    };
    if NAMES.contains(&name.strip_prefix('^').unwrap_or(name)) {
        Ok(Some(name.len() + 4))
    } else {
        Err(InvalidPattern::Syntax)
    }
}
