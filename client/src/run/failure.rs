//! The error of a handler.

use std::any::Any;
use std::error::Error;
use std::fmt;
use std::time::Duration;

use crate::error::ClientError;

/// The error of a handler of `run`. Any error or text converts to it, also by `?`, and the record is then tried again.
#[derive(Debug)]
#[must_use]
pub struct Failure {
    cause: Box<dyn Error + Send + Sync>,
    is_permanent: bool,
}

impl Failure {
    /// A failure that another attempt would repeat, such as a malformed value. The record gets no further attempt:
    /// it goes to the [hook](crate::Consumer::on_failure), or ends the run. A share consumer rejects the job, and goes on.
    pub fn permanent(cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self { cause: cause.into(), is_permanent: true }
    }

    /// Whether the record gets no further attempt.
    #[must_use]
    pub const fn is_permanent(&self) -> bool {
        self.is_permanent
    }

    /// Returns the handler's own error, if it is an `E`.
    #[must_use]
    pub fn downcast_ref<E: Error + 'static>(&self) -> Option<&E> {
        self.cause.downcast_ref()
    }

    pub(super) fn of_timeout(timeout: Duration) -> Self {
        Self::from(format!("no result within {timeout:?} (RunConfig::timeout)"))
    }

    pub(super) fn of_panic(panic: &(dyn Any + Send)) -> Self {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        Self::from(format!("panic: {}", text.unwrap_or("no message")))
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for Failure {
    fn from(cause: E) -> Self {
        let cause = cause.into();
        let is_permanent = matches!(cause.downcast_ref(), Some(ClientError::Json { .. }));
        Self { cause, is_permanent }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.cause)?;
        let mut next = self.cause.source();
        while let Some(source) = next {
            write!(f, ": {source}")?;
            next = source.source();
        }
        Ok(())
    }
}
