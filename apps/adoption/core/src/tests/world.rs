//! This cluster, with virtual time and a running executor.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::{HeldImports, Import, ImportResult};
use millrace_host::{Brokers, Clock, ClusterAccess};
use millrace_metadata::adoption::Adopted;
use millrace_metadata::config::BrokerConfig;
use millrace_metadata::membership::{FEATURE_LEVEL, MembershipChange};
use millrace_metadata::{Change, Command, CommandResult, Entry, Image, TopicIds, apply, plan};
use millrace_types::{BrokerId, Now, Offset, TopicPartition};

use super::kafka::Cluster;
use crate::executor::{Findings, run};
use crate::fetcher::tests::mirrored_with;
use crate::host::{FenceLock, LocalCluster};
use crate::report::{Report, Reports, newest};
use crate::timing::Timing;

pub(super) struct World {
    pub(super) kafka: Cluster,
    /// The last stable offset and the end of each topic's partition 0. No other partition has a report.
    pub(super) copied: RefCell<BTreeMap<&'static str, (Offset, Offset)>>,
    /// The epoch and the offset of the import that the coordinator has kept.
    imported: Cell<Option<(u64, Offset)>>,
    pub(super) import_answer: RefCell<RoutedAnswer>,
    pub(super) findings: RefCell<Findings>,
    /// Whether the source refuses the positions of the mirrors.
    pub(super) is_unconfirmed: Cell<bool>,
    pub(super) is_returning: Cell<bool>,
    fence_lock: FenceLock,
    image: RefCell<Arc<Image>>,
    ids: RefCell<TopicIds>,
    now: Cell<Now>,
}

impl World {
    /// The source has 10 records in `t` and in `out`, and the group is at 4. Only `t` has a mirror yet.
    pub(super) fn new() -> Self {
        Self::with(&[])
    }

    /// Like [`Self::new`], with these settings of the broker.
    pub(super) fn with(config: &[(&str, &str)]) -> Self {
        let kafka = Cluster::new(&["t", "out"], 10);
        kafka.borrow_mut().commit("g", "t", 4);
        Self {
            kafka,
            copied: RefCell::new([("t", (10, 10)), ("out", (10, 10))].into()),
            imported: Cell::default(),
            import_answer: RefCell::new(RoutedAnswer::Data(ImportResult::default().encode())),
            findings: RefCell::default(),
            is_unconfirmed: Cell::default(),
            is_returning: Cell::default(),
            fence_lock: FenceLock::default(),
            image: RefCell::new(mirrored_with("delete", BrokerConfig::new(config.iter().copied()).unwrap()).image()),
            ids: RefCell::new(TopicIds::new(2)),
            now: Cell::default(),
        }
    }

    /// Runs `test` beside the executor, from a second after its start.
    pub(super) fn run(&self, test: impl Future<Output = ()>) {
        self.run_with(&self.kafka, test);
    }

    /// Like [`Self::run`], with another source.
    pub(super) fn run_with(&self, source: &dyn Brokers, test: impl Future<Output = ()>) {
        let publish = |findings: &Findings| self.findings.borrow_mut().clone_from(findings);
        let mut executor = run(source, self, Timing::default(), &publish);
        let mut test = Box::pin(self.pass(1).then(|()| test));
        while executor.as_mut().now_or_never().is_none() && test.as_mut().now_or_never().is_none() {
            let Now { instant, wall } = self.now();
            assert!(wall < 600_000, "the test does not end");
            self.now.set(Now { instant: instant.after(Duration::from_millis(20)), wall: wall + 20 });
        }
    }

    pub(super) fn finalize(&self) {
        self.raise_level(FEATURE_LEVEL);
    }

    pub(super) fn raise_level(&self, level: u16) {
        let entry = Entry::new(vec![Change::Membership(MembershipChange::SetFeature(level))]);
        apply(Arc::make_mut(&mut self.image.borrow_mut()), &entry).unwrap();
    }

    pub(super) async fn pass(&self, seconds: u64) {
        self.sleep(Duration::from_secs(seconds)).await;
    }

