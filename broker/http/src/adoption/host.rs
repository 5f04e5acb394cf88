//! Gives the jobs of `core/mirror/` this cluster, and runs the executor (rule E9).

use std::sync::Arc;
use std::time::Duration;

use actix_web::http::StatusCode;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_metadata::adoption::Link;
use millrace_metadata::{Command, CommandResult, Image};
use millrace_mirror::error::Error;
use millrace_mirror::executor::{self, Findings};
use millrace_mirror::host::Here;
use millrace_mirror::report::Reports;
use millrace_mirror::timing::Timing;
use millrace_node::host::is_executor;
use millrace_node::{Answer, Call};
use millrace_server::own_client::{cores, metadata};
use millrace_types::{ErrorCode, Now};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::connect::source;
use super::gather::{Executor, Wanted, gather};
use crate::caller::Caller;
use crate::error::ApiError;

/// The time between two looks at the link.
const POLL: Duration = Duration::from_secs(1);

/// The state of adoption on this broker.
#[derive(Default)]
pub(crate) struct Adoption {
    /// `None` unless this broker runs the executor.
    pub(super) executor: Mutex<Option<Executor>>,
    /// Held during a checked promotion. A second one could rely on a fence that the first then lifts.
    pub(super) promotion: tokio::sync::Mutex<()>,
    /// Each change in progress holds a clone.
    pub(super) changes: Arc<()>,
    pub(super) jobs: Mutex<super::job::Jobs>,
}

/// No ACL applies here, so the route must have checked its user.
impl Here for Caller {
    fn now(&self) -> Now {
        self.shared.clock.now()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()> {
        Box::pin(sleep(time))
    }

    fn image(&self) -> Arc<Image> {
        self.shared.node.directory.image()
    }

    fn command(&self, command: Command) -> LocalBoxFuture<'_, CommandResult> {
        Box::pin(metadata::submit(&self.shared, command))
    }

    fn call(&self, call: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer> {
        Box::pin(async move { cores::call(&self.shared, Call::Routed(call)).map(Answer::routed).await })
    }

    fn reports(&self) -> LocalBoxFuture<'_, Reports> {
        Box::pin(gather(self, Wanted::default()).map(|gathered| gathered.reports))
    }
}

/// Runs the executor whenever the cluster has a link and this broker has that role.
pub(crate) async fn run(broker: Caller) {
    let has_role = |_: &Link| broker.shared.is_ready() && is_executor(&broker.shared.node.directory);
    let duty = || broker.image().link().cloned().filter(has_role);
    loop {
        let link = duty();
        let changed = async {
            while duty() == link {
                sleep(POLL).await;
            }
        };
        tokio::select! {
            () = changed => {}
            () = execute(&broker, link.as_ref()), if link.is_some() => {}
        }
        *broker.adoption.executor.lock() = None;
    }
}

async fn execute(broker: &Caller, link: Option<&Link>) {
    let publish = |findings: &Findings| {
        let (now, mut executor) = (broker.shared.clock.instant(), broker.adoption.executor.lock());
        let since = executor.take().and_then(|last| last.failing_since).unwrap_or(now);
        let failing_since = (!findings.errors.is_empty()).then_some(since);
        *executor = Some(Executor { link: link.cloned(), findings: findings.clone(), failing_since });
    };
    loop {
        match source(broker) {
            Ok(source) => executor::run(&source, broker, Timing::default(), &publish).await,
            Err(error) => publish(&Findings { errors: vec![error.message().to_owned()], ..Findings::default() }),
        }
        sleep(POLL).await;
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        match error {
            Error::Source(_) => Self::new(StatusCode::BAD_GATEWAY, "SOURCE_FAILED", error.to_string()),
            Error::Forbidden(..) => {
                Self::new(StatusCode::BAD_GATEWAY, "SOURCE_AUTHORIZATION_FAILED", error.to_string())
            }
            Error::Invalid(_) => Self::bad(&error),
            Error::NoLink => Self::new(StatusCode::CONFLICT, "NO_LINK", error.to_string()),
            Error::Refused(conditions) => Self::new(StatusCode::CONFLICT, "ADOPTION_REFUSED", conditions.join("\n")),
            Error::Here(error) if error.code == ErrorCode::UnknownTopicOrPartition => {
                Self::missing(error.code, error.message)
            }
            Error::Here(error) => Self::of_membership(error),
        }
    }
}
