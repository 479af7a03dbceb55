//! Applies the records that change ACLs and credentials.

use std::sync::Arc;

use crate::acl::Acl;
use crate::apply::error::ApplyError;
use crate::credential::CredentialChange;
use crate::image::Image;

impl Image {
    /// Checks that the ACLs are valid and in order, and that all or none of them exist.
    pub(super) fn check_acls(&self, acls: &[Arc<Acl>], exist: bool) -> Result<(), ApplyError> {
        let follows = |acl: &Arc<Acl>| acl.check().is_ok() && self.acls.contains(acl) == exist;
        let in_order = acls.is_sorted_by(|left, right| left < right);
        let is_valid = in_order && !acls.is_empty() && acls.iter().all(follows);
        is_valid.then_some(()).ok_or(ApplyError::Acls)
    }

    pub(crate) fn create_acls(&mut self, acls: &[Arc<Acl>]) {
        let table = Arc::make_mut(&mut self.acls);
        for acl in acls {
            table.insert(Arc::clone(acl));
        }
    }

    pub(super) fn delete_acls(&mut self, acls: &[Arc<Acl>]) {
        let table = Arc::make_mut(&mut self.acls);
        for acl in acls {
            table.remove(acl);
        }
    }

    pub(super) fn check_credential(&self, change: &CredentialChange) -> Result<(), ApplyError> {
        let exists = self.credential(&change.user, change.mechanism).is_some();
        let is_valid = change.check().is_ok() && (exists || change.credential.is_some());
        is_valid.then_some(()).ok_or(ApplyError::Credential)
    }

    pub(crate) fn change_credential(&mut self, change: &CredentialChange) {
        let mut own = self.credentials.remove(&change.user).unwrap_or_default();
        own[change.mechanism as usize] = change.credential.clone().map(Arc::new);
        if own.iter().any(Option::is_some) {
            self.credentials.insert(change.user.clone(), own);
        }
        self.has_had_credentials = true;
    }
}
