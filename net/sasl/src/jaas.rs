//! Parses the value of `sasl.jaas.config`: `class flag option="value" ...;`. A JAAS file has such
//! entries in sections: `name { entry ... };`.
//!
//! The syntax is that of Java's `StreamTokenizer`, with both kinds of quotes and of comments.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use types::Secret;

use crate::providers;

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// One login module with its options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    pub class: String,
    pub options: BTreeMap<String, Secret>,
}

impl Entry {
    /// Returns whether the password of a PLAIN user is a shell variable without braces.
    pub fn has_bare_variable(&self) -> bool {
        let mut users = self.options.iter().filter(|it| it.0.starts_with("user_"));
        users.any(|(_, password)| providers::is_bare_variable(password.expose()))
    }
}

/// A syntax error. It quotes nothing, because any part of a malformed value may be a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("it does not start with the class of a login module")]
    NoClass,
    #[error("the class must be followed by required, requisite, sufficient or optional")]
    NoFlag,
    /// Holds the number of the option, counted from 1.
    #[error("option {0} is not of the form name=\"value\"")]
    Option(usize),
    #[error("a quote is not closed")]
    OpenQuote,
    #[error("it does not end with a semicolon")]
    NoSemicolon,
    #[error("it has more than one login module")]
    SeveralModules,
    #[error("a section is not of the form Name {{ ... }};")]
    Section,
    #[error("two sections have the same name")]
    RepeatedSection,
}

enum Token {
    Text(String),
    Equals,
    Semicolon,
    Open,
    Close,
}

/// Parses a value that has exactly one login module.
pub fn parse(text: &str) -> Result<Entry, Error> {
    let mut tokens = tokens(text, false)?.into_iter();
    let entry = entry(&mut tokens)?;
    match tokens.next() {
        Some(_) => Err(Error::SeveralModules),
        None => Ok(entry),
    }
}

/// Parses a JAAS file, and returns the login modules of each section.
pub fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<Entry>>, Error> {
    let mut tokens = tokens(text, true)?.into_iter().peekable();
    let mut sections = BTreeMap::new();
    while let Some(first) = tokens.next() {
        let (Token::Text(name), Some(Token::Open)) = (first, tokens.next()) else {
            return Err(Error::Section);
        };
        let mut entries = Vec::new();
        while tokens.next_if(|it| matches!(it, Token::Close)).is_none() {
            tokens.peek().ok_or(Error::Section)?;
            entries.push(entry(&mut tokens)?);
        }
        tokens.next_if(|it| matches!(it, Token::Semicolon));
        if sections.insert(name, entries).is_some() {
            return Err(Error::RepeatedSection);
        }
    }
    Ok(sections)
}

fn entry(tokens: &mut impl Iterator<Item = Token>) -> Result<Entry, Error> {
    let Some(Token::Text(class)) = tokens.next() else {
        return Err(Error::NoClass);
    };
    match tokens.next() {
        Some(Token::Text(flag)) if FLAGS.iter().any(|it| flag.eq_ignore_ascii_case(it)) => {}
        _ => return Err(Error::NoFlag),
    }
    let mut options = BTreeMap::new();
    for number in 1.. {
        let name = match tokens.next().ok_or(Error::NoSemicolon)? {
            Token::Semicolon => break,
            Token::Text(name) => name,
            Token::Close => return Err(Error::NoSemicolon),
            Token::Equals | Token::Open => return Err(Error::Option(number)),
        };
        let (Some(Token::Equals), Some(Token::Text(value))) = (tokens.next(), tokens.next()) else {
            return Err(Error::Option(number));
        };
        options.insert(name, Secret::new(value));
    }
    Ok(Entry { class, options })
}

/// Quotes an option's value so that [`parse`] reads it back unchanged.
pub fn quote(value: &str) -> String {
    let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
    let escaped = escaped.replace('\n', "\\n").replace('\r', "\\r");
    format!("\"{escaped}\"")
}

fn tokens(text: &str, has_sections: bool) -> Result<Vec<Token>, Error> {
    let mut chars = text.chars().peekable();
    let mut tokens = Vec::new();
    while let Some(first) = chars.next() {
        match (first, chars.peek()) {
            // A variable keeps the backslashes that continue a line in a properties file.
            (..=' ', _) | ('\\', Some(..=' ')) => {}
            ('=', _) => tokens.push(Token::Equals),
            ('{', _) if has_sections => tokens.push(Token::Open),
            ('}', _) if has_sections => tokens.push(Token::Close),
            (';', _) => tokens.push(Token::Semicolon),
            ('"' | '\'', _) => tokens.push(Token::Text(quoted(&mut chars, first)?)),
            ('/', Some('/')) => while chars.next_if(|it| !matches!(it, '\n' | '\r')).is_some() {},
            ('/', Some('*')) => {
                chars.next();
                while let Some(it) = chars.next()
                    && (it != '*' || chars.next_if_eq(&'/').is_none())
                {}
            }
            _ => {
                let mut word = String::from(first);
                let is_part = |it: &char| {
                    !(matches!(it, '\0'..=' ' | '=' | ';' | '"' | '\'')
                        || has_sections && matches!(it, '{' | '}'))
                };
                word.extend(std::iter::from_fn(|| chars.next_if(is_part)));
                tokens.push(Token::Text(word));
            }
        }
    }
    Ok(tokens)
}

/// Reads and unescapes text up to the closing quote.
fn quoted(chars: &mut Peekable<Chars<'_>>, quote: char) -> Result<String, Error> {
    let mut text = String::new();
    loop {
        text.push(match chars.next().ok_or(Error::OpenQuote)? {
            it if it == quote => return Ok(text),
            '\\' => match chars.next().ok_or(Error::OpenQuote)? {
                'a' => '\u{7}',
                'b' => '\u{8}',
                'f' => '\u{c}',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\u{b}',
                first @ '0'..='7' => octal(chars, first),
                other => other,
            },
            other => other,
        });
    }
}

/// Reads the rest of an octal escape, whose value is at most 255.
fn octal(chars: &mut Peekable<Chars<'_>>, first: char) -> char {
    let more = if first <= '3' { 2 } else { 1 };
    let rest = std::iter::from_fn(|| chars.next_if(|it| it.is_digit(8))).take(more);
    let digits = std::iter::once(first).chain(rest);
    let code = digits.fold(0, |code, it| code * 8 + it.to_digit(8).unwrap_or(0));
    char::from_u32(code).expect("the code is below 256")
}
