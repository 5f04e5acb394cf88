//! The answer to whether a deletion can be undone. The application of backups gives it.

use std::time::Duration;

use millrace_metadata::config::REMOTE_STORAGE_ENABLE;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The longest search for the point. A deletion waits for two at most.
pub const OUTLOOK_TIMEOUT: Duration = Duration::from_secs(1);

/// The records that a change deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// The whole topic.
    Topic,
    /// The records that are only in the store, when tiering is switched off.
    RemoteRecords,
}

impl Loss {
    /// The beginning of an outlook's message.
    #[must_use]
    pub const fn warning(self) -> &'static str {
        match self {
            Self::Topic => "",
            Self::RemoteRecords => "Switching tiering off deletes the records that are only in the remote store. ",
        }
    }
}

/// Whether a topic is not tiered once `key` has this value, or is removed.
#[must_use]
pub fn ends_tiering(key: &str, value: Option<&str>) -> bool {
    key == REMOTE_STORAGE_ENABLE.name
        && value.is_none_or(|value| crate::configs::plain(key, value.to_owned()).as_str() != "true")
}

/// Whether, and until when, the deletion of a topic or of its remote records can be undone.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct UndoOutlook {
    /// Whether a point has the topic; `null` if the store has not answered in time.
    pub possible: Option<bool>,
    /// The newest such point.
    pub point: Option<RestorePoint>,
    /// The topic's folder in that point, which identifies the topic after its deletion.
    pub folder: Option<String>,
    /// The same as a sentence, with the command.
    pub message: String,
}

impl UndoOutlook {
    /// The outlook without an answer.
    #[must_use]
    pub fn unknown(loss: Loss) -> Self {
        let message =
            format!("{}It is unknown whether the deletion can be undone; see `millrace backup list`.", loss.warning());
        Self { message, ..Self::default() }
    }
}

/// A restore point.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RestorePoint {
    /// Its short id, for `millrace restore --point`; `null` from a broker of an earlier release.
    pub id: Option<String>,
    /// Its path in the store, which also identifies it.
    pub path: String,
    /// It has all that was acknowledged before this time, in milliseconds since 1970.
    pub taken_at: i64,
    /// `scheduled`, `manual` or `named`; `null` from a broker of an earlier release.
    pub kind: Option<String>,
    /// The name of a named point.
    pub name: Option<String>,
    /// The end of its retention; `null` if it has none, like a named point. Thinning can delete a scheduled one earlier.
    pub expires_at: Option<i64>,
}
