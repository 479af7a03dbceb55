//! Decides whether a node may serve its cluster, and whether a client's login still counts.

use config::{NodeConfig, Protocol};
use controller::{Image, Record};
use sasl::Basis;
use server::LoginError;

use super::scram::stored_credential;
use crate::mutants::{Mutant, is_on};
use crate::shard::Shard;

const NO_AUTHORIZER: &str = "the cluster has ACLs, but this node has no authorizer: set \
    authorizer.class.name and super.users as on the other nodes, or turn ACLs off with \
    authorizer.class.name=\"\"";

const NO_SECURED_LISTENER: &str = "all brokers of the cluster use TLS or SASL, but this node would \
    serve plaintext: set listen as on the other nodes, or write PLAINTEXT:// before its address";

/// Fails if a starting node would leave open what its cluster protects.
pub(crate) fn check_protections(config: &NodeConfig, image: &Image) -> Result<(), &'static str> {
    if config.overlooks_acls(image) && !is_on(Mutant::StartsWithoutAuthorizer) {
        return Err(NO_AUTHORIZER);
    }
    // The metadata has only the names of listeners, and not their protocols.
    let endpoints = image.brokers().flat_map(|(_, it)| &it.endpoints);
    let protocols = endpoints.map(|it| Protocol::from_name(&it.listener));
    let is_secured = protocols.map(|it| it.is_some_and(|it| it != Protocol::Plaintext));
    if is_secured.min() == Some(true)
        && config.has_implied_plaintext()
        && !is_on(Mutant::JoinsWithoutLogins)
    {
        return Err(NO_SECURED_LISTENER);
    }
    Ok(())
}

/// Returns the reason if a user who has logged in with this credential must no longer be served.
pub(crate) fn objection(shard: &Shard, user: &str, basis: &Basis) -> Option<LoginError> {
    let image = shard.image();
    if shard.config.overlooks_acls(&image) && !is_on(Mutant::ServesWithoutAuthorizer) {
        return Some(LoginError::NoAuthorizer);
    }
    let holds = match basis {
        Basis::Fixed => true,
        Basis::Scram(hash, used) => match stored_credential(&image, user, *hash) {
            Some(stored) => stored == **used || is_on(Mutant::SessionOutlivesPassword),
            None => is_on(Mutant::SessionOutlivesUser),
        },
        Basis::Token(key) => key.is_published(),
    };
    (!holds).then_some(LoginError::Withdrawn)
}

/// Returns whether a record can give [`objection`] a reason.
pub(crate) fn may_end_sessions(record: &Record) -> bool {
    matches!(
        record,
        Record::CredentialChanged(_) | Record::AclsCreated(_)
    ) && !is_on(Mutant::SessionsEndLate)
}
