//! Java properties files, the format in which Kafka's tools take the settings of a client.

mod encoding;
mod librdkafka;
mod syntax;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use millrace_types::Secret;

#[doc(hidden)]
pub use self::encoding::decode;
pub use self::syntax::{BadEscape, Property, parse};
use crate::error::{ClientError, Result};
use crate::secret_file::read_at_most;

/// The size limit of a file. It leaves room for certificates as values.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The settings of a client by their keys. If a key occurs twice, the last value applies. `Debug` shows no values.
///
/// ```no_run
/// # async fn example() -> millrace_client::Result<()> {
/// let settings = millrace_client::Properties::default().with("bootstrap.servers", "kafka-1:9092").with("group.id", "billing");
/// let (producer, consumer) = (settings.producer()?.connect().await?, settings.consumer()?.connect().await?);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
pub struct Properties {
    file: Option<PathBuf>,
    values: BTreeMap<String, Secret>,
}

impl Properties {
    /// Parses the text of a file.
    ///
    /// # Errors
    /// [`ClientError::Config`] if a line has an invalid escape.
    pub fn parse(text: &str) -> Result<Self> {
        Self::default().with_text(text)
    }

    /// Reads a file in UTF-8, ISO-8859-1 or UTF-16.
    ///
    /// # Errors
    /// [`ClientError::Config`] if the file cannot be read, or a line has an invalid escape.
    pub fn read(path: &Path) -> Result<Self> {
        let failed =
            |why: &dyn std::fmt::Display| ClientError::config(format!("cannot read {}: {why}", path.display()));
        let bytes = read_at_most(path, FILE_BYTES_MAX).map_err(|error| failed(&error))?;
        let bytes = bytes.ok_or_else(|| failed(&"it is larger than 1 MiB"))?;
        let text = Secret::new(decode(bytes.expose(), |_| true).map_err(|error| failed(&error))?);
        Self { file: Some(path.to_owned()), values: BTreeMap::new() }.with_text(text.expose())
    }

    fn with_text(mut self, text: &str) -> Result<Self> {
        for property in parse(librdkafka::in_java_syntax(text).expose()) {
            let reason = "has \\u without four hexadecimal digits; a backslash is written as \\\\";
            let property = property.map_err(|bad| self.invalid(&format!("line {}", bad.line), reason))?;
            self.set(&property.key, property.value);
        }
        Ok(self)
    }

    /// Returns the value of `key` without surrounding white space. An empty value counts as none.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.get_verbatim(key).map(str::trim).filter(|value| !value.is_empty())
    }

    pub(crate) fn get_verbatim(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(|value| value.expose().as_str())
    }

    /// Sets or replaces the value of `key`.
    pub fn set(&mut self, key: &str, value: impl Into<Secret>) {
        self.values.insert(key.to_owned(), value.into());
    }

    /// Returns these properties with `value` for `key`.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<Secret>) -> Self {
        self.set(key, value);
        self
    }

    /// Removes `key`, and returns its value.
    pub fn remove(&mut self, key: &str) -> Option<Secret> {
        self.values.remove(key)
    }

    /// Returns the keys in alphabetical order.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str)
    }

    /// Converts a value to a path. A relative path starts at the folder of the file.
    pub(crate) fn path(&self, value: &str) -> PathBuf {
        self.file.as_deref().and_then(Path::parent).map_or_else(|| value.into(), |folder| folder.join(value))
    }

    /// Returns the error that `subject`, which is a key or a line, has this `problem`.
    pub(crate) fn invalid(&self, subject: &str, problem: &str) -> ClientError {
        ClientError::config(self.describe(subject, problem))
    }

    pub(crate) fn describe(&self, subject: &str, problem: &str) -> String {
        let file = self.file.as_ref().map(|file| format!("{}: ", file.display())).unwrap_or_default();
        format!("{file}{subject} {problem}")
    }
}

/// Returns one error with a line for each of `faults`.
pub(crate) fn joined(faults: &[ClientError]) -> ClientError {
    let lines = faults.iter().map(|fault| match fault {
        ClientError::Config { reason } => reason.to_string(),
        other => other.to_string(),
    });
    ClientError::config(lines.collect::<Vec<_>>().join("\n  "))
}
