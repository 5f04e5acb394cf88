//! A cause of ill health that a broker words itself. The others only pass it on, so they need not know its kind.

use serde::{Deserialize, Serialize};

/// A problem with a broker's certificates, keys or pools.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Concern {
    /// The kind of the cause in the cluster's health.
    pub kind: String,
    /// A clause that follows "On broker 1, ".
    pub summary: String,
    /// The steps that would help.
    pub advice: String,
    /// Whether nothing has failed yet.
    pub is_note: bool,
    /// Its meaning for the stop of a broker.
    pub restart: Restart,
    /// A topic that the summary names as `Topic:NAME`. Not every user may see it.
    pub topic: Option<String>,
}

/// The meaning of a [`Concern`] for the stop of a broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Restart {
    /// Connections that end with the reporting broker may not open again.
    Risky,
    /// The reporting broker would not start again.
    Fails,
    /// The reporting broker gets no new sessions, whichever broker restarts.
    LosesPeers,
    /// It has none.
    #[default]
    #[serde(other)]
    Unaffected,
}

impl Concern {
    /// A failure that has no meaning for a stop.
    #[must_use]
    pub fn new(kind: &str, summary: String, advice: &str) -> Self {
        Self { kind: kind.to_owned(), summary, advice: advice.to_owned(), ..Self::default() }
    }
}
