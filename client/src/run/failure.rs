//! The error of a handler.

use std::any::Any;
use std::error::Error;
use std::fmt;

/// The error of a handler of `run`. Any error or text converts to it, also by `?`, and the record is then tried again.
#[derive(Debug)]
pub struct Failure {
    cause: Box<dyn Error + Send + Sync>,
    pub(super) is_permanent: bool,
}

impl Failure {
    /// A failure that another attempt would repeat, such as a malformed value. It ends the `run` of a consumer before
    /// the record. A share consumer rejects the job, and goes on.
    #[must_use]
    pub fn permanent(cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self { cause: cause.into(), is_permanent: true }
    }

    pub(super) fn of_panic(panic: &(dyn Any + Send)) -> Self {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        Self::from(format!("panic: {}", text.unwrap_or("no message")))
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for Failure {
    fn from(cause: E) -> Self {
        Self { cause: cause.into(), is_permanent: false }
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
