//! Counts the compared responses for each API version, and how many of them contained an error.

use std::collections::BTreeMap;
use std::fmt;

use wire::api::{self, Api, ApiKey};

use crate::messages::VersionedApi;
use crate::tree::Tree;

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    responses: usize,
    /// The number of responses with at least one nonzero error code.
    errors: usize,
}

/// Response counts by API and version. It is displayed as a table with one row per API.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    counts: BTreeMap<(ApiKey, i16), Count>,
}

impl Coverage {
    pub(crate) fn add(&mut self, api: VersionedApi, response: &Tree) {
        let count = self.counts.entry((api.key, api.version)).or_default();
        count.responses += 1;
        count.errors += usize::from(has_error(response));
    }

    /// Returns the API versions that riverrun supports but that were never compared.
    pub(crate) fn missing(&self) -> Vec<VersionedApi> {
        let served = scripted_apis().flat_map(|api| {
            versions(api).map(|version| VersionedApi {
                key: api.key,
                version,
            })
        });
        served
            .filter(|api| !self.counts.contains_key(&(api.key, api.version)))
            .collect()
    }

    fn of(&self, key: ApiKey, version: i16) -> Count {
        let count = self.counts.get(&(key, version));
        count.copied().unwrap_or_default()
    }
}

/// The APIs that scripts do not send. Those of SASL belong to the setup of a connection.
const UNSCRIPTED: &[ApiKey] = &[ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];

/// Returns the APIs of which the scripts must cover every version.
pub(crate) fn scripted_apis() -> impl Iterator<Item = &'static Api> {
    api::table()
        .iter()
        .filter(|api| !UNSCRIPTED.contains(&api.key))
}

fn versions(api: &Api) -> impl Iterator<Item = i16> + use<> {
    api.served.min..=api.served.max
}

/// Returns whether a response contains a nonzero error code at any level.
fn has_error(response: &Tree) -> bool {
    match response {
        Tree::Fields(fields) => fields.iter().any(|(name, value)| match value {
            Tree::Int(error) => name.ends_with("error_code") && *error != 0,
            below => has_error(below),
        }),
        Tree::List(elements) => elements.iter().any(has_error),
        _ => false,
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [api, responses, errors] = ["API", "compared", "errors"];
        write!(
            f,
            "{api:<28} versions {responses:>8} {errors:>8}  rarest version"
        )?;
        for api in api::table() {
            let counts: Vec<(i16, Count)> = versions(api)
                .map(|version| (version, self.of(api.key, version)))
                .collect();
            let responses: usize = counts.iter().map(|(_, count)| count.responses).sum();
            let errors: usize = counts.iter().map(|(_, count)| count.errors).sum();
            let range = format!("{}..={}", api.served.min, api.served.max);
            write!(
                f,
                "\n{:<28} {range:<8} {responses:>8} {errors:>8}",
                api.name
            )?;
            let least = counts.iter().min_by_key(|(_, count)| count.responses);
            if let Some((version, count)) = least {
                write!(f, "  {version}, {} times", count.responses)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::body;

    const HEARTBEAT: VersionedApi = VersionedApi {
        key: ApiKey::Heartbeat,
        version: 4,
    };

    #[test]
    fn a_compared_version_is_no_longer_missing() {
        let mut coverage = Coverage::default();
        let all = coverage.missing();
        assert!(all.contains(&HEARTBEAT));
        coverage.add(HEARTBEAT, &body! { error_code: 0 });
        let left = coverage.missing();
        assert_eq!(left.len(), all.len() - 1);
        assert!(!left.contains(&HEARTBEAT));
    }

    #[test]
    fn nested_error_codes_are_counted() {
        let mut coverage = Coverage::default();
        coverage.add(HEARTBEAT, &body! { error_code: 0 });
        let member = body! { members: vec![body! { error_code: 25 }] };
        coverage.add(HEARTBEAT, &member);
        let table = coverage.to_string();
        let line = table.lines().find(|line| line.starts_with("Heartbeat"));
        let words: Vec<&str> = line.unwrap().split_whitespace().collect();
        assert_eq!(words, ["Heartbeat", "0..=4", "2", "1", "0,", "0", "times"]);
    }
}
