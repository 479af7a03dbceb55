//! The admin client's methods for SCRAM users.

use sasl::scram::Hash;
use types::{ErrorCode, Secret};

use super::admin::Admin;
use super::cluster::Peer;
use crate::admin::{self, Users};
use crate::error::Error;
use crate::security::entropy;

impl Admin<'_> {
    pub fn users(&mut self) -> Result<Users, Error> {
        let response = self.cluster.call(Peer::Any, &admin::describe_users())?;
        admin::users_described(response).map_err(|refusal| Error::refused("users", refusal))
    }

    /// Creates or replaces a user's credential for one mechanism.
    pub fn set_credential(
        &mut self,
        user: &str,
        password: &Secret,
        hash: Hash,
        iterations: u32,
    ) -> Result<(), Error> {
        let request = admin::set_credential(user, password, (hash, iterations), &entropy());
        let response = self.cluster.call(Peer::Any, &request)?;
        admin::credential_altered(response).map_err(|refusal| Error::refused(user, refusal))
    }

    pub fn delete_credential(&mut self, user: &str, hash: Hash) -> Result<(), Error> {
        let existed = match self.users() {
            Ok(users) => users.get(user).is_some_and(|it| it.contains_key(&hash)),
            Err(Error::Refused { .. }) => false,
            Err(error) => return Err(error),
        };
        let (response, repeat) = self.change(Peer::Any, &admin::delete_credential(user, hash))?;
        let deleted = admin::credential_altered(response);
        if existed && repeat.explains(ErrorCode::ResourceNotFound, &deleted) {
            return Ok(());
        }
        deleted.map_err(|refusal| Error::refused(user, refusal))
    }
}
