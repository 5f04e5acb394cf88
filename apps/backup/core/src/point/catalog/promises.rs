//! Walks each promise of a time against each thing that can follow it. The point stays, or the promise named the cause.

use super::*;
use crate::format::{SavedEnd, SavedTopic};
use crate::mutation::{Mutation, assert_noticed};
use crate::point::EarlyEnd;
use crate::point::promise::MAX_PROMISED;

const DAY: i64 = 86_400_000;
/// The least time between two scheduled points.
const STEP: i64 = 10_000;
const MOST_POINTS: usize = MAX_PROMISED + MAX_SPARED + RECENT + SLOTS as usize + 1;

#[derive(Debug, Clone, Copy)]
enum Promise {
    /// `topic delete`, or the end of a topic's tiering. Both end the topic's folder.
    Deletion,
    DeletionOfEmptyTopic,
    /// One more point with the topic is listed after the command has ended.
    DeletionDuringPut,
    BackupCreate,
    NamedBackup,
}

const PROMISES: [Promise; 5] = [
    Promise::Deletion,
    Promise::DeletionOfEmptyTopic,
    Promise::DeletionDuringPut,
    Promise::BackupCreate,
    Promise::NamedBackup,
];

/// The remaining cause, a full disk, needs a real broker.
#[derive(Debug, Clone, Copy)]
enum Sequel {
    Quiet,
    Deletions,
    ManualPoints,
    Elections,
    SameNameAgain,
    BackupsOff,
    /// A restart or another executor, which knows only the store.
    NewCatalog,
    LowerRetention,
}

const SEQUELS: [Sequel; 8] = [
    Sequel::Quiet,
    Sequel::Deletions,
    Sequel::ManualPoints,
    Sequel::Elections,
    Sequel::SameNameAgain,
    Sequel::BackupsOff,
    Sequel::NewCatalog,
    Sequel::LowerRetention,
];

#[derive(Default)]
struct Cluster {
    now: Timestamp,
    epoch: i32,
    /// The name and the number of records of each folder.
    topics: BTreeMap<String, (&'static str, Offset)>,
    store: BTreeMap<String, Backup>,
    catalog: Catalog,
}

impl Cluster {
    fn create(&mut self, name: &'static str, records: Offset) -> String {
        let folder = format!("{name}-{}-{}/", self.now, self.topics.len());
        self.topics.insert(folder.clone(), (name, records));
        folder
    }

    fn point(&mut self, label: &str) -> String {
        self.now += STEP;
        let mut point = Backup { taken_at: self.now, ..Backup::default() };
        for (folder, &(name, end)) in &self.topics {
            point.topics.push(SavedTopic {
                name: name.to_owned(),
                partitions: 1,
                replication_factor: 1,
                overrides: BTreeMap::new(),
                retention: BTreeMap::new(),
                folder: Some(folder.clone()),
                mirror: false,
                copy_of: None,
                ancestors: Vec::new(),
            });
            let saved = SavedEnd { manifest: (self.epoch, 1), start: 0, end, undecided: None, needed: None };
            point.ends.extend((end > 0).then(|| (folder.clone(), BTreeMap::from([(0, saved)]))));
        }
        let path = format!("c/points/1-{:014}{label}-0.json", self.now);
        self.store.insert(path.clone(), point.clone());
        self.catalog.add(path.clone(), 0, point);
        path
    }

    fn prune(&mut self, retention: i64) {
        for path in self.catalog.expired(self.now, retention) {
            self.catalog.own.remove(&path);
            self.store.remove(&path);
        }
    }

    /// Takes a point with `count` new topics, and deletes them.
    fn churn(&mut self, name: &'static str, count: usize) -> String {
        let folders: Vec<_> = (0..count).map(|_| self.create(name, 1)).collect();
        let path = self.point("");
        self.topics.retain(|folder, _| !folders.contains(folder));
        path
    }

    fn early_ends(&self, path: &str) -> Vec<EarlyEnd> {
        EarlyEnd::of(path, &self.store.keys().cloned().collect::<Vec<_>>(), false)
    }

    /// Returns the point that the promise names, the causes that it names, and the folder that the point must pin.
    fn promise(&mut self, promise: Promise) -> (String, Vec<EarlyEnd>, String) {
        let folder = self.create("orders", Offset::from(!matches!(promise, Promise::DeletionOfEmptyTopic)));
        // The topic is older than its last points, and the next ones are no neighbours of another deletion.
        (0..3).for_each(|_| _ = self.point(""));
        let path = self.point(match promise {
            Promise::BackupCreate => "-manual",
            Promise::NamedBackup => "-named-a",
            Promise::Deletion | Promise::DeletionOfEmptyTopic | Promise::DeletionDuringPut => "",
        });
        let named = self.early_ends(&path);
        let later = match promise {
            Promise::Deletion | Promise::DeletionOfEmptyTopic => 0,
            Promise::DeletionDuringPut => 1,
            Promise::BackupCreate | Promise::NamedBackup => 3,
        };
        (0..later).for_each(|_| _ = self.point(""));
        self.topics.remove(&folder);
        (path, named, folder)
    }

