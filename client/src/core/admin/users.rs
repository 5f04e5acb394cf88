//! Builds the requests about SCRAM users (KIP-554), and reads their responses.

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_protocol::scram::salted_password;
use millrace_types::{ScramMechanism, Secret};

use super::read::{check, unexpected};
use crate::error::{ClientError, Result};
use crate::model::admin::{Outcomes, ScramCredential};
use crate::wire::text;

/// A change of one credential of a user.
#[derive(Clone)]
pub(crate) enum Change {
    Set { credential: ScramCredential, salt: Vec<u8>, salted: Secret<Vec<u8>> },
    Delete(ScramMechanism),
}

impl Change {
    /// Stretches `password`, which takes milliseconds. The password itself is never sent to a broker.
    pub(crate) fn set(credential: ScramCredential, password: &Secret, salt: Vec<u8>) -> Self {
        let salted = salted_password(credential.mechanism, password.expose().as_bytes(), &salt, credential.iterations);
        Self::Set { credential, salt, salted }
    }

    pub(crate) fn mechanism(&self) -> ScramMechanism {
        match self {
            Self::Set { credential, .. } => credential.mechanism,
            Self::Delete(mechanism) => *mechanism,
        }
    }
}

pub(crate) fn alter(user: &str, changes: &[Change]) -> RequestKind {
    let mut request = m::AlterUserScramCredentialsRequest::default();
    for change in changes {
        let name = text(user);
        let mechanism = change.mechanism().code();
        match change {
            Change::Set { credential, salt, salted } => request.upsertions.push(
                ScramCredentialUpsertion::default()
                    .with_name(name)
                    .with_mechanism(mechanism)
                    .with_iterations(i32::try_from(credential.iterations).unwrap_or(i32::MAX))
                    .with_salt(Bytes::copy_from_slice(salt))
                    .with_salted_password(Bytes::copy_from_slice(salted.expose())),
            ),
            Change::Delete(_) => {
                request.deletions.push(ScramCredentialDeletion::default().with_name(name).with_mechanism(mechanism));
            }
        }
    }
    RequestKind::AlterUserScramCredentials(request)
}

pub(crate) fn altered(response: ResponseKind) -> Result<()> {
    const API: &str = "AlterUserScramCredentials";
    let ResponseKind::AlterUserScramCredentials(response) = response else { return unexpected(API) };
    if response.results.is_empty() {
        return Err(ClientError::protocol(API, "the user is missing"));
    }
    response.results.iter().try_for_each(|row| check(API, row.error_code, row.error_message.as_deref()))
}

/// Builds the request for `users`, or for all users if the list is empty.
pub fn describe(users: &[&str]) -> RequestKind {
    let row = |user: &&str| m::describe_user_scram_credentials_request::UserName::default().with_name(text(user));
    // Null also means all, but Kafka 3.5 then closes the connection if it has to refuse the request.
    let users = Some(users.iter().map(row).collect());
    RequestKind::DescribeUserScramCredentials(m::DescribeUserScramCredentialsRequest::default().with_users(users))
}

pub fn described(response: ResponseKind) -> Result<Outcomes<String, Vec<ScramCredential>>> {
    const API: &str = "DescribeUserScramCredentials";
    let ResponseKind::DescribeUserScramCredentials(response) = response else { return unexpected(API) };
    check(API, response.error_code, response.error_message.as_deref())?;
    let mut users = Vec::new();
    for row in response.results {
        let known = row.credential_infos.iter().filter_map(|info| {
            let mechanism = ScramMechanism::from_code(info.mechanism)?;
            let iterations = info.iterations.try_into().ok()?;
            Some(ScramCredential { mechanism, iterations })
        });
        let mut credentials: Vec<ScramCredential> = known.collect();
        credentials.sort_by_key(|credential| credential.mechanism);
        let outcome = check(API, row.error_code, row.error_message.as_deref()).map(|()| credentials);
        users.push((row.user.to_string(), outcome));
    }
    users.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(users)
}
