//! Tests of whole exchanges, of tokens and of the parsers.

mod exchanges;
mod parsers;
mod support;
mod tokens;
