//! Requests that list, set and delete SCRAM credentials.

use std::collections::BTreeMap;

use sasl::scram::{self, Hash};
use types::{CollectMap, Secret};
use wire::messages::{
    alter_user_scram_credentials as alter, describe_user_scram_credentials as describe,
};

use crate::error::BrokerError;

/// The iteration count of each credential of each user.
pub type Users = BTreeMap<String, BTreeMap<Hash, i32>>;

/// Builds a request for all users.
pub fn describe_users() -> describe::Request {
    describe::Request { users: None }
}

pub fn users_described(response: describe::Response) -> Result<Users, BrokerError> {
    BrokerError::check(response.error_code, response.error_message)?;
    let user = |result: describe::UserResult| {
        BrokerError::check(result.error_code, result.error_message)?;
        let credentials = result.credential_infos.iter();
        let known =
            credentials.filter_map(|it| Some((Hash::from_code(it.mechanism)?, it.iterations)));
        Ok((result.user, known.collect_map()))
    };
    response.results.into_iter().map(user).collect()
}

/// Builds a request that creates or replaces one credential. The salt is made from the random
/// bytes, and the password itself is not sent.
pub fn set_credential(
    user: &str,
    password: &Secret,
    (hash, iterations): (Hash, u32),
    entropy: &[u8; 32],
) -> alter::Request {
    let salt = scram::random_text(entropy).into_bytes();
    let salted = scram::salted_password(hash, password.expose(), &salt, iterations);
    let upsertion = alter::Upsertion {
        name: user.to_owned(),
        mechanism: hash.code(),
        iterations: i32::try_from(iterations).unwrap_or(i32::MAX),
        salt: salt.into(),
        salted_password: salted.into(),
    };
    alter::Request {
        deletions: Vec::new(),
        upsertions: vec![upsertion],
    }
}

pub fn delete_credential(user: &str, hash: Hash) -> alter::Request {
    let deletion = alter::Deletion {
        name: user.to_owned(),
        mechanism: hash.code(),
    };
    alter::Request {
        deletions: vec![deletion],
        upsertions: Vec::new(),
    }
}

/// Returns the first error in the response.
pub fn credential_altered(response: alter::Response) -> Result<(), BrokerError> {
    let mut results = response.results.into_iter();
    results.try_for_each(|it| BrokerError::check(it.error_code, it.error_message))
}
