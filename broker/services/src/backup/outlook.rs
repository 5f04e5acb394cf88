//! Tells whether the deletion of a topic can be undone.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use millrace_metadata::membership::Feature;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::broker::{Broker, refusal};
use super::contents::is_same;
use super::points::RestorePoint;
use crate::caller::Caller;
use crate::error::{ServiceError, StatusCode};

/// The longest search for the point. A deletion waits for two at most.
pub const OUTLOOK_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether, and until when, the deletion of a topic can be undone.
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
    pub fn unknown() -> Self {
        let message = "It is unknown whether the deletion can be undone; see `millrace backup list`.".to_owned();
        Self { message, ..Self::default() }
    }

    fn impossible(cause: &str) -> Self {
        Self { possible: Some(false), message: format!("The deletion cannot be undone: {cause}."), ..Self::default() }
    }

    fn of(name: &str, point: RestorePoint, folder: &str, is_whole: bool) -> Self {
        let time =
            |at: i64| jiff::Timestamp::from_millisecond(at).map_or_else(|_| at.to_string(), |at| format!("{at:.0}"));
        let part = if is_whole { "the" } else { "only some of the" };
        let until = point.expires_at.map_or_else(|| "the named point is deleted".to_owned(), time);
        let (path, as_of, flag) = (&point.path, time(point.taken_at), if is_whole { "" } else { " --accept-loss" });
        let message = format!(
            "The deletion can be undone until {until}, with {part} records as of {as_of}: `millrace topic restore {name} \
             --point {path}{flag}`"
        );
        Self { possible: Some(true), point: Some(point), folder: Some(folder.to_owned()), message }
    }
}

/// Returns the outlook for the present topic `name`, or for the one that had `folder`.
///
/// Only a topic's last point is spared from thinning. So a deletion asks again afterwards, with the folder.
pub fn undo_outlook(caller: Caller, name: String, folder: Option<String>) -> LocalBoxFuture<'static, UndoOutlook> {
    Box::pin(async move {
        let found = caller.host.within(OUTLOOK_TIMEOUT, search(&caller, &name, folder.as_deref())).await;
        found.and_then(Result::ok).unwrap_or_else(UndoOutlook::unknown)
    })
}

async fn search(caller: &Caller, name: &str, wanted: Option<&str>) -> Result<UndoOutlook, ServiceError> {
    let (broker, image) = (Broker::of(caller), caller.node.directory.image());
    let topic = image.topic(name).filter(|_| wanted.is_none());
    if topic.is_none() && wanted.is_none() {
        return Ok(UndoOutlook::unknown());
    }
    if topic.is_some_and(|topic| topic.tiering.folder.is_none() && topic.tiering.gone_folder == 0) {
        return Ok(UndoOutlook::impossible("the topic is not backed up"));
    }
    if !image.membership().supports(Feature::Undo) {
        return Ok(UndoOutlook::impossible("the cluster's upgrade is not finalized"));
    }
    let is_original = topic.is_some_and(|topic| topic.tiering.folder.as_ref().is_none_or(|own| own.source.is_none()));
    for path in broker.points().await.map_err(refusal)?.iter().rev() {
        let point = match broker.read(path).await {
            Err(error) if error.status() == StatusCode::NOT_FOUND => continue,
            point => point?,
        };
        match point.saved(name) {
            Some((saved, folder)) if wanted == Some(folder) || topic.is_some_and(|topic| is_same(topic, saved)) => {
                let is_whole = point.lack(name).is_none();
                if !is_whole && !point.ends.contains_key(folder) {
                    break;
                }
                return Ok(UndoOutlook::of(name, RestorePoint::of(path, &image), folder, is_whole));
            }
            // The topic is younger than this point.
            _ if is_original && point.topics.iter().all(|saved| saved.name != name) => break,
            _ => {}
        }
    }
    Ok(UndoOutlook::impossible("no restore point has the topic's records"))
}
