//! The schemas that `millrace produce` and `millrace consume` get from the application of the registry.

use futures_util::future::LocalBoxFuture;
use millrace_services::schemas::{Encode, Found, Name, SchemaChoice};
use millrace_types::schema::Part;

use crate::connect::ConnectFlags;
use crate::error::CliError;

/// A client of the registry.
pub trait SchemaClient {
    /// Fetches the schema for one part of new records in `topic`.
    fn encoder<'a>(
        &self,
        connect: &'a ConnectFlags,
        topic: &'a str,
        part: Part,
        choice: SchemaChoice,
    ) -> LocalBoxFuture<'a, Result<Box<dyn Encode>, CliError>>;

    /// Prepares to decode records. Fails if the registry is off or cannot be reached.
    fn source<'a>(&self, connect: &'a ConnectFlags) -> LocalBoxFuture<'a, Result<Box<dyn SchemaSource>, CliError>>;
}

/// The schemas that consumed records name.
pub trait SchemaSource {
    /// Fetches one schema. The error for a missing or invalid one has the exit code for missing things.
    fn fetch<'a>(&'a mut self, topic: &'a str, name: Name) -> LocalBoxFuture<'a, Result<Found, CliError>>;
}

/// Reads `SUBJECT`, `SUBJECT:latest` or `SUBJECT:VERSION`.
#[must_use]
pub fn subject_and_version(text: &str) -> (&str, Option<i32>) {
    match text.rsplit_once(':') {
        Some((subject, version)) if version.eq_ignore_ascii_case("latest") => (subject, None),
        Some((subject, version)) if version.parse::<i32>().is_ok() => (subject, version.parse().ok()),
        _ => (text, None),
    }
}
