//! Error responses: a status and `{"error", "message"}`.

use std::fmt;

use actix_web::http::StatusCode;
use actix_web::{HttpResponse, ResponseError};
use millrace_services::error::{self, ServiceError};
use millrace_types::ErrorCode;

/// An error as a response.
#[derive(Debug)]
pub struct ApiError(pub ServiceError);

impl ApiError {
    /// An error with its status, the value of `error`, and its message.
    pub fn new(status: StatusCode, name: &str, message: String) -> Self {
        Self(ServiceError::new(error::StatusCode(status.as_u16()), name, message))
    }

    /// The error for an invalid request.
    pub fn bad(error: &dyn fmt::Display) -> Self {
        Self(ServiceError::bad(error))
    }

    pub(crate) fn missing(code: ErrorCode, message: String) -> Self {
        Self(ServiceError::missing(code, message))
    }

    pub(crate) fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        ServiceError::check(code, message).map_err(Self)
    }

    /// The text for people.
    pub fn message(&self) -> &str {
        self.0.message()
    }
}

/// Converts a status, which another broker may have chosen.
pub fn status(code: error::StatusCode) -> StatusCode {
    StatusCode::from_u16(code.0).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

impl From<ServiceError> for ApiError {
    fn from(error: ServiceError) -> Self {
        Self(error)
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl ResponseError for ApiError {
    fn status_code(&self) -> StatusCode {
        status(self.0.status())
    }

    fn error_response(&self) -> HttpResponse {
        let mut response = HttpResponse::build(self.status_code());
        // Clients that try again and again must not keep the connections that others need.
        if self.status_code() == StatusCode::TOO_MANY_REQUESTS {
            response.force_close();
        }
        response.json(self.0.body())
    }
}
