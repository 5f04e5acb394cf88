//! Error responses in Confluent's form.

use std::fmt;

use actix_web::http::StatusCode;
use actix_web::{HttpResponse, ResponseError};
use millrace_schemas::registry::{Code, RegistryError};
use serde::{Deserialize, Serialize};

use crate::error::ApiError;

/// The type of all responses.
pub(super) const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// A change has failed in a way that leaves open whether it was written.
const UNCERTAIN: u32 = 50002;

/// The log has no leader that serves, and nothing was written.
const UNAVAILABLE: u32 = 50004;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Refusal {
    /// Its first three digits are the HTTP status.
    error_code: u32,
    message: String,
}

impl Refusal {
    /// The refusal for a status that has no more specific code.
    pub(super) fn of_status(status: StatusCode, message: impl Into<String>) -> Self {
        let error_code = match status {
            StatusCode::UNAUTHORIZED => 40101,
            StatusCode::FORBIDDEN => 40301,
            other => other.as_u16().into(),
        };
        Self { error_code, message: message.into() }
    }

    pub(super) fn of(code: Code, message: impl Into<String>) -> Self {
        Self { error_code: code as u32, message: message.into() }
    }

    pub(super) fn unavailable(cause: impl fmt::Display) -> Self {
        Self { error_code: UNAVAILABLE, message: format!("The topic _schemas is not available: {cause}") }
    }

    pub(super) fn uncertain(cause: impl fmt::Display) -> Self {
        Self { error_code: UNCERTAIN, message: format!("The change may or may not take effect: {cause}") }
    }

    /// Converts the failure of a call to a broker. `passing` describes one that a later call need not have.
    pub(super) fn of_call(error: &ApiError, passing: fn(String) -> Self) -> Self {
        match error.status_code() {
            StatusCode::FORBIDDEN | StatusCode::CONFLICT => Self::of(Code::Store, error.message()),
            _ => passing(error.message().to_owned()),
        }
    }

    pub(super) const fn is_unavailable(&self) -> bool {
        self.error_code == UNAVAILABLE
    }

    pub(super) const fn is_uncertain(&self) -> bool {
        self.error_code == UNCERTAIN
    }
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        Self::of_status(error.status_code(), error.message())
    }
}

impl From<RegistryError> for Refusal {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Refused(code, message) => Self::of(code, message),
            RegistryError::Denied(..) => Self::of_status(StatusCode::FORBIDDEN, error.to_string()),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl ResponseError for Refusal {
    fn status_code(&self) -> StatusCode {
        let status = if self.error_code < 1000 { self.error_code } else { self.error_code / 100 };
        let status = u16::try_from(status).ok().and_then(|status| StatusCode::from_u16(status).ok());
        status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.status_code()).content_type(CONTENT_TYPE).json(self)
    }
}
