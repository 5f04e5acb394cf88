//! Tells whether the deletion of a topic, or of its remote records, can be undone.

use futures_util::future::LocalBoxFuture;
use millrace_backup::point::{EarlyEnd, is_store_local};
use millrace_metadata::Image;
use millrace_metadata::membership::Feature;
use millrace_services::app::Undo;
use millrace_services::caller::Caller;
use millrace_services::error::{ServiceError, StatusCode};
use millrace_services::undo::{Loss, OUTLOOK_TIMEOUT, RestorePoint, UndoOutlook};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::shell::fill;

use super::broker::{Broker, refusal};
use super::contents::is_same;
use super::points::point_taken_at;

fn impossible(loss: Loss, cause: &str) -> UndoOutlook {
    let message = format!("{}The deletion cannot be undone: {cause}.", loss.warning());
    UndoOutlook { possible: Some(false), message, ..UndoOutlook::default() }
}

fn possible(
    loss: Loss,
    name: &str,
    point: RestorePoint,
    folder: &str,
    is_whole: bool,
    ends: &[EarlyEnd],
) -> UndoOutlook {
    let time = |at: i64| jiff::Timestamp::from_millisecond(at).map_or_else(|_| at.to_string(), |at| format!("{at:.0}"));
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
    UndoOutlook { possible: Some(true), point: Some(point), folder: Some(folder.to_owned()), message }
}

/// The restore points in the store.
pub(crate) struct Points;

impl Undo for Points {
    fn outlook(
        &self,
        caller: Caller,
        name: String,
        loss: Loss,
        folder: Option<String>,
    ) -> LocalBoxFuture<'static, Option<UndoOutlook>> {
        undo_outlook(caller, name, loss, folder)
    }
}

/// Returns the outlook for the present topic `name`, or for the one that had `folder`. It is `None` for the remote records
/// of a topic that keeps its whole log on the disks.
///
/// Only a folder's last two points are spared from thinning. So a deletion asks again afterwards, with the folder.
fn undo_outlook(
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
        return Ok(impossible(loss, "the topic has no backup"));
    }
    if !image.membership().supports(Feature::Undo) {
        return Ok(impossible(loss, "the cluster's upgrade is not finalized"));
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
                let found = point_taken_at(path, point.taken_at, &image);
                let ends = EarlyEnd::of(path, &paths, is_store_local(&image));
                let is_brief =
                    saved.retention_ms().is_some_and(|limit| limit < millrace_backup::point::retention(&image));
                let mut outlook = possible(loss, name, found, folder, is_whole, &ends);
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
    Ok(impossible(loss, cause))
}
