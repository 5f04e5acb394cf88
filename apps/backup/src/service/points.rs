//! Lists, orders and deletes restore points, and erases topics from them.

use std::time::Duration;

use bytes::Bytes;
use millrace_backup::point::{self, EarlyEnd};
use millrace_backup::{Backup, Error, PointKind, taken_at};
use millrace_metadata::membership::Feature;
use millrace_metadata::{Image, Topic};
use millrace_node::host::executor;
use millrace_services::caller::{Caller, Question};
use millrace_services::error::{Reply, ServiceError, StatusCode};
use millrace_services::questions::{from_json, to_json};
use millrace_services::undo::RestorePoint;
use millrace_tier::{Failure, StoreError};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{BrokerId, Instant};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::broker::{Broker, refusal};
use super::contents::{left_out, without_deliveries};

const TAKE_POINT: &str = "take-point";
const ERASE_TOPIC: &str = "erase-topic";
const SCHEDULED: &str = "scheduled";

/// The time for which one request waits for an erasure, and the time between two looks at it.
const ERASE_WAIT: Duration = Duration::from_secs(5);
const ERASE_POLL: Duration = Duration::from_millis(5);

/// An ordered point waits this long for the next request of its command, whatever the retention.
const ORDER_WAIT: Duration = Duration::from_secs(30);

/// The restore points in the store.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RestorePoints {
    /// The broker's time, in milliseconds since 1970.
    pub now: i64,
    /// The points, the newest first. If the store is unavailable, the answer to an order has none, and `problem` says
    /// so.
    pub points: Vec<RestorePoint>,
    /// Why this broker's last attempt has failed, or why its present one waits; `null` if neither.
    #[serde(rename = "trouble")]
    pub problem: Option<String>,
    /// The topics that are not tiered. They are empty after a restore.
    pub untiered: Vec<String>,
    /// The topics with `remote.log.copy.disable`. A restore has only their uploaded records.
    pub without_uploads: Vec<String>,
    /// Whether the store is in the broker's data directory, so that the points are lost with it.
    pub is_store_local: bool,
    /// For an order whose point is published: the partitions whose newest records it lacks, each with the cause.
    #[serde(default)]
    pub left_out: Vec<String>,
    /// For such an order: the share groups of which the point has only start offsets.
    #[serde(default)]
    pub without_deliveries: Vec<String>,
    /// For such an order: the causes that can end the point before its expiry, as a sentence; `null` if none can.
    #[serde(default)]
    pub early_end: Option<String>,
}

pub(super) fn point_of(path: &str, image: &Image) -> RestorePoint {
    point_taken_at(path, taken_at(path).unwrap_or_default(), image)
}

pub(super) fn point_taken_at(path: &str, taken_at: i64, image: &Image) -> RestorePoint {
    let (kind, name) = match PointKind::of(path) {
        PointKind::Scheduled => (SCHEDULED, None),
        PointKind::Manual => ("manual", None),
        PointKind::Named(name) => ("named", Some(name.to_owned())),
    };
    // A retention that ends beyond the calendar means for ever.
    let expires_at = taken_at
        .checked_add(point::retention(image))
        .filter(|at| name.is_none() && jiff::Timestamp::from_millisecond(*at).is_ok());
    RestorePoint {
        id: Some(millrace_backup::point_id(path)),
        path: path.to_owned(),
        taken_at,
        kind: Some(kind.to_owned()),
        name,
        expires_at,
    }
}

/// The request for a restore point.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PointOrder {
    /// A point from this time or later suffices, so the request can be repeated. By default the present time.
    pub since: Option<i64>,
    /// A name, with which the point stays until it is deleted.
    // Earlier releases refuse the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

impl PointOrder {
    /// Whether `point` fulfils this order. A scheduled one does not, since thinning may delete it soon.
    #[must_use]
    pub fn is_met_by(&self, point: &RestorePoint) -> bool {
        self.since.is_some_and(|since| point.taken_at >= since)
            && point.kind.as_deref() != Some(SCHEDULED)
            && (self.name.is_none() || self.name == point.name)
    }
}

/// The state of a topic's erasure from all points.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Erasure {
    /// The number of changed points; `null` while the erasure runs. Repeat the request then.
    pub points: Option<usize>,
    /// Whether the cluster has a topic of this name, which later points can have again.
    pub exists: bool,
}

