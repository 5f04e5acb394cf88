//! Runs the jobs of `apps/backup/core/`, and finds the points that users name.

use millrace_backup::restore::{Step, StepResult};
use millrace_backup::{Backup, BackupFolder, Error, find_point, point, taken_at};
use millrace_host::Host;
use millrace_services::caller::Caller;
use millrace_services::error::{Reply, ServiceError, StatusCode};
use millrace_tier::{Failure, StoreError};
use millrace_types::{ErrorCode, Timestamp};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The most requests that read points at a time. The limit of open requests bounds those that wait.
const MAX_READERS: usize = 2;

struct Readers(Semaphore);

impl Default for Readers {
    fn default() -> Self {
        Self(Semaphore::new(MAX_READERS))
    }
}

/// No ACL applies here, so the service must check its user.
pub(super) struct Broker(Caller);

impl Broker {
    pub(super) fn of(caller: &Caller) -> Self {
        Self(caller.as_broker())
    }

    pub(super) fn host(&self) -> &dyn Host {
        &*self.0.host
    }

    /// Waits until this request may read points, each of which has all the cluster's metadata.
    pub(super) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        self.0.state::<Readers>().0.acquire().await.ok()
    }

    /// The paths of the points, the newest last.
    pub(super) async fn points(&self) -> Result<Vec<String>, Error> {
        let image = self.0.node.directory.image();
        if image.tiering().is_used() { BackupFolder::Points.list(self.host(), &image).await } else { Ok(Vec::new()) }
    }

    /// Returns the path of the point with the id, name or path `given`, or of the newest one `before` a time.
    pub(super) async fn find(&self, given: Option<&str>, before: Option<Timestamp>) -> Result<String, ServiceError> {
        if given.is_some() == before.is_some() {
            return Err(ServiceError::bad(&"give either `point` or `before`"));
        }
        let paths = self.points().await.map_err(refusal)?;
        let found = match given {
            Some(given) => find_point(paths.iter().rev(), given).map_err(refusal)?,
            None => paths.into_iter().rfind(|path| taken_at(path).is_some_and(|at| Some(at) <= before)),
        };
        found.ok_or_else(|| {
            let which = given.unwrap_or("before that time");
            missing(format!("the cluster has no restore point {which}; see `millrace backup list`"))
        })
    }

    pub(super) async fn read(&self, path: &str) -> Result<Backup, ServiceError> {
        let _turn = self.turn().await;
        point::read(self.host(), path).await.map_err(refusal)
    }
}

pub(super) fn missing(text: String) -> ServiceError {
    ServiceError::missing(ErrorCode::ResourceNotFound, text)
}

pub(super) fn refusal(error: Error) -> ServiceError {
    let (status, code) = match error {
        Error::Metadata(error) => return ServiceError::of_membership(error),
        Error::Store(StoreError { failure: Failure::Refused, .. }) => (StatusCode::CONFLICT, "KAFKA_STORAGE_ERROR"),
        Error::Store(_) | Error::Archive(_) | Error::Interrupted(_) => {
            (StatusCode::SERVICE_UNAVAILABLE, "KAFKA_STORAGE_ERROR")
        }
        Error::Missing(text) => return missing(text),
        Error::Refused(_) => (StatusCode::CONFLICT, "INVALID_REQUEST"),
        Error::NameTaken => (StatusCode::CONFLICT, "TOPIC_ALREADY_EXISTS"),
    };
    ServiceError::new(status, code, error.to_string())
}

/// Takes the backups and the restore points.
pub(crate) async fn run(broker: Caller) {
    millrace_backup::run(&*broker.host).await;
}

/// Takes one step of `millrace restore --from`.
pub fn restore_step(caller: Caller, step: Step) -> Reply<'static, StepResult> {
    Box::pin(async move {
        let changed = |change| caller.changed(change);
        millrace_backup::restore::take_step(&*caller.host, step, &changed).await.map_err(refusal)
    })
}
