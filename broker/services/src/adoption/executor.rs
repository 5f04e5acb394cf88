//! Gives the jobs of `apps/adoption/core/` this cluster, and runs the executor (rule E9).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_host::ClusterAccess;
use millrace_metadata::adoption::Link;
use millrace_metadata::{Command, CommandResult, Image};
use millrace_mirror::executor::{self, Findings};
use millrace_mirror::host::{FenceLock, LocalCluster};
use millrace_mirror::report::Reports;
use millrace_mirror::timing::Timing;
use millrace_node::host::is_executor;
use millrace_types::BrokerId;

use super::connect::source;
use super::gather::{AdoptionQuery, Executor, LastRound, gather, rooms};
use crate::caller::Caller;

/// The time between two looks at the link.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// No ACL applies here, so the route must have checked its user.
impl ClusterAccess for Caller {
    fn image(&self) -> Arc<Image> {
        self.node.directory.image()
    }

    fn submit(&self, command: Command) -> LocalBoxFuture<'_, CommandResult> {
        self.host.submit(command)
    }

    fn call(&self, call: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer> {
        self.host.call(call)
    }
}

impl LocalCluster for Caller {
    fn reports(&self) -> LocalBoxFuture<'_, Reports> {
        Box::pin(async { gather(self, AdoptionQuery::default()).await.reports })
    }

    fn fence_lock(&self) -> &FenceLock {
        self.state()
    }

    fn is_returning(&self) -> LocalBoxFuture<'_, bool> {
        Box::pin(super::job_control::is_returning(self))
    }

    fn rooms(&self) -> LocalBoxFuture<'_, BTreeMap<BrokerId, u64>> {
        Box::pin(rooms(self))
    }
}

/// Runs the executor whenever the cluster has a link and this broker has that role.
pub(crate) async fn run(broker: Caller) {
    let has_role = |_: &Link| broker.host.is_ready() && is_executor(&broker.node.directory);
    let duty = || broker.image().link().cloned().filter(has_role);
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
            Ok(source) => executor::run(&*source, broker, Timing::default(), &publish).await,
            Err(error) => publish(&Findings { errors: vec![error.message().to_owned()], ..Findings::default() }),
        }
        broker.host.sleep(POLL_INTERVAL).await;
    }
}
