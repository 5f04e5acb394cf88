//! Hosts the backups, the restore points and the broker's part in a restore (`core/backup/`).

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_ask::{Brokers, Clock};
pub use millrace_backup::restore::{Step, StepResult};
use millrace_backup::{BackupFolder, Error, Work, point, taken_at};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::Directory;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_cluster::keys::KeyRing;
use millrace_metadata::config::{LOG_DIR, REMOTE_STORE_URL};
use millrace_metadata::{Command, CommandResult, Topic};
use millrace_tier::{Call, Failure, Lane, Outcome, Request, StoreError};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{BrokerId, Now, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use utoipa::ToSchema;

use crate::caller::{Caller, Question};
use crate::caller_client::CallerClient;
use crate::error::{Reply, ServiceError, StatusCode};
use crate::host::Pool;
use crate::questions::{from_json, to_json};

const TAKE_POINT: &str = "take-point";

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
}

/// A restore point.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RestorePoint {
    /// Its path in the store, for `millrace restore --point`.
    pub path: String,
    /// It has all that was acknowledged before this time, in milliseconds since 1970.
    pub taken_at: i64,
}

/// The request for a restore point.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PointOrder {
    /// A point from this time or later suffices, so the request can be repeated. By default the present time.
    pub since: Option<i64>,
}

struct Broker(Caller);

impl Clock for Broker {
    fn now(&self) -> Now {
        self.0.host.now()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()> {
        self.0.host.sleep(time)
    }
}

impl Brokers for Broker {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        Box::pin(async move { CallerClient::new(&self.0).ask(to, request).await })
    }
}

impl millrace_backup::Host for Broker {
    fn directory(&self) -> &Directory {
        &self.0.node.directory
    }

    fn is_executor(&self) -> bool {
        millrace_node::host::is_executor(self.directory())
    }

    fn command(&self, command: Command) -> LocalBoxFuture<'_, CommandResult> {
        self.0.host.submit(command)
    }

    fn call(&self, call: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer> {
        self.0.host.call(call)
    }

    fn store(&self, request: Request) -> LocalBoxFuture<'_, Outcome> {
        let (reply, outcome) = oneshot::channel();
        self.0.host.store(Call::new(Lane::Control, request, |outcome| drop(reply.send(outcome))));
        let stopping = || Err(StoreError { failure: Failure::Unavailable, cause: "it is stopping".to_owned() });
        Box::pin(async move { outcome.await.unwrap_or_else(|_| stopping()) })
    }

    fn work(&self, work: Work) -> LocalBoxFuture<'_, Option<Box<dyn Any + Send>>> {
        Box::pin(async { self.0.host.work(Pool::Blocking, work).await.ok() })
    }

    fn keys(&self) -> Option<(Arc<KeyRing>, [u8; 24])> {
        Some((self.0.host.keys()?, self.0.host.random()))
    }
}

fn refusal(error: Error) -> ServiceError {
    let (status, code) = match error {
        Error::Metadata(error) => return ServiceError::of_membership(error),
        Error::Store(StoreError { failure: Failure::Refused, .. }) => (StatusCode::CONFLICT, "KAFKA_STORAGE_ERROR"),
        Error::Store(_) | Error::Archive(_) | Error::Interrupted(_) => {
            (StatusCode::SERVICE_UNAVAILABLE, "KAFKA_STORAGE_ERROR")
        }
        Error::Missing(_) | Error::Refused(_) => (StatusCode::CONFLICT, "INVALID_REQUEST"),
        Error::NameTaken => (StatusCode::CONFLICT, "TOPIC_ALREADY_EXISTS"),
    };
    ServiceError::new(status, code, error.to_string())
}

/// Takes the backups and the restore points.
pub(crate) async fn run(broker: Caller) {
    millrace_backup::run(&Broker(broker)).await;
}

/// Takes one step of `millrace restore --from`.
pub fn restore_step(caller: Caller, step: Step) -> Reply<'static, StepResult> {
    Box::pin(async move {
        let (broker, changed) = (Broker(caller.as_broker()), |change| caller.changed(change));
        millrace_backup::restore::take_step(&broker, step, &changed).await.map_err(refusal)
    })
}

pub(crate) fn questions() -> Vec<Question> {
    let take = |caller: Caller, body: Bytes| async move {
        caller.require_on_cluster(Operation::Alter)?;
        Ok(to_json(&own_points(caller, Some(from_json(&body)?)).await?))
    };
    vec![Question::guarded(TAKE_POINT, take)]
}

/// Lists the restore points. With `order`, a broker takes one unless the store has it: this one, or for a witness the
/// first that holds data.
pub fn restore_points(caller: Caller, order: Option<PointOrder>) -> Reply<'static, RestorePoints> {
    let (directory, image) = (&caller.node.directory, caller.node.directory.image());
    let holds_data = |id: &BrokerId| image.broker(*id).is_some_and(millrace_metadata::Broker::holds_data);
    let other = image.brokers().keys().copied().find(|id| holds_data(id) && directory.is_reachable(*id));
    match (other.filter(|_| !holds_data(&caller.me())), order) {
        (Some(to), Some(order)) => {
            Box::pin(async move { from_json(&caller.question(to, TAKE_POINT, to_json(&order)).await?) })
        }
        (_, order) => own_points(caller, order),
    }
}

fn own_points(caller: Caller, order: Option<PointOrder>) -> Reply<'static, RestorePoints> {
    Box::pin(async move {
        let (broker, directory, now) = (Broker(caller.as_broker()), &caller.node.directory, caller.host.now().wall);
        let image = directory.image();
        let paths =
            if image.tiering().is_used() { BackupFolder::Points.list(&broker, &image).await } else { Ok(Vec::new()) };
        let (paths, problem) = match paths {
            // The order holds, and its sender asks again.
            Err(error @ Error::Store(StoreError { failure: Failure::Unavailable, .. })) if order.is_some() => {
                (Vec::new(), Some(error.to_string()))
            }
            paths => (paths.map_err(refusal)?, directory.store().points().problem),
        };
        let point = |path: String| Some(RestorePoint { taken_at: taken_at(&path)?, path });
        let points: Vec<_> = paths.into_iter().rev().filter_map(point).collect();
        let is_missing = |since: &Timestamp| points.iter().all(|point| point.taken_at < *since);
        if let Some(order) = order.filter(|order| is_missing(&order.since.unwrap_or(now)) || order.since.is_none()) {
            point::request(&broker, order.since.unwrap_or(now).min(now)).await.map_err(refusal)?;
            if order.since.is_none() {
                caller.changed("asked for a restore point".to_owned());
            }
        }
        let image = directory.image();
        let names = |is_meant: fn(&Topic) -> bool| {
            let topics = image.topics().filter(|topic| is_meant(topic));
            let visible = topics.filter(|topic| caller.may(Operation::Describe, ResourceType::Topic, &topic.name));
            visible.map(|topic| topic.name.to_string()).collect()
        };
        let untiered = names(|topic| topic.tiering.folder.is_none() && !topic.internal);
        let without_uploads = names(|topic| topic.settings.tier.as_ref().is_some_and(|tier| !tier.copies));
        let [store, data] =
            [REMOTE_STORE_URL.key, LOG_DIR.key].map(|key| image.local().config.value(key).unwrap_or_default());
        let here = std::path::Path::new(".");
        let is_store_local = !store.contains("://") && here.join(store).starts_with(here.join(data));
        Ok(RestorePoints { now, points, problem, untiered, without_uploads, is_store_local })
    })
}
