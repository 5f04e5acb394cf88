//! Tells whether the deletion of a topic, or of its remote records, can be undone.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use millrace_backup::point::{EarlyEnd, is_store_local};
use millrace_metadata::Image;
use millrace_metadata::config::REMOTE_STORAGE_ENABLE;
use millrace_metadata::membership::Feature;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::shell::fill;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::broker::{Broker, refusal};
use super::contents::is_same;
use super::points::RestorePoint;
use crate::caller::Caller;
use crate::error::{ServiceError, StatusCode};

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
    const fn warning(self) -> &'static str {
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

    fn impossible(loss: Loss, cause: &str) -> Self {
        let message = format!("{}The deletion cannot be undone: {cause}.", loss.warning());
        Self { possible: Some(false), message, ..Self::default() }
    }

    fn of(loss: Loss, name: &str, point: RestorePoint, folder: &str, is_whole: bool, ends: &[EarlyEnd]) -> Self {
        let time =
            |at: i64| jiff::Timestamp::from_millisecond(at).map_or_else(|_| at.to_string(), |at| format!("{at:.0}"));
        let part = if is_whole { "the" } else { "only some of the" };
        let until = if ends.contains(&EarlyEnd::MorePoints) {
            "for now".to_owned()
        } else {
            format!("until {}", point.expires_at.map_or_else(|| "the point is deleted".to_owned(), time))
        };
        let caveat = EarlyEnd::warning(ends).map(|text| format!(" {text}")).unwrap_or_default();
        let id = millrace_backup::point_id(&point.path);
        let as_of = time(point.taken_at);
        let flag = if is_whole { "" } else { " --accept-loss" };
        let (target, rest) = match loss {
            Loss::Topic => ("", ". Later records do not return."),
            // `--replace` would also delete the newer records on the disks.
            Loss::RemoteRecords => (" --as NAME", ". Later records that have left the disks are lost."),
        };
        let message = format!(
            "{}The deletion can be undone {until}, with {part} records as of {as_of}: `millrace topic restore \
             TOPIC --point {id}{flag}{target}`{rest}{caveat}",
            loss.warning()
        );
        let message = fill(&message, &[("TOPIC", name), ("NAME", &format!("{name}-restored"))]);
        Self { possible: Some(true), point: Some(point), folder: Some(folder.to_owned()), message }
    }
}

/// Returns the outlook for the present topic `name`, or for the one that had `folder`. It is `None` for the remote records
/// of a topic that keeps its whole log on the disks.
///
/// Only a folder's last two points are spared from thinning. So a deletion asks again afterwards, with the folder.
pub fn undo_outlook(
    caller: Caller,
    name: String,
    loss: Loss,
    folder: Option<String>,
) -> LocalBoxFuture<'static, Option<UndoOutlook>> {
    Box::pin(async move {
        let image = caller.node.directory.image();
        let is_local = image
            .topic(&name)
            .is_some_and(|topic| topic.settings.tier.as_ref().is_none_or(|tier| tier.keeps_all_local));
        if loss == Loss::RemoteRecords && folder.is_none() && is_local {
            return None;
        }
        let found = caller.host.within(OUTLOOK_TIMEOUT, search(&caller, &name, loss, folder.as_deref())).await;
        Some(found.and_then(Result::ok).unwrap_or_else(|| UndoOutlook::unknown(loss)))
    })
}

/// An undo is refused while a broker has no store. The point stays meanwhile.
fn need_of_store(image: &Image) -> String {
    match image.brokers_without_store().first() {
        Some(id) => format!(
            " The command is refused until all brokers share the store, and broker {id} has none. So first stop them, \
             copy the store to a shared place, and start them with its remote.store.url."
        ),
        None if is_store_local(image) => " If other brokers join, the undo needs a store that all share.".to_owned(),
        None => String::new(),
    }
}

async fn search(caller: &Caller, name: &str, loss: Loss, wanted: Option<&str>) -> Result<UndoOutlook, ServiceError> {
    let broker = Broker::of(caller);
    let image = caller.node.directory.image();
    let topic = image.topic(name).filter(|_| wanted.is_none());
    if (topic.is_none() && wanted.is_none()) || !caller.may(Operation::Describe, ResourceType::Topic, name) {
        return Ok(UndoOutlook::unknown(loss));
    }
    if topic.is_some_and(|topic| topic.tiering.folder.is_none() && topic.tiering.gone_folder == 0) {
        return Ok(UndoOutlook::impossible(loss, "the topic has no backup"));
    }
    if !image.membership().supports(Feature::Undo) {
        return Ok(UndoOutlook::impossible(loss, "the cluster's upgrade is not finalized"));
    }
    let is_original = topic.is_some_and(|topic| topic.tiering.folder.as_ref().is_none_or(|own| own.source.is_none()));
    let paths = broker.points().await.map_err(refusal)?;
    for path in paths.iter().rev() {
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
                // The time in the path is later after a clock that was ahead, but the point expires by its own.
                let found = RestorePoint::taken_at(path, point.taken_at, &image);
                let ends = EarlyEnd::of(path, &paths, is_store_local(&image));
                let is_brief =
                    saved.retention_ms().is_some_and(|limit| limit < millrace_backup::point::retention(&image));
                let mut outlook = UndoOutlook::of(loss, name, found, folder, is_whole, &ends);
                if is_brief {
                    outlook.message += " Records past the topic's retention need --config retention.ms=-1.";
                }
                outlook.message += &need_of_store(&image);
                return Ok(outlook);
            }
            // The topic is younger than this point.
            _ if is_original && point.topics.iter().all(|saved| saved.name != name) => break,
            _ => {}
        }
    }
    // Any broker may be taking a point, and it is listed only after its uploads.
    let cause = "no restore point has the topic's records. Only one that is being taken right now may still get them; \
                 see `millrace backup list`";
    Ok(UndoOutlook::impossible(loss, cause))
}