pub(crate) fn questions() -> Vec<Question> {
    let take = |caller: Caller, body: Bytes| async move {
        caller.require_on_cluster(Operation::Alter)?;
        Ok(to_json(&own_points(caller, Some(from_json(&body)?)).await?))
    };
    let erase = |caller: Caller, body: Bytes| async move {
        caller.require_on_cluster(Operation::Alter)?;
        let topic: String = from_json(&body)?;
        Ok(to_json(&erase_here(&caller, &topic).await?))
    };
    vec![Question::guarded(TAKE_POINT, take), Question::guarded(ERASE_TOPIC, erase)]
}

/// The executor, if it is another broker. Before the finalization, this broker refuses an order that `is_new`.
fn other_executor(caller: &Caller, is_new: bool) -> Option<BrokerId> {
    let is_understood = !is_new || caller.node.directory.image().membership().supports(Feature::Undo);
    executor(&caller.node.directory).filter(|id| is_understood && *id != caller.me())
}

/// Lists the restore points. With `order`, the executor takes one unless the store has it.
pub fn restore_points(caller: Caller, order: Option<PointOrder>) -> Reply<'static, RestorePoints> {
    let Some(to) = order.as_ref().and_then(|order| other_executor(&caller, order.name.is_some())) else {
        return own_points(caller, order);
    };
    Box::pin(async move {
        let error = match caller.question(to, TAKE_POINT, to_json(&order)).await {
            Ok(answer) => return from_json(&answer),
            Err(error) => error,
        };
        let holds_data =
            caller.node.directory.image().broker(caller.me()).is_some_and(millrace_metadata::Broker::holds_data);
        match error.status() {
            // With logins or ACLs, brokers relay no change unless they authenticate each other.
            StatusCode::FORBIDDEN if holds_data => own_points(caller, order).await,
            // The sender asks again, and then reaches the next executor.
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT
                if order.as_ref().is_some_and(|order| order.since.is_some()) =>
            {
                Ok(RestorePoints { problem: Some(error.message().to_owned()), ..without_points(&caller) })
            }
            _ => Err(error),
        }
    })
}

fn own_points(caller: Caller, order: Option<PointOrder>) -> Reply<'static, RestorePoints> {
    Box::pin(async move {
        let broker = Broker::of(&caller);
        let directory = &caller.node.directory;
        let now = caller.host.now().wall;
        let (paths, mut problem) = match broker.points().await {
            // The order holds, and its sender asks again.
            Err(error @ Error::Store(StoreError { failure: Failure::Unavailable, .. })) if order.is_some() => {
                (Vec::new(), Some(error.to_string()))
            }
            paths => (paths.map_err(refusal)?, directory.store().points().problem),
        };
        let image = directory.image();
        let mut answer = without_points(&caller);
        let newest_first = paths.iter().rev().filter(|path| taken_at(path).is_some());
        let mut points: Vec<_> = newest_first.map(|path| point_of(path, &image)).collect();
        let await_until = |until| directory.store().note_points(|status| status.orders.awaited_until = until);
        if let Some((path, found)) = ordered_point(&broker, order.as_ref(), &mut points).await? {
            answer.early_end = EarlyEnd::warning(&EarlyEnd::of(&path, &paths, answer.is_store_local));
            answer.left_out = left_out(&caller, &found);
            answer.without_deliveries = without_deliveries(&caller, &found);
            await_until(Instant::ZERO);
        } else if let Some(PointOrder { since, name }) = order {
            await_until(caller.host.instant().after(ORDER_WAIT));
            match point::request(broker.host(), since.unwrap_or(now).min(now), name.as_deref()).await {
                Err(Error::Interrupted(cause)) => problem = Some(cause),
                result => result.map_err(refusal)?,
            }
            if since.is_none() {
                let named = name.map(|name| format!(" named {name}")).unwrap_or_default();
                caller.changed(format!("asked for a restore point{named}"));
            }
        }
        Ok(RestorePoints { now, points, problem, ..answer })
    })
}

