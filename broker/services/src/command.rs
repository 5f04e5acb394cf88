//! The requests that the command line sends through a Kafka connection.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A request, which travels as JSON. The result is the HTTP status (2 bytes) and the body of the response.
#[derive(Debug, Serialize, Deserialize)]
pub struct Command<B = Value> {
    /// The HTTP method.
    pub method: String,
    /// The path, with its query.
    pub path: String,
    /// The body.
    pub body: Option<B>,
}
