//! Two clusters with one partition each, and real metadata.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, pending, ready};
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_fake::Kafka;
use millrace_host::{Clock, ClusterAccess};
use millrace_metadata::adoption::{AdoptionCommand, Carried, Promotion};
use millrace_metadata::membership::{FEATURE_LEVEL, MembershipChange};
use millrace_metadata::{Change, Command, CommandResult, Entry, Image, TopicIds, apply, plan};
use millrace_protocol::{BatchBuilder, BatchHeader, Codec, RawRecord, RecordFields, marker_batch};
use millrace_types::{BrokerId, Marker, Now, Offset, Producer, TopicPartition, TransactionFlow, TransactionOutcome};

use crate::error::Result;
use crate::fetcher::tests::mirrored;
use crate::host::{FenceLock, LocalCluster};
use crate::job::{Job, Progress};
use crate::readiness::Condition;
use crate::report::{Report, Reports};
use crate::tests::kafka::Cluster;
use crate::timing::Timing;

/// The producer of all transactions.
const WRITER: i64 = 1;

/// Appends a batch for each word. `a1+b-` has a value of key `a` and a tombstone of `b`. `?` begins a committed
/// batch and `!` an aborted one. `|` is a marker, `$` one that says commit, and `.` a gap.
pub(super) fn write(kafka: &mut Kafka, script: &str) {
    let log = kafka.log("t", 0);
    for word in script.split_whitespace() {
        let mut builder = BatchBuilder::new(0, Codec::Lz4);
        if word == "." {
            log.end += 1;
        } else if word == "|" || word == "$" {
            let producer = Producer { id: WRITER, epoch: 0 };
            let outcome = if word == "$" { TransactionOutcome::Commit } else { TransactionOutcome::Abort };
            let marker =
                Marker { producer, outcome, flow: TransactionFlow::V1, coordinator_epoch: 0, decided_at: None };
            log.append(&marker_batch(&marker, 0).unwrap());
        } else {
            if word.starts_with(['?', '!']) {
                builder = builder.producer(WRITER, 0, 0).transactional();
                log.aborted.extend(word.starts_with('!').then_some((WRITER, log.end)));
            }
            for record in word.trim_start_matches(['?', '!']).split('+').map(str::as_bytes) {
                let value = Some(&record[1..]).filter(|value| value != b"-");
                let headers = [(record, None)].into_iter();
                builder.append(record[0].into(), &RecordFields { key: Some(&record[..1]), value, headers });
            }
            log.append(&builder.build().unwrap());
        }
    }
}

/// Returns all records, and checks their timestamps and headers.
pub(super) fn script(kafka: &Kafka) -> String {
    let mut words = Vec::new();
    for bytes in kafka.topics[0].logs[0].batches.values() {
        let header = BatchHeader::parse(bytes).unwrap();
        let mut rest = &*header.plain_records(bytes, 1 << 20).unwrap();
        while !header.is_control()
            && let Ok(record) = RawRecord::take(&mut rest)
        {
            let word = [record.key.unwrap(), record.value.unwrap_or(b"-")].concat();
            assert_eq!(header.timestamp_of(&record), i64::from(word[0]));
            assert_eq!(record.headers().unwrap().next(), Some(Ok((Some(&word[..]), None))));
            words.push(String::from_utf8(word).unwrap());
        }
    }
    words.join(" ")
}

/// Removes the batch that ends at `last`.
pub(super) fn remove(kafka: &mut Kafka, last: Offset) {
    kafka.log("t", 0).batches.remove(&last);
}

pub(super) struct World {
    pub(super) ours: Cluster,
    pub(super) theirs: Cluster,
    pub(super) steps: RefCell<Vec<Progress>>,
    pub(super) waived: Vec<Condition>,
    /// Runs at the next pause of the job.
    pub(super) meanwhile: Cell<fn(&World)>,
    fence_lock: FenceLock,
    image: RefCell<Arc<Image>>,
    now: Cell<Now>,
    cut: Option<Offset>,
}

