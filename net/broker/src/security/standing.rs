//! Decides whether a node may serve its cluster, and whether a client's login still counts.

use config::NodeConfig;
use controller::image::EXPECTED_PROTECTIONS;
use controller::{Image, Record};
use sasl::Basis;
use server::LoginError;

use super::scram::stored_credential;
use crate::mutants::{Mutant, is_on};
use crate::shard::Shard;

const NO_AUTHORIZER: &str = "the cluster has ACLs, but this node has no authorizer: set \
    authorizer.class.name and super.users as on the other nodes, or turn ACLs off with \
    authorizer.class.name=\"\"";

/// Fails if a starting node would leave open what its cluster protects.
pub(crate) fn check_protections(config: &NodeConfig, image: &Image) -> Result<(), String> {
    if config.overlooks_acls(image) && !is_on(Mutant::StartsWithoutAuthorizer) {
        return Err(NO_AUTHORIZER.to_owned());
    }
    if is_on(Mutant::JoinsUnprotected) {
        return Ok(());
    }
    config.check_cluster(image)
}

/// Returns the reason if a user who has logged in with this credential must no longer be served.
pub(crate) fn objection(shard: &Shard, user: &str, basis: &Basis) -> Option<LoginError> {
    let image = shard.image();
    if shard.config.overlooks_acls(&image) && !is_on(Mutant::ServesWithoutAuthorizer) {
        return Some(LoginError::NoAuthorizer);
    }
    if shard.config.check_expected(&image).is_err() && !is_on(Mutant::FounderStaysUnprotected) {
        return Some(LoginError::Unprotected);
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
    let may_end = match record {
        Record::CredentialChanged(_) | Record::AclsCreated(_) => true,
        Record::ConfigsChanged(changed) => {
            (changed.changes.iter()).any(|it| it.0.ends_with(EXPECTED_PROTECTIONS))
        }
        _ => false,
    };
    may_end && !is_on(Mutant::SessionsEndLate)
}
