//! Creates and deletes ACLs and credentials. Each request is one decision, so no node ever sees a
//! part of it.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::acl::{ACLS_MAX, Acl, AclFilter, REQUEST_ACLS_MAX};
use crate::credential::{CredentialChange, USERS_MAX};
use crate::decide::draft::{Context, Draft};
use crate::error::DecideError;
use crate::image::Image;
use crate::record::Record;
use crate::request::{Decision, Mode, Reply};

/// The number of ACLs in one record, which keeps it below the size limit with the longest names.
const RECORD_ACLS_MAX: usize = 1_000;

/// The number of ACLs that the filters of one request may examine. The controller does nothing else
/// in the meantime.
const EXAMINED_MAX: usize = 20 * ACLS_MAX;

/// Creates the valid ACLs. Creating one that exists succeeds and writes nothing.
pub(crate) fn create_acls(context: &Context<'_>, acls: &[Acl]) -> Result<Decision, DecideError> {
    let existing = context.image.acls();
    let mut new = BTreeSet::new();
    let mut results = Vec::with_capacity(acls.len());
    for acl in acls {
        let checked = acl.check();
        if checked.is_ok() && !existing.contains(acl) {
            new.insert(Arc::new(acl.clone()));
        }
        results.push(checked.map_err(DecideError::from));
    }
    if new.len() > REQUEST_ACLS_MAX {
        return Err(DecideError::TooManyChanges {
            max: REQUEST_ACLS_MAX,
        });
    }
    if existing.len() + new.len() > ACLS_MAX {
        return Err(DecideError::TooManyAcls { max: ACLS_MAX });
    }
    Ok(decision(
        context,
        new,
        Record::AclsCreated,
        Reply::CreateAcls(results),
    ))
}

/// Deletes the ACLs that match any filter. An ACL is reported for every filter that matches it.
pub(crate) fn delete_acls(
    context: &Context<'_>,
    filters: &[AclFilter],
) -> Result<Decision, DecideError> {
    let too_many = DecideError::TooManyChanges {
        max: REQUEST_ACLS_MAX,
    };
    let mut deleted = BTreeSet::new();
    let mut results = Vec::with_capacity(filters.len());
    let (mut examined, mut reported) = (0, 0);
    for filter in filters {
        let candidates = context.image.acls().candidates(filter);
        let candidates = candidates.inspect(|_| examined += 1);
        let matching: Vec<_> = candidates
            .filter(|acl| filter.matches(acl))
            .cloned()
            .collect();
        reported += matching.len();
        if examined > EXAMINED_MAX || reported > ACLS_MAX {
            return Err(DecideError::FiltersTooBroad);
        }
        if matching.len() > REQUEST_ACLS_MAX {
            return Err(too_many);
        }
        deleted.extend(matching.iter().cloned());
        if deleted.len() > REQUEST_ACLS_MAX {
            return Err(too_many);
        }
        results.push(matching);
    }
    Ok(decision(
        context,
        deleted,
        Record::AclsDeleted,
        Reply::DeleteAcls(results),
    ))
}

fn decision(
    context: &Context<'_>,
    acls: BTreeSet<Arc<Acl>>,
    record: fn(Vec<Arc<Acl>>) -> Record,
    reply: Reply,
) -> Decision {
    let acls = Vec::from_iter(acls);
    let records = acls.chunks(RECORD_ACLS_MAX).map(|it| record(it.to_vec()));
    let mut draft = Draft::new(context);
    draft.push_independent(records.collect());
    draft.finish(Mode::Commit, reply)
}

pub(crate) fn alter_credentials(
    context: &Context<'_>,
    changes: &[CredentialChange],
) -> Result<Decision, DecideError> {
    if changes.len() > USERS_MAX {
        return Err(DecideError::TooManyChanges { max: USERS_MAX });
    }
    let mut draft = Draft::new(context);
    let results = changes.iter().map(|it| push_change(&mut draft, it));
    let reply = Reply::AlterCredentials(results.collect());
    Ok(draft.finish(Mode::Commit, reply))
}

/// Stores the first credentials of a cluster. It does nothing once there has been any, so that a
/// deleted user does not return at the next start.
pub(crate) fn bootstrap_credentials(
    context: &Context<'_>,
    changes: &[CredentialChange],
) -> Result<Decision, DecideError> {
    let mut draft = Draft::new(context);
    let is_first = !context.image.has_had_credentials();
    for change in changes.iter().filter(|_| is_first) {
        push_change(&mut draft, change)?;
    }
    Ok(draft.finish(Mode::Commit, Reply::BootstrapCredentials(is_first)))
}

fn push_change(draft: &mut Draft<'_>, change: &CredentialChange) -> Result<(), DecideError> {
    check_change(draft.image(), change)?;
    draft.push(Record::CredentialChanged(change.clone()));
    Ok(())
}

fn check_change(image: &Image, change: &CredentialChange) -> Result<(), DecideError> {
    change.check()?;
    if change.credential.is_none() {
        let existing = image.credential(&change.user, change.mechanism);
        return existing.map(|_| ()).ok_or(DecideError::UnknownCredential);
    }
    let is_new = image.credentials_of(&change.user).next().is_none();
    if is_new && image.credentials.len() >= USERS_MAX {
        return Err(DecideError::TooManyUsers { max: USERS_MAX });
    }
    Ok(())
}