    /// Sets the source's end of a topic, and ours.
    pub(super) fn ends(&self, topic: &'static str, theirs: Offset, ours: Offset) {
        self.kafka.borrow_mut().set_ends(topic, &[theirs]);
        self.copied.borrow_mut().insert(topic, (ours, ours));
    }

    pub(super) fn imported(&self) -> Option<Offset> {
        self.imported.get().map(|(_, offset)| offset)
    }

    pub(super) fn imported_epoch(&self) -> u64 {
        self.imported.get().unwrap().0
    }

    pub(super) fn adopted(&self, topic: &str) -> Arc<Adopted> {
        self.image().topic(topic).unwrap().adopted.clone().unwrap()
    }
}

impl Clock for World {
    fn now(&self) -> Now {
        self.now.get()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()> {
        let end = self.now().instant.after(time);
        Box::pin(std::future::poll_fn(move |_| if self.now().instant < end { Poll::Pending } else { Poll::Ready(()) }))
    }
}

impl ClusterAccess for World {
    fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.borrow())
    }

    fn submit(&self, command: Command) -> LocalBoxFuture<'_, CommandResult> {
        let planned = plan(&self.image(), &mut self.ids.borrow_mut(), command);
        planned.entry.inspect(|entry| apply(Arc::make_mut(&mut self.image.borrow_mut()), entry).unwrap());
        Box::pin(std::future::ready(planned.result))
    }

    fn call(&self, call: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer> {
        if let RoutedCall::ListImports { coordinator, .. } = call {
            let at = TopicPartition::new(self.image().topic("t").unwrap().id, 0);
            let held = |(epoch, _)| HeldImports { group: "g".into(), is_share: false, epochs: [(at, epoch)].into() };
            let held = self.imported.get().filter(|_| coordinator == 0).map(held);
            return Box::pin(std::future::ready(RoutedAnswer::Data(HeldImports::encode(held.as_slice()))));
        }
        if let RoutedCall::ImportTransactions(_, body) = &call {
            return Box::pin(std::future::ready(super::transactions::coordinate(body)));
        }
        let RoutedCall::Import { body, .. } = call else { panic!("{call:?}") };
        let import = Import::decode(&body).unwrap();
        if import.offsets.values().any(|(offset, _)| *offset < 0) {
            self.imported.set(self.imported.get().filter(|(epoch, _)| *epoch >= import.epoch));
        } else if self.imported.get().is_none_or(|(epoch, _)| epoch <= import.epoch) {
            self.imported.set(import.offsets.values().next().map(|(offset, _)| (import.epoch, *offset)));
        }
        Box::pin(std::future::ready(self.import_answer.borrow().clone()))
    }
}

impl LocalCluster for World {
    fn fence_lock(&self) -> &FenceLock {
        &self.fence_lock
    }

    fn is_returning(&self) -> LocalBoxFuture<'_, bool> {
        Box::pin(std::future::ready(self.is_returning.get()))
    }

    fn rooms(&self) -> LocalBoxFuture<'_, BTreeMap<BrokerId, u64>> {
        Box::pin(std::future::ready([(BrokerId(1), 1_000)].into()))
    }

    fn reports(&self) -> LocalBoxFuture<'_, Reports> {
        let image = self.image();
        let copied = self.copied.borrow();
        let reports = copied.iter().filter_map(|(name, &(stable, end))| {
            let topic = image.topic(name)?;
            Some(Report {
                partition: TopicPartition::new(topic.id, 0),
                epoch: 0,
                start: 0,
                stable,
                end,
                cut: (!topic.is_mirror()).then_some(end),
                aborted: Vec::new(),
                open: Vec::from_iter((stable < end).then_some((7, 0, stable))),
                source_end: None,
                equal_in: Some(0).filter(|_| !self.is_unconfirmed.get()),
                level_at: self.now().wall,
                copied_per_second: 0,
                added_per_second: 0,
                stop: self.adopted(name).stopped.get(&0).copied(),
                error: None,
                is_paused: false,
                at: Some(self.now().wall),
                confirmed_at: Some(self.now().wall),
            })
        });
        Box::pin(std::future::ready(newest(reports)))
    }
}
