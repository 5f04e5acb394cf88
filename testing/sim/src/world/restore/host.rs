//! Hosts the backups and the restore points on each broker, and notes the facts that each point must have.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_backup::Backup;
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::Directory;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_cluster::keys::KeyRing;
use millrace_host::{Brokers, Clock, ClusterAccess, Job, Pool};
use millrace_metadata::{Command, CommandResult, Image};
use millrace_mirror::source::cluster_without_topics;
use millrace_node::Call;
use millrace_tier::point::PointCall;
use millrace_tier::{Outcome, Request};
use millrace_types::{Now, Timestamp};

use super::jobs::POSITIONS;
use super::points::is_consistent;
use crate::coverage::Case;
use crate::queue::Micros;
use crate::world::World;
use crate::world::host::Host;
use crate::world::line::{Line, Way};
use crate::world::tasks::Boxed;

pub(super) struct Broker {
    host: Host,
    /// The first true time at which the clock has shown each value.
    moments: RefCell<BTreeMap<Timestamp, Micros>>,
    /// The longest pause before a command. A point reads the latest metadata between its measurements.
    pause: Option<Micros>,
}

impl Broker {
    pub(super) fn new(host: &Host) -> Self {
        Self { host: host.clone(), moments: RefCell::default(), pause: None }
    }

    /// Notes that the point at `path` must have all that was acknowledged before its time.
    fn promise(&self, path: &str, bytes: &[u8]) -> Option<()> {
        let point = Backup::decode(bytes).ok()?;
        let path = path.to_owned();
        let began = *self.moments.borrow().get(&point.taken_at)?;
        self.host.handle.act(move |world| {
            let own = &mut world.restore;
            // With `remote.backup.all.enable`, a new cluster takes points before its restore begins.
            if is_consistent(&point) && !own.reuses_id && (own.truth.losses == 0 || point.generation > 0) {
                let facts = own.facts.iter().filter(|(at, _)| *at < began).map(|(_, fact)| *fact).collect();
                own.truth.promises.insert(path.clone(), facts);
                own.truth.books.insert(path.clone(), world.book.borrow().carried(began));
            }
            own.own_points.insert(path);
            world.history.coverage.count(Case::Point, true);
        });
        Some(())
    }
}

impl Clock for Broker {
    fn now(&self) -> Now {
        let now = self.host.now();
        self.moments.borrow_mut().entry(now.wall).or_insert_with(|| self.host.handle.micros());
        now
    }

    fn sleep(&self, time: Duration) -> Boxed<'_, ()> {
        self.host.sleep(time)
    }
}

impl Brokers for Broker {
    fn ask(&self, to: Target, request: RequestKind) -> Boxed<'_, Result<ResponseKind, ClientError>> {
        Box::pin(async {
            let line = Line::open(&self.host.handle, Way::Here).await;
            // Without the addresses of the brokers, the request fails too.
            let _unknown = cluster_without_topics(&line).await;
            line.ask(to, request).await
        })
    }
}

impl ClusterAccess for Broker {
    fn image(&self) -> Arc<Image> {
        self.host.directory.image()
    }

    fn submit(&self, command: Command) -> Boxed<'_, CommandResult> {
        Box::pin(async {
            if let Some(longest) = self.pause {
                self.host.handle.pause(longest).await;
            }
            self.host.send_command(command).await
        })
    }

    fn call(&self, call: RoutedCall) -> Boxed<'_, RoutedAnswer> {
        Box::pin(async move {
            // The connector gets the time for a record and its position between the measurements of their topics.
            if let RoutedCall::Point(partition, body) = &call
                && self.host.directory.image().topic(POSITIONS.0).is_some_and(|topic| topic.id == partition.topic)
                && matches!(PointCall::decode(body), Some(PointCall::Measure | PointCall::Cut(_)))
            {
                self.host.handle.pause(30_000).await;
            }
            self.host.send(Call::Routed(call)).await.routed()
        })
    }
}

impl millrace_host::Host for Broker {
    fn directory(&self) -> &Directory {
        &self.host.directory
    }

    fn is_executor(&self) -> bool {
        millrace_node::host::is_executor(&self.host.directory)
    }

    fn store(&self, request: Request) -> Boxed<'_, Outcome> {
        if let Request::Put(path, parts) = &request
            && path.contains("/points/")
        {
            self.promise(path, &parts.concat());
        }
        self.host.handle.store(self.host.process, request)
    }

    fn execute(&self, _: Pool, job: Job) {
        job();
    }

    fn keys(&self) -> Option<Arc<KeyRing>> {
        None
    }

    fn random(&self) -> [u8; 24] {
        [0; 24]
    }
}

impl World {
    /// Holds some markers back, so that a point meets a transaction which has only some of them.
    pub(in crate::world) fn marker_delay(&mut self) -> Option<Micros> {
        let percent = self.options.restore?.slow_marker_percent;
        self.fault_rng.chance(percent).then(|| self.fault_rng.between(1, 80_000))
    }

    /// Starts the jobs of the new process on machine `at`.
    pub(in crate::world) fn start_backups(&self, at: usize) {
        let Some(host) = self.host(at) else { return };
        if self.options.has_points() {
            let pause = self.options.restore.filter(|own| own.has_slow_points).map(|own| 2 * own.gap);
            let broker = Broker { pause, ..Broker::new(&host) };
            host.spawn(async move { millrace_backup::run(&broker).await });
        } else {
            host.directory.store().allow_purges(None);
        }
    }
}
