//! The brokers whose part an answer about the whole cluster lacks.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A broker whose part is missing in an answer.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Missing {
    /// The broker; `null` if no broker is in charge of the part.
    pub broker: Option<i32>,
    /// The reason why the part is missing.
    pub reason: String,
}
