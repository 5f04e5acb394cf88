//! `DescribeUserScramCredentials` and `AlterUserScramCredentials` (keys 50 and 51, KIP-554).
//!
//! A client sends the salted password, which is enough to log in. The handler derives the two stored keys from it at
//! once, so that it reaches neither the metadata log nor another broker (security S5).

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ApiKey, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use millrace_metadata::config::Difference;
use millrace_metadata::security::{Credential, Security, SecurityCommand, UserChange, check_user_name};
use millrace_metadata::{ItemError, Outcome};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, ScramMechanism};

use super::answer::Source;
use super::security_call::{self, admit, code_and_message, text};
use super::{Api, Context, Step};
use crate::fidelity;
use crate::login::derive_credential;
use crate::wire::{self, WireError};

/// The API `DescribeUserScramCredentials`.
pub(super) const DESCRIBE: Api =
    Api { key: ApiKey::DescribeUserScramCredentials, min: 0, advertised_min: 0, max: 0, handle: describe };

/// The API `AlterUserScramCredentials`.
pub(super) const ALTER: Api =
    Api { key: ApiKey::AlterUserScramCredentials, min: 0, advertised_min: 0, max: 0, handle: alter };

fn describe(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeUserScramCredentialsRequest = wire::decode(body.clone(), cx.version)?;
    let users = request.users.unwrap_or_default();
    let admitted = admit(cx, Operation::Describe, users.len());
    let (code, message) = code_and_message(&admitted);
    let response = DescribeUserScramCredentialsResponse::default().with_error_code(code).with_error_message(message);
    if let Err(error) = admitted {
        return cx
            .reply(&response.with_results(users.iter().map(|user| result(&user.name, Err(error.clone()))).collect()));
    }
    let size = if users.is_empty() { cx.directory.image().security().credential_count() } else { users.len() };
    let make = move |cx: &Context<'_>| {
        let image = cx.directory.image();
        let security = image.security();
        // For each name, whether the request has it twice. A request without names asks for all users.
        let mut names: BTreeMap<&str, bool> = BTreeMap::new();
        for user in &users {
            names.entry(&user.name).and_modify(|is_twice| *is_twice = true).or_default();
        }
        if users.is_empty() {
            names.extend(security.credentials().map(|user| (user.name.as_str(), false)));
        }
        let results = names.into_iter().map(|(name, is_twice)| result(name, infos(security, name, is_twice)));
        response.with_results(results.collect())
    };
    cx.answer(ApiKey::DescribeUserScramCredentials, size, Source::Directory, || body, make)
}

/// Returns the mechanisms and iterations of a user's credentials. Salts and keys are never described.
fn infos(security: &Security, name: &str, is_twice: bool) -> Outcome<Vec<CredentialInfo>> {
    if is_twice {
        let text = "Cannot describe SCRAM credentials for the same user twice in a single request";
        return Err(ItemError::new(ErrorCode::DuplicateResource, text));
    }
    let info = |mechanism: &ScramMechanism| {
        let iterations = i32::try_from(security.credential(name, *mechanism)?.iterations).ok()?;
        Some(CredentialInfo::default().with_mechanism(mechanism.code()).with_iterations(iterations))
    };
    let infos: Vec<CredentialInfo> = ScramMechanism::EVERY.iter().filter_map(info).collect();
    if infos.is_empty() {
        let text = "Attempt to describe a user credential that does not exist";
        return Err(ItemError::new(ErrorCode::ResourceNotFound, text));
    }
    Ok(infos)
}

fn result(name: &str, infos: Outcome<Vec<CredentialInfo>>) -> DescribeUserScramCredentialsResult {
    let (code, message) = code_and_message(&infos);
    DescribeUserScramCredentialsResult::default()
        .with_user(text(name))
        .with_error_code(code)
        .with_error_message(message)
        .with_credential_infos(infos.unwrap_or_default())
}

fn alter(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: AlterUserScramCredentialsRequest = wire::decode(body, cx.version)?;
    let admitted = admit(cx, Operation::Alter, request.deletions.len() + request.upsertions.len());
    let deletions = request.deletions.iter().map(|one| (one.name.as_str(), one.mechanism, None));
    let upsertions = request.upsertions.iter().map(|one| (one.name.as_str(), one.mechanism, Some(one)));
    // The response has one result for each user, so the first error of a user refuses all of its changes.
    let mut users: BTreeMap<&str, Outcome<UserChange>> = BTreeMap::new();
    for (name, mechanism, upsertion) in deletions.chain(upsertions) {
        let user = users.entry(name).or_insert_with(|| {
            admitted.clone()?;
            check_user_name(name).map(|()| UserChange { name: name.to_owned(), credentials: Vec::new() })
        });
        if let Ok(change) = user {
            match read(mechanism, upsertion) {
                Ok(credential) => change.credentials.push(credential),
                Err(error) => *user = Err(error),
            }
        }
    }
    for (name, user) in &mut users {
        if user.as_ref().is_ok_and(|change| change.credentials.len() > 1)
            && let Err(error) = fidelity::check(cx.fidelity(), Difference::TwoCredentials, name)
        {
            *user = Err(error);
        }
    }
    let names: Vec<_> = users.keys().copied().map(text).collect();
    let image = cx.image();
    let changes = |user: &UserChange| {
        let mut whole = user.clone();
        whole.credentials.extend(user.outdates(image.security()).map(|other| (other, None)));
        in_words(&whole)
    };
    security_call::alter(cx, users.into_values(), SecurityCommand::AlterUsers, changes, |outcomes| {
        let results = names.into_iter().zip(outcomes.iter().map(code_and_message)).map(|(name, (code, message))| {
            AlterUserScramCredentialsResult::default().with_user(name).with_error_code(code).with_error_message(message)
        });
        AlterUserScramCredentialsResponse::default().with_results(results.collect())
    })
}

/// Reads a new credential, or a deletion if there is no `upsertion`.
fn read(mechanism: i8, upsertion: Option<&ScramCredentialUpsertion>) -> Outcome<(ScramMechanism, Option<Credential>)> {
    let unknown = || ItemError::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism");
    let mechanism = ScramMechanism::from_code(mechanism).ok_or_else(unknown)?;
    let Some(upsertion) = upsertion else { return Ok((mechanism, None)) };
    let iterations = u32::try_from(upsertion.iterations).unwrap_or(0);
    let credential = derive_credential(mechanism, &upsertion.salted_password, upsertion.salt.to_vec(), iterations);
    if upsertion.salted_password.len() != mechanism.key_len() {
        // Kafka does not check the length, so the errors that it has come first.
        credential.check(mechanism)?;
        let text = format!("The salted password of {mechanism} must have {} bytes", mechanism.key_len());
        return Err(ItemError::new(ErrorCode::UnacceptableCredential, text));
    }
    Ok((mechanism, Some(credential)))
}

/// Describes the changes of a user for the audit log.
fn in_words(UserChange { name, credentials }: &UserChange) -> Vec<String> {
    let change = |(mechanism, credential): &(ScramMechanism, Option<Credential>)| {
        format!("{} the {mechanism} credential of {name:?}", if credential.is_some() { "set" } else { "deleted" })
    };
    credentials.iter().map(change).collect()
}