/// Returns the path and content of the point that fulfils `order`. One that has expired meanwhile leaves `points`.
async fn ordered_point(
    broker: &Broker,
    order: Option<&PointOrder>,
    points: &mut Vec<RestorePoint>,
) -> Result<Option<(String, Backup)>, ServiceError> {
    while let Some(at) = order.and_then(|order| points.iter().position(|point| order.is_met_by(point))) {
        match broker.read(&points[at].path).await {
            Err(error) if error.status() == StatusCode::NOT_FOUND && points[at].name.is_none() => _ = points.remove(at),
            read => return read.map(|found| Some((points[at].path.clone(), found))),
        }
    }
    Ok(None)
}

fn without_points(caller: &Caller) -> RestorePoints {
    let image = caller.node.directory.image();
    let now = caller.host.now().wall;
    let names = |is_meant: fn(&Topic) -> bool| {
        let topics = image.topics().filter(|topic| is_meant(topic));
        let visible = topics.filter(|topic| caller.may(Operation::Describe, ResourceType::Topic, &topic.name));
        visible.map(|topic| topic.name.to_string()).collect()
    };
    let untiered = names(|topic| topic.tiering.folder.is_none() && !topic.internal);
    let without_uploads = names(|topic| topic.settings.tier.as_ref().is_some_and(|tier| !tier.copies));
    let is_store_local = millrace_backup::point::is_store_local(&image);

    RestorePoints {
        now,
        points: Vec::new(),
        problem: None,
        untiered,
        without_uploads,
        is_store_local,
        left_out: Vec::new(),
        without_deliveries: Vec::new(),
        early_end: None,
    }
}

/// Deletes the point with the id, name or path `given`, and returns it.
pub fn delete_point(caller: Caller, given: String) -> Reply<'static, RestorePoint> {
    Box::pin(async move {
        let broker = Broker::of(&caller);
        let path = broker.find(Some(&given), None).await?;
        point::delete(broker.host(), &path).await.map_err(refusal)?;
        caller.changed(format!("deleted the restore point {path}"));
        Ok(point_of(&path, &caller.node.directory.image()))
    })
}

/// Lets the executor erase each topic with this name from all points.
pub fn erase_topic(caller: Caller, topic: String) -> Reply<'static, Erasure> {
    Box::pin(async move {
        let Some(to) = other_executor(&caller, true) else { return erase_here(&caller, &topic).await };
        caller.require(Operation::Delete, ResourceType::Topic, &topic)?;
        let advice = format!("Only broker {to} can erase a topic. --admin reaches it directly.");
        let answer = caller.question(to, ERASE_TOPIC, to_json(&topic)).await;
        from_json(
            &answer.map_err(
                |error| if error.status() == StatusCode::FORBIDDEN { error.with_line(&advice) } else { error },
            )?,
        )
    })
}

async fn erase_here(caller: &Caller, topic: &str) -> Result<Erasure, ServiceError> {
    caller.require(Operation::Delete, ResourceType::Topic, topic)?;
    let broker = Broker::of(caller);
    let image = caller.node.directory.image();
    let exists = image.topic(topic).is_some();
    let until = caller.host.instant().after(ERASE_WAIT);
    if !image.tiering().is_used() {
        return Ok(Erasure { points: Some(0), exists });
    }
    let mut points = point::erase(broker.host(), topic).map_err(refusal)?;
    // The erasure goes on if the sender leaves.
    caller.changed(format!("asked to erase topic {topic} from all restore points"));
    while points.is_none() && caller.host.instant() < until {
        caller.host.sleep(ERASE_POLL).await;
        points = point::erase(broker.host(), topic).map_err(refusal)?;
    }
    Ok(Erasure { points, exists })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_order_waits_for_its_own_kind_of_point_and_suits_an_earlier_release() {
        let points = [(Some("scheduled"), None), (None, None), (Some("manual"), None), (Some("named"), Some("a"))];
        let points: [RestorePoint; 4] = points.map(|(kind, name)| {
            serde_json::from_value(json!({"path": "", "taken_at": 5, "kind": kind, "name": name})).unwrap()
        });
        let met = |since, name| {
            let order = PointOrder { since: Some(since), name };
            points.each_ref().map(|point| order.is_met_by(point))
        };
        assert_eq!(met(5, None), [false, true, true, true]);
        assert_eq!(met(5, Some("a".to_owned())), [false, false, false, true]);
        assert_eq!(met(6, None), [false; 4]);
        assert_eq!(json!(PointOrder::default()), json!({"since": null}));
    }
}