impl World {
    pub(super) fn new(policy: &str, ours: &str, theirs: &str, cut: Option<Offset>) -> Self {
        let [ours, theirs] = [ours, theirs].map(|script| {
            let mut cluster = Cluster::new(&["t"], 0);
            let kafka = cluster.get_mut();
            kafka.is_strict = true;
            kafka.has_new_group_apis = true;
            kafka.fetch_batches = Some(3);
            // A batch has room for three records.
            kafka.configure(&[("max.message.bytes", "140")]);
            write(kafka, script);
            cluster
        });
        let image = RefCell::new(mirrored(policy).image());
        let world = Self {
            ours,
            theirs,
            steps: RefCell::default(),
            waived: Vec::new(),
            meanwhile: Cell::new(|_| {}),
            fence_lock: FenceLock::default(),
            image,
            now: Cell::default(),
            cut,
        };
        if cut.is_some() {
            let order = AdoptionCommand::Promote(vec![world.image().topic("t").unwrap().id], Promotion::Checked);
            world.submit(Command::Adoption(order)).now_or_never();
        }
        world
    }

    /// Promotes the mirror, and carries the transaction from `first` on.
    pub(super) fn carrying(self, first: Offset, cut: Offset) -> Self {
        let open = vec![Carried { partition: 0, producer: WRITER, offsets: first..cut }];
        let topics = vec![(self.image().topic("t").unwrap().id, open)];
        self.finalize();
        self.decide(AdoptionCommand::Carry { topics, kind: Promotion::Checked, read: 1 });
        self.theirs.borrow_mut().takes_any_first_sequence = true;
        Self { cut: Some(cut), ..self }
    }

    pub(super) fn finalize(&self) {
        let entry = Entry::new(vec![Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL))]);
        apply(Arc::make_mut(&mut self.image.borrow_mut()), &entry).unwrap();
    }

    pub(super) fn decide(&self, command: AdoptionCommand) {
        crate::change::propose(self, command).now_or_never().unwrap().unwrap();
    }

    /// Returns `None` if the job is killed.
    pub(super) fn run(
        &self,
        job: impl for<'a> Fn(Job<'a>, Option<&'a [String]>) -> LocalBoxFuture<'a, Result<()>>,
    ) -> Option<Result<()>> {
        let progress = &|step| self.steps.borrow_mut().push(step);
        job(
            Job {
                source: &self.theirs,
                ours: &self.ours,
                here: self,
                progress,
                timing: Timing::default(),
                waived: &self.waived,
            },
            None,
        )
        .now_or_never()
    }

    pub(super) fn has_warned(&self, part: &str) -> bool {
        self.has_warning(|text| text.contains(part))
    }

    pub(super) fn has_warning(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        self.steps.borrow().iter().any(|step| matches!(step, Progress::Warning(text) if is_wanted(text)))
    }
}

impl Clock for World {
    fn now(&self) -> Now {
        self.now.get()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()> {
        self.now.update(|now| Now { instant: now.instant.after(time), wall: now.wall + 1 });
        self.meanwhile.replace(|_| {})(self);
        ready(()).boxed()
    }
}

impl ClusterAccess for World {
    fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.borrow())
    }

    fn submit(&self, command: Command) -> LocalBoxFuture<'_, CommandResult> {
        let planned = plan(&self.image(), &mut TopicIds::new(1), command);
        if let Some(entry) = &planned.entry {
            apply(Arc::make_mut(&mut self.image.borrow_mut()), entry).unwrap();
        }
        ready(planned.result).boxed()
    }

    fn call(&self, _: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer> {
        pending().boxed()
    }
}

impl LocalCluster for World {
    fn fence_lock(&self) -> &FenceLock {
        &self.fence_lock
    }

    fn is_returning(&self) -> LocalBoxFuture<'_, bool> {
        ready(false).boxed()
    }

    fn rooms(&self) -> LocalBoxFuture<'_, BTreeMap<BrokerId, u64>> {
        Box::pin(std::future::ready([(BrokerId(1), 1_000)].into()))
    }

    fn reports(&self) -> LocalBoxFuture<'_, Reports> {
        let partition = TopicPartition::new(self.image().topic("t").unwrap().id, 0);
        let end = self.ours.borrow().ends("t")[0];
        let report = Report {
            partition,
            epoch: 0,
            start: 0,
            stable: end,
            end,
            cut: self.cut,
            aborted: Vec::new(),
            open: Vec::new(),
            source_end: None,
            equal_in: Some(0),
            level_at: 0,
            copied_per_second: 0,
            added_per_second: 0,
            stop: None,
            error: None,
            is_paused: false,
            at: Some(self.now().wall),
            confirmed_at: Some(self.now().wall),
        };
        ready([(partition, report)].into()).boxed()
    }
}
