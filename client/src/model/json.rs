//! Values as JSON, with the feature `json`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{ConsumerRecord, ProducerRecord};
use crate::error::{ClientError, Result};

fn malformed(error: serde_json::Error) -> ClientError {
    ClientError::Json { reason: Arc::from(error.to_string()) }
}

impl ProducerRecord {
    /// Sets the value to the JSON of `value`. It needs the feature `json`.
    ///
    /// # Errors
    /// The value has no form in JSON, such as a map whose keys are not text.
    pub fn json(self, value: &(impl Serialize + ?Sized)) -> Result<Self> {
        Ok(self.value(serde_json::to_vec(value).map_err(malformed)?))
    }
}

impl ConsumerRecord {
    /// Reads the value as JSON. A missing value counts as `null`. It needs the feature `json`.
    ///
    /// # Errors
    /// The value is not the JSON of a `T`. In a handler, `?` makes that a [permanent](crate::Failure::permanent) failure.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T> {
        serde_json::from_slice(self.value.as_deref().unwrap_or(b"null")).map_err(malformed)
    }
}
