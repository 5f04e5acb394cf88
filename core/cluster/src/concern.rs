//! A problem that a broker reports for the cluster's health, as finished text.
//!
//! The reporting broker writes the summary and the advice. Other brokers only pass them on, so they need not know this
//! kind of problem.

use serde::{Deserialize, Serialize};

/// A problem that one broker reports, for example with its certificates, keys or pools.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Concern {
    /// The kind of the cause in the cluster's health.
    pub kind: String,
    /// A clause that follows "On broker 1, ".
    pub summary: String,
    /// The steps that would help.
    pub advice: String,
    /// Whether this is only a warning. Nothing has failed yet, so the problem leaves the cluster healthy.
    pub is_note: bool,
    /// The harm that a restart of a broker would do while the problem lasts.
    pub restart: Restart,
    /// A topic that the summary names as `Topic:NAME`. Not every user may see it.
    pub topic: Option<String>,
}

/// The harm that a restart of a broker would do while a [`Concern`] lasts.
///
/// Open connections outlast their certificates, and a running broker keeps the contents of files that it has read. So
/// some faults show only after a restart. The check whether a broker may stop reads this value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Restart {
    /// If the reporting broker restarts, its connections may not open again. This does not forbid the stop.
    Risky,
    /// If the reporting broker stops, it will not start again.
    Fails,
    /// The reporting broker cannot open new sessions with its peers. So it loses a session if either side restarts.
    LosesPeers,
    /// A restart does no harm. A variant that this release does not know is read as this one.
    #[default]
    #[serde(other)]
    Unaffected,
}

impl Concern {
    /// Returns a failure (not only a warning) that a restart would not make worse.
    #[must_use]
    pub fn new(kind: &str, summary: String, advice: &str) -> Self {
        Self { kind: kind.to_owned(), summary, advice: advice.to_owned(), ..Self::default() }
    }
}
