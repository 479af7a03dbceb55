//! The position in a listing, and the limits that end a listing which the server does not end.
//!
//! The callers see a cursor as the token of the next page, so the client keeps no state for them.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use super::responses::invalid;
use crate::error::Error;
use crate::request::Request;

/// The number of names in a full page. A longer one counts as several.
const PAGE_LENGTH: usize = 1_000;

/// The number of pages with the objects of a partition or a topic. They describe 150 TiB.
const OBJECT_PAGES_MAX: usize = 10_000;

/// The number of pages with claims or with the prefixes of topics, which callers keep in memory.
const OTHER_PAGES_MAX: usize = 1_000;

const TOKEN_LENGTH_MAX: usize = 8 << 10;

#[derive(Default)]
pub(super) struct Cursor<'a> {
    pages: usize,
    /// The hash of a name on an earlier page. It moves on after 1, 2, 4 and so on pages, which
    /// finds a cycle of any length (Brent's algorithm). The order of the names would show that
    /// sooner, but not every service sorts them by their bytes.
    landmark: u64,
    /// The server's token, which is empty for the first page.
    pub(super) token: &'a str,
}

impl<'a> Cursor<'a> {
    /// Panics unless [`Self::advance`] has returned the text.
    pub(super) fn parse(text: &'a str) -> Self {
        let parse = || {
            let mut parts = text.splitn(3, ' ');
            Some(Self {
                pages: parts.next()?.parse().ok()?,
                landmark: parts.next()?.parse().ok()?,
                token: parts.next()?,
            })
        };
        parse().expect("a token comes from the previous page")
    }

    /// Returns the cursor after a page with these names and the server's token for the next one.
    pub(super) fn advance(
        &self,
        request: &Request,
        names: &[String],
        next: Option<&str>,
    ) -> Result<Option<String>, Error> {
        if next == Some(self.token) || names.iter().any(|it| hash(it) == self.landmark) {
            return Err(invalid("the pages of a listing repeat"));
        }
        let Some(next) = next else {
            return Ok(None);
        };
        let pages = self.pages + names.len().div_ceil(PAGE_LENGTH).max(1);
        let landmark = match names.first() {
            Some(name) if pages.is_power_of_two() || self.landmark == 0 => hash(name),
            _ => self.landmark,
        };
        let pages_max = if request.is_in_tier() {
            OBJECT_PAGES_MAX
        } else {
            OTHER_PAGES_MAX
        };
        if pages >= pages_max {
            return Err(invalid(format!(
                "a listing has more than {pages_max} pages"
            )));
        }
        if next.len() > TOKEN_LENGTH_MAX {
            return Err(invalid("the token of a listing is too long"));
        }
        Ok(Some(format!("{pages} {landmark} {next}")))
    }
}

fn hash(name: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(name)
}