    /// Returns the retention afterwards.
    fn go_on(&mut self, sequel: Sequel) -> i64 {
        for number in 0..MAX_SPARED + 50 {
            self.epoch += i32::from(matches!(sequel, Sequel::Elections));
            match sequel {
                Sequel::Deletions | Sequel::NewCatalog => self.churn("test", 1),
                Sequel::SameNameAgain => self.churn("orders", 1),
                Sequel::ManualPoints => self.point("-manual"),
                Sequel::BackupsOff => {
                    self.topics.clear();
                    self.point("")
                }
                Sequel::Quiet | Sequel::Elections | Sequel::LowerRetention => self.point(""),
            };
            if number % 50 == 0 {
                self.prune(DAY);
            }
        }
        if let Sequel::NewCatalog = sequel {
            self.catalog = Catalog::default();
            self.store.iter().for_each(|(path, point)| self.catalog.add(path.clone(), 0, point.clone()));
        }
        if let Sequel::LowerRetention = sequel { DAY / 48 } else { DAY }
    }
}

fn a_promise_holds_or_has_named_the_cause_of_its_end() {
    for earlier_deletions in [0, MAX_PROMISED - 4, MAX_PROMISED - 3] {
        for (promise, sequel) in PROMISES.into_iter().flat_map(|promise| SEQUELS.map(|sequel| (promise, sequel))) {
            let case = format!("{promise:?}, {sequel:?}, after {earlier_deletions} deletions");
            let mut cluster = Cluster::default();
            cluster.create("steady", 1);
            (0..earlier_deletions).for_each(|_| _ = cluster.churn("test", 1));
            let (path, named, folder) = cluster.promise(promise);
            let is_crowded = earlier_deletions + 3 >= MAX_PROMISED && !matches!(promise, Promise::NamedBackup);
            assert_eq!(named.contains(&EarlyEnd::MorePoints), is_crowded, "{case}");
            let retention = cluster.go_on(sequel);
            let cause = if retention < DAY { EarlyEnd::LowerRetention } else { EarlyEnd::MorePoints };
            let expiry = taken_at(&path).unwrap() + DAY;
            for now in [cluster.now, expiry] {
                cluster.now = now;
                cluster.prune(retention);
                assert!(cluster.store.len() <= MOST_POINTS, "{case}");
                let holds = cluster.store.contains_key(&path) && cluster.catalog.pins(&folder);
                assert!(holds || named.contains(&cause), "{case}");
            }
            cluster.now += 1;
            cluster.prune(retention);
            assert_eq!(cluster.store.contains_key(&path), matches!(promise, Promise::NamedBackup), "{case}");
        }
    }
}

#[test]
fn promises_hold_and_the_mutation_is_noticed() {
    a_promise_holds_or_has_named_the_cause_of_its_end();
    let scenario: fn() = a_promise_holds_or_has_named_the_cause_of_its_end;
    assert_noticed("point/catalog/promises.rs", &[(Mutation::ThinPromisedPoint, scenario)]);
}

#[test]
fn the_points_and_the_folders_that_they_pin_have_a_bound() {
    for per_day in [300, 3_000, 30_000] {
        let mut cluster = Cluster::default();
        let mut deleted = 0;
        let mut promised = 0;
        let mut most_points = 0;
        let mut most_folders = 0;
        let points_per_day = (2 * per_day).min(DAY / STEP);
        for number in 1..=2 * points_per_day {
            cluster.now = number * DAY / points_per_day - STEP;
            let due = number * per_day / points_per_day - deleted;
            let path = cluster.churn("test", usize::try_from(due).unwrap());
            deleted += due;
            // Pruning is slow in a test, and gives the same result when it is rarer.
            if number % 40 == 0 {
                cluster.prune(DAY);
                promised += i32::from(!cluster.early_ends(&path).contains(&EarlyEnd::MorePoints));
                most_points = most_points.max(cluster.store.len());
                most_folders = most_folders.max(cluster.store.values().map(|point| point.topics.len()).sum());
            }
        }
        let percent = 100 * i64::from(promised) / (2 * points_per_day / 40);
        println!("{per_day} deletions a day: {most_points} points, {most_folders} folders, {percent} % promised");
        assert!(most_points <= MOST_POINTS && most_folders <= 4 * MOST_POINTS);
        assert_eq!(percent == 100, per_day == 300);
    }
}
