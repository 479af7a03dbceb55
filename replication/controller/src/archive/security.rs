//! The stored form of ACLs and credentials. These types must not change once released.

use std::sync::Arc;

use rkyv::{Archive, Deserialize, Serialize};

use crate::acl::{Acl, Host, Operation, PatternType, Permission, ResourceType};
use crate::archive::FieldError;
use crate::credential::{CredentialChange, ScramCredential, ScramMechanism};

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct AclV1 {
    name: String,
    principal: String,
    host: String,
    resource_type: i8,
    pattern_type: i8,
    operation: i8,
    permission: i8,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct CredentialChangeV1 {
    user: String,
    mechanism: i8,
    credential: Option<CredentialV1>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct CredentialV1 {
    salt: Vec<u8>,
    iterations: u32,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

pub(crate) fn stored_acls<'a>(acls: impl IntoIterator<Item = &'a Arc<Acl>>) -> Vec<AclV1> {
    let stored = |acl: &Arc<Acl>| AclV1 {
        name: acl.name.clone(),
        principal: acl.principal.clone(),
        host: acl.host.as_str().to_owned(),
        resource_type: acl.resource_type.wire(),
        pattern_type: acl.pattern_type.wire(),
        operation: acl.operation.wire(),
        permission: acl.permission.wire(),
    };
    acls.into_iter().map(stored).collect()
}

pub(crate) fn acls(stored: Vec<AclV1>) -> Result<Vec<Arc<Acl>>, FieldError> {
    let acl = |stored: AclV1| {
        let acl = Acl {
            resource_type: ResourceType::from_wire(stored.resource_type)?,
            pattern_type: PatternType::from_wire(stored.pattern_type)?,
            name: stored.name,
            principal: stored.principal,
            host: Host::new(&stored.host),
            operation: Operation::from_wire(stored.operation)?,
            permission: Permission::from_wire(stored.permission)?,
        };
        acl.check().is_ok().then(|| Arc::new(acl))
    };
    let acls: Option<_> = stored.into_iter().map(acl).collect();
    acls.ok_or(FieldError { field: "acls" })
}

impl CredentialChangeV1 {
    pub(crate) fn new(
        user: &str,
        mechanism: ScramMechanism,
        credential: Option<&ScramCredential>,
    ) -> Self {
        Self {
            user: user.to_owned(),
            mechanism: mechanism.wire(),
            credential: credential.map(|it| CredentialV1 {
                salt: it.salt.clone(),
                iterations: it.iterations,
                stored_key: it.stored_key.clone(),
                server_key: it.server_key.clone(),
            }),
        }
    }
}

impl TryFrom<CredentialChangeV1> for CredentialChange {
    type Error = FieldError;

    fn try_from(stored: CredentialChangeV1) -> Result<Self, FieldError> {
        let invalid = FieldError {
            field: "credential",
        };
        let change = Self {
            user: stored.user,
            mechanism: ScramMechanism::from_wire(stored.mechanism).ok_or(invalid)?,
            credential: stored.credential.map(|it| ScramCredential {
                salt: it.salt,
                iterations: it.iterations,
                stored_key: it.stored_key,
                server_key: it.server_key,
            }),
        };
        change.check().map_err(|_| invalid)?;
        Ok(change)
    }
}
