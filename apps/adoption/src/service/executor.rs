//! Gives the jobs of `apps/adoption/core/` this cluster, and runs the executor (rule E9).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_host::{Clock, ClusterAccess};
use millrace_metadata::adoption::Link;
use millrace_metadata::{Command, CommandResult, Image};
use millrace_mirror::executor::{self, Findings};
use millrace_mirror::host::{FenceLock, LocalCluster};
use millrace_mirror::report::Reports;
use millrace_mirror::timing::Timing;
use millrace_services::caller::Caller;
use millrace_types::{BrokerId, Now};

use super::connect::source;
use super::gather::{AdoptionQuery, Executor, LastRound, gather, rooms};

/// The time between two looks at the link.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// This cluster, as the jobs see it. No ACL applies here, so the route must have checked its user.
pub(super) struct Here<'a>(pub(super) &'a Caller);

impl Clock for Here<'_> {
    fn now(&self) -> Now {
        self.0.host.now()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()> {
        self.0.host.sleep(time)
    }
}

impl ClusterAccess for Here<'_> {
    fn image(&self) -> Arc<Image> {
        self.0.host.image()
    }

    fn submit(&self, command: Command) -> LocalBoxFuture<'_, CommandResult> {
        self.0.host.submit(command)
    }

    fn call(&self, call: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer> {
        self.0.host.call(call)
    }
}

impl LocalCluster for Here<'_> {
    fn reports(&self) -> LocalBoxFuture<'_, Reports> {
        Box::pin(async { gather(self.0, AdoptionQuery::default()).await.reports })
    }

    fn fence_lock(&self) -> &FenceLock {
        self.0.state()
    }

    fn is_returning(&self) -> LocalBoxFuture<'_, bool> {
        Box::pin(super::job_control::is_returning(self.0))
    }

    fn rooms(&self) -> LocalBoxFuture<'_, BTreeMap<BrokerId, u64>> {
        Box::pin(rooms(self.0))
    }
}

/// Runs the executor whenever the cluster has a link and this broker has that role.
pub(crate) async fn run(broker: Caller) {
    let has_role = |_: &Link| broker.host.is_ready() && broker.host.is_executor();
    let duty = || broker.host.image().link().cloned().filter(has_role);
    loop {
        let link = duty();
        let changed = async {
            while duty() == link {
                broker.host.sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = changed => {}
            () = execute(&broker, link.as_ref()), if link.is_some() => {}
        }
        *broker.state::<LastRound>().lock() = None;
    }
}

async fn execute(broker: &Caller, link: Option<&Link>) {
    let publish = |findings: &Findings| {
        let now = broker.host.instant();
        let mut executor = broker.state::<LastRound>().lock();
        let since = executor.take().and_then(|last| last.failing_since).unwrap_or(now);
        let failing_since = (!findings.errors.is_empty()).then_some(since);
        *executor = Some(Executor { link: link.cloned(), findings: findings.clone(), failing_since });
    };
    loop {
        match source(broker) {
            Ok(source) => executor::run(&*source, &Here(broker), Timing::default(), &publish).await,
            Err(error) => publish(&Findings { errors: vec![error.message().to_owned()], ..Findings::default() }),
        }
        broker.host.sleep(POLL_INTERVAL).await;
    }
}
