//! The refusals of the registry, with Confluent's error codes.

use millrace_types::acl::Operation;
use thiserror::Error;

use crate::format::SchemaError;

/// Confluent's code of a refusal. Its first three digits are the HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    /// The subject does not exist.
    SubjectNotFound = 40401,
    /// The version does not exist.
    VersionNotFound = 40402,
    /// The schema does not exist, or the user may not read it.
    SchemaNotFound = 40403,
    /// The subject is already soft-deleted.
    SubjectSoftDeleted = 40404,
    /// A permanent deletion of a subject needs a soft one first.
    SubjectNotSoftDeleted = 40405,
    /// The version is already soft-deleted.
    VersionSoftDeleted = 40406,
    /// A permanent deletion of a version needs a soft one first.
    VersionNotSoftDeleted = 40407,
    /// The subject has no compatibility level of its own.
    LevelNotSet = 40408,
    /// The subject has no mode of its own.
    ModeNotSet = 40409,
    /// The schema breaks the subject's compatibility level.
    Incompatible = 409,
    /// The schema or one of its references cannot be used.
    InvalidSchema = 42201,
    /// The text is no version.
    InvalidVersion = 42202,
    /// The text is no compatibility level.
    InvalidLevel = 42203,
    /// The text is no mode.
    InvalidMode = 42204,
    /// The mode, a limit or a missing feature forbids the request.
    NotPermitted = 42205,
    /// Another schema references the version.
    ReferenceExists = 42206,
    /// The text is no subject.
    InvalidSubject = 42208,
    /// The schema is too large to be stored.
    TooLarge = 42209,
    /// The log cannot be used.
    Log = 50001,
}

impl Code {
    /// Fails with this code.
    ///
    /// # Errors
    /// Always.
    pub fn refuse<T>(self, message: impl Into<String>) -> Result<T, RegistryError> {
        Err(RegistryError::Refused(self, message.into()))
    }
}

/// The reason why a request has failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RegistryError {
    /// The user lacks this operation on this subject or context. `None` is the whole registry.
    #[error("the user has no permission for {0}")]
    Denied(Operation, Option<String>),
    /// A view without a parser cannot answer. One with a parser can.
    #[error("the request needs a parser")]
    NeedsParser,
    /// Other requests use all the memory for parsed schemas.
    #[error("the memory for parsed schemas is in use; read fewer records, or raise schema.registry.max.bytes")]
    NoMemory,
    /// Any other refusal, with a message for people.
    #[error("{1}")]
    Refused(Code, String),
}

impl From<SchemaError> for RegistryError {
    fn from(error: SchemaError) -> Self {
        Self::Refused(Code::InvalidSchema, format!("Invalid schema: {error}"))
    }
}
