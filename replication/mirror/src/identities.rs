//! Keeps the two clusters apart, so that neither gets the other's credentials or is taken for it.
//!
//! A broker may advertise an address that leads to the other cluster, such as `localhost:9092`, and
//! a DNS name may be moved there while a copier runs.

use std::collections::BTreeSet;
use std::io;

use client::Error;

use super::machine::Side;
use super::options::Options;

#[derive(Debug, Default)]
struct Identity {
    bootstrap: Vec<String>,
    /// The addresses that the cluster last advertised.
    listed: Vec<String>,
    /// The first cluster ID that it reported.
    cluster_id: Option<String>,
    /// Its addresses at which the other cluster has responded.
    strays: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct Identities {
    source: Identity,
    target: Identity,
}

impl Identities {
    pub(super) fn new(options: &Options) -> Self {
        let mut identities = Self::default();
        identities.source.bootstrap.clone_from(&options.source);
        identities.target.bootstrap.clone_from(&options.target);
        identities
    }

    /// Returns the identity of `side`, and the other one.
    fn split(&mut self, side: Side) -> (&mut Identity, &Identity) {
        match side {
            Side::Source => (&mut self.source, &self.target),
            Side::Target => (&mut self.target, &self.source),
        }
    }

    pub(super) fn list(&mut self, side: Side, addresses: Vec<String>) {
        let (own, _) = self.split(side);
        let bootstrap = &own.bootstrap;
        own.strays
            .retain(|it| bootstrap.contains(it) || addresses.contains(it));
        own.listed = addresses;
    }

    /// Fails if a request for `side` must not go to an address. One that the user has named for
    /// that side is trusted until the other cluster responds there.
    pub(super) fn check_address(&mut self, side: Side, address: &str) -> Result<(), Error> {
        let (own, other) = self.split(side);
        let is_in = |addresses: &[String]| addresses.iter().any(|it| it == address);
        let is_foreign = is_in(&other.bootstrap) || is_in(&other.listed);
        if own.strays.contains(address) || (is_foreign && !is_in(&own.bootstrap)) {
            let reason = "it is an address of the other cluster".to_owned();
            return Err(unusable(address, reason));
        }
        Ok(())
    }

    /// Fails if a response from an address has another cluster ID than the first one for `side`.
    pub(super) fn check_cluster(
        &mut self,
        side: Side,
        address: &str,
        id: &str,
    ) -> Result<(), Error> {
        let (own, other) = self.split(side);
        let pinned = own.cluster_id.get_or_insert_with(|| id.to_owned());
        if pinned.as_str() == id {
            return Ok(());
        }
        let reason = format!("it leads to cluster {id} now, and not to {pinned}");
        if other.cluster_id.as_deref() == Some(id) {
            own.strays.insert(address.to_owned());
        }
        Err(unusable(address, reason))
    }
}

fn unusable(address: &str, reason: String) -> Error {
    Error::Unreachable {
        address: address.to_owned(),
        source: io::Error::other(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identities() -> Identities {
        Identities::new(&Options::new(vec!["kafka:1".into()], vec!["here:1".into()]))
    }

    #[test]
    fn an_advertised_address_of_the_other_cluster_gets_no_request() {
        let mut identities = identities();
        identities.list(Side::Target, vec!["here:1".into(), "here:2".into()]);
        identities.list(Side::Source, vec!["here:1".into(), "kafka:2".into()]);
        for (side, address, is_allowed) in [
            (Side::Source, "kafka:2", true),
            (Side::Source, "here:1", false),
            (Side::Source, "here:2", false),
            (Side::Target, "here:1", true),
            (Side::Target, "kafka:1", false),
        ] {
            let checked = identities.check_address(side, address);
            assert_eq!(checked.is_ok(), is_allowed, "{side} at {address}");
        }
    }

    #[test]
    fn a_name_that_has_moved_to_the_other_cluster_is_not_used_again() {
        let mut identities = identities();
        let (side, address) = (Side::Source, "kafka:1");
        identities.check_cluster(side, address, "old").unwrap();
        let target = identities.check_cluster(Side::Target, "here:1", "new");
        target.unwrap();
        assert!(identities.check_cluster(side, address, "third").is_err());
        identities.check_address(side, address).unwrap();
        assert!(identities.check_cluster(side, address, "new").is_err());
        assert!(identities.check_address(side, address).is_err());
    }
}
