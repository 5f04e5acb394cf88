//! Error responses in Confluent's form.

use std::fmt;

use millrace_host::Cause;
use millrace_schemas::registry::{Code, RegistryError};
use millrace_services::error::{ServiceError, StatusCode};
use serde::{Deserialize, Serialize};

/// A change has failed in a way that leaves open whether it was written.
const UNCERTAIN: u32 = 50002;

/// The log has no leader that serves, and nothing was written.
const UNAVAILABLE: u32 = 50004;

/// An error of the registry.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Refusal {
    /// Its first three digits are the HTTP status.
    error_code: u32,
    message: String,
    /// Whether only an operator can end it, so that a retry would just delay the answer.
    #[serde(skip)]
    pub(super) lasts: bool,
}

impl Refusal {
    /// The refusal for a status that has no more specific code.
    pub fn of_status(status: StatusCode, message: impl Into<String>) -> Self {
        let error_code = match status {
            StatusCode::UNAUTHORIZED => 40101,
            StatusCode::FORBIDDEN => 40301,
            other => other.0.into(),
        };
        Self { error_code, message: message.into(), lasts: false }
    }

    /// The refusal with one of Confluent's codes.
    pub fn of(code: Code, message: impl Into<String>) -> Self {
        Self { error_code: code as u32, message: message.into(), lasts: false }
    }

    /// The class of the error.
    pub fn status(&self) -> StatusCode {
        let status = if self.error_code < 1000 { self.error_code } else { self.error_code / 100 };
        u16::try_from(status).map_or(StatusCode::INTERNAL_SERVER_ERROR, StatusCode)
    }

    pub(super) fn unavailable(cause: impl fmt::Display) -> Self {
        Self { error_code: UNAVAILABLE, message: format!("The topic _schemas is not available: {cause}"), lasts: false }
    }

    pub(super) fn uncertain(cause: impl fmt::Display) -> Self {
        Self { error_code: UNCERTAIN, message: format!("The change may or may not take effect: {cause}"), lasts: false }
    }

    /// Converts the failure of a change on its way to the leader.
    pub(super) fn of_call(error: &ServiceError) -> Self {
        match error.status() {
            StatusCode::FORBIDDEN | StatusCode::CONFLICT => Self::of(Code::Log, error.message()),
            _ => Self::uncertain(error.message()),
        }
    }

    pub(super) const fn is_unavailable(&self) -> bool {
        self.error_code == UNAVAILABLE
    }

    pub(super) const fn is_uncertain(&self) -> bool {
        self.error_code == UNCERTAIN
    }
}

impl From<ServiceError> for Refusal {
    fn from(error: ServiceError) -> Self {
        Self::of_status(error.status(), error.message())
    }
}

impl From<RegistryError> for Refusal {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Refused(code, message) => Self::of(code, message),
            RegistryError::Denied(..) => Self::of_status(StatusCode::FORBIDDEN, error.to_string()),
            RegistryError::NoMemory => Self::of_status(StatusCode::TOO_MANY_REQUESTS, error.to_string()),
            RegistryError::NeedsParser => Self::of(Code::Log, error.to_string()),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Cause for Refusal {
    fn may_pass(&self) -> bool {
        (self.is_unavailable() && !self.lasts) || self.is_uncertain()
    }
}
