//! The schedule of restore points, on one broker with virtual time and a store in memory.

use std::cell::{Cell, RefCell};
use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::Directory;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_cluster::keys::KeyRing;
use millrace_cluster::leaders::Hint;
use millrace_host::{Brokers, Clock, ClusterAccess, Host, Job, Pool};
use millrace_metadata::config::BrokerConfig;
use millrace_metadata::membership::{FEATURE_LEVEL, MembershipChange};
use millrace_metadata::{
    Broker, BrokerRole, Change, Command, CommandResult, CreateTopics, Entry, Image, LocalState, NewTopic, TopicIds,
    apply, plan,
};
use millrace_tier::point::{Extent, PointAnswer};
use millrace_tier::{Failure, MemoryStore, Outcome, PointStatus, Request, StoreError};
use millrace_types::{BrokerId, DirectoryId, Now, TopicPartition};

use crate::backup_folder::taken_at;
use crate::format::Backup;
use crate::writer::{POLL_INTERVAL, interval};

const ME: BrokerId = BrokerId(1);

struct World {
    directory: Directory,
    now: Cell<Now>,
    store: RefCell<MemoryStore>,
    is_store_down: Cell<bool>,
}

impl World {
    /// A cluster with one empty tiered partition. Release 0.1.3 has finalized it, and its broker runs a release with a
    /// higher feature level than this one.
    fn awaiting_finalization() -> Self {
        let release_level = FEATURE_LEVEL + 1;
        let broker = Broker {
            id: ME,
            rack: None,
            endpoints: Vec::new(),
            directory: DirectoryId::from_u128(1),
            incarnation: 1,
            role: BrokerRole::Data,
            peer: None,
            feature_level: release_level,
            policy: [].into(),
        };
        let config =
            BrokerConfig::new([("remote.store.url", "s3://bucket"), ("remote.backup.retention.ms", "0")]).unwrap();
        let mut image = Image::new(LocalState { broker: Some(ME), config, release_level });
        let genesis = Change::Genesis { cluster_id: "c".to_owned(), acceptors: Vec::new(), level: 3 };
        let finalize = Change::Membership(MembershipChange::SetFeature(3));
        apply(&mut image, &Entry::new(vec![genesis, Change::RegisterBroker(broker), finalize])).unwrap();
        let configs = vec![("remote.storage.enable".to_owned(), Some("true".to_owned()))];
        let topics = vec![NewTopic { configs, ..NewTopic::with_defaults("t") }];
        let create = Command::CreateTopics(CreateTopics { topics, validate_only: false });
        let entry = plan(&image, &mut TopicIds::new(1), create).entry.unwrap();
        apply(&mut image, &entry).unwrap();
        assert!(image.has_upgrade_to_finalize());

        let partition = TopicPartition::new(image.topic("t").unwrap().id, 0);
        let directory = Directory::new(image);
        directory.hints().set_reachable(ME, true);
        directory.hints().put(partition, Some(Hint { leader: ME, epoch: 1, in_sync: [ME].into() }));
        directory.store().set(Ok(()));
        Self { directory, now: Cell::default(), store: RefCell::default(), is_store_down: Cell::default() }
    }

    /// Polls `schedule` while `time` passes.
    fn pass(&self, schedule: &mut LocalBoxFuture<'_, ()>, time: Duration) {
        let end = self.now().instant.after(time);
        while self.now().instant < end {
            assert_eq!(schedule.now_or_never(), None);
            let Now { instant, wall } = self.now();
            self.now.set(Now {
                instant: instant.after(POLL_INTERVAL),
                wall: wall + i64::try_from(POLL_INTERVAL.as_millis()).unwrap(),
            });
        }
    }

    fn points(&self) -> usize {
        self.store.borrow().objects.keys().filter_map(|path| taken_at(path)).count()
    }
}

impl Clock for World {
    fn now(&self) -> Now {
        self.now.get()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()> {
        let end = self.now().instant.after(time);
        Box::pin(poll_fn(move |_| if self.now().instant < end { Poll::Pending } else { Poll::Ready(()) }))
    }
}

impl Brokers for World {
    fn ask(&self, _: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        panic!("a cluster without groups gets no {request:?}")
    }
}

impl ClusterAccess for World {
    fn image(&self) -> Arc<Image> {
        self.directory.image()
    }

    fn submit(&self, command: Command) -> LocalBoxFuture<'_, CommandResult> {
        let planned = plan(&self.directory.image(), &mut TopicIds::new(2), command);
        assert!(planned.entry.is_none(), "{planned:?}");
        Box::pin(ready(planned.result))
    }

    fn call(&self, _: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer> {
        let empty = Extent { broker: ME, epoch: 1, start: 0, stable: 0, end: 0, last_epoch: None, tiered: 0 };
        Box::pin(ready(RoutedAnswer::Data(PointAnswer::Measured(empty).encode())))
    }
}

impl Host for World {
    fn directory(&self) -> &Directory {
        &self.directory
    }

    fn is_executor(&self) -> bool {
        true
    }

    fn store(&self, request: Request) -> LocalBoxFuture<'_, Outcome> {
        let down = StoreError { failure: Failure::Unavailable, cause: "the store is down".to_owned() };
        Box::pin(ready(if self.is_store_down.get() { Err(down) } else { self.store.borrow_mut().call(&request) }))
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

#[test]
fn points_are_taken_and_age_before_the_finalization_of_a_later_release() {
    let world = World::awaiting_finalization();
    let interval = interval(&world.directory.image());
    let status = || world.directory.store().points();
    let mut schedule = super::run(&world).boxed_local();
    world.pass(&mut schedule, interval + interval / 2);
    assert_eq!((world.points(), status().overdue(world.now().instant, interval)), (2, None), "{:?}", status());

    world.is_store_down.set(true);
    world.pass(&mut schedule, PointStatus::limit(interval));
    assert!(status().age(world.now().instant) > Some(PointStatus::limit(interval)), "the alert stays silent");
}

#[test]
fn a_point_is_taken_on_request_before_the_finalization_of_a_later_release() {
    let world = World::awaiting_finalization();
    let mut schedule = super::run(&world).boxed_local();
    world.pass(&mut schedule, 3 * POLL_INTERVAL);
    let before = world.points();
    super::request(&world, world.now().wall, None).now_or_never().unwrap().unwrap();
    world.pass(&mut schedule, POLL_INTERVAL);
    assert_eq!(world.points(), before + 1);
}

#[test]
fn an_ordered_point_outlasts_its_retention_while_its_command_waits() {
    let world = World::awaiting_finalization();
    let mut schedule = super::run(&world).boxed_local();
    let interval = interval(&world.directory.image());
    let until = world.now().instant.after(6 * interval);
    world.directory.store().note_points(|status| status.orders.awaited_until = until);
    super::request(&world, world.now().wall, None).now_or_never().unwrap().unwrap();
    for stays in [true, false] {
        world.pass(&mut schedule, 5 * interval);
        assert_eq!(world.store.borrow().objects.keys().any(|path| path.contains("manual")), stays);
    }
}

#[test]
fn a_new_backup_sorts_last_after_a_clock_that_was_ahead() {
    let world = World::awaiting_finalization();
    for wall in [7_000_000, 8_000_000, 9_000_000, 0] {
        world.now.set(Now { wall, ..world.now() });
        // A writer that has just started puts a backup even if nothing has changed.
        world.pass(&mut crate::writer::run(&world).boxed_local(), 2 * POLL_INTERVAL);
    }
    let store = world.store.borrow();
    let times: Vec<_> = store.objects.values().map(|bytes| Backup::decode(bytes).unwrap().taken_at).collect();
    assert_eq!(times, [8_001_000, 9_001_000, 1_000]);
}

#[test]
fn a_restored_topic_shows_only_the_keys_that_were_set() {
    use std::collections::BTreeMap;

    use millrace_metadata::RestoreTopic;
    use millrace_metadata::config::derived;

    let pairs = |text: &str| -> BTreeMap<String, String> {
        text.split(' ').filter_map(|pair| pair.split_once('=')).map(|(key, value)| (key.into(), value.into())).collect()
    };
    for (before, chosen, shown) in [
        ("", "", ""),
        ("remote.storage.enable=false", "", "remote.storage.enable=false"),
        ("remote.storage.enable=true", "", "remote.storage.enable=true"),
        ("remote.storage.enable=true derived.keys=remote.storage.enable", "", ""),
        ("retention.ms=5 derived.keys=retention.ms", "retention.ms=-1", "retention.ms=-1"),
    ] {
        let mut image = Image::clone(&World::awaiting_finalization().directory.image());
        let mut saved = Backup::of(&image, BTreeMap::new()).topics.remove(0);
        saved.name = "r".to_owned();
        saved.overrides = pairs(before);
        saved.retention = pairs("retention.ms=-1");
        derived::overrule(&mut saved.overrides, pairs(chosen));
        assert!(crate::restore::new_topic(&saved, &image).configs.iter().all(|(key, _)| key != derived::ENTRY));

        apply(&mut image, &Entry::new(vec![Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL))])).unwrap();
        let topic = crate::restore::new_topic(&saved, &image);
        let path = "old/00000000-0000-0000-0000-000000000007-9/".to_owned();
        let command = Command::RestoreTopic(RestoreTopic { topic, path, generation: 1, validate_only: false });
        let entry = plan(&image, &mut TopicIds::new(2), command).entry.unwrap();
        apply(&mut image, &entry).unwrap();
        let restored = image.topic("r").unwrap();
        assert_eq!(derived::own(&restored.overrides), pairs(shown), "{before}");
        assert_eq!((restored.settings.retention_ms, restored.is_tiered()), (-1, before.contains("true")), "{before}");
    }
}

#[test]
fn a_backup_covers_the_generation_of_a_store_that_is_created_again_after_it() {
    use std::collections::BTreeMap;

    use millrace_metadata::{DeleteTopics, TopicRef};

    let mut image = Image::clone(&World::awaiting_finalization().directory.image());
    apply(&mut image, &Entry::new(vec![Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL))])).unwrap();
    assert_eq!(Backup::of(&image, BTreeMap::new()).generation, 0);
    let mut ids = TopicIds::new(2);
    let mut run = |image: &mut Image, command| {
        let entry = plan(image, &mut ids, command).entry.unwrap();
        apply(image, &entry).unwrap();
    };
    let configs = [("conditional.append.enable", "true"), ("cleanup.policy", "compact")];
    let configs = configs.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).into();
    let topics = vec![NewTopic { configs, ..NewTopic::with_defaults("store") }];
    let create = || Command::CreateTopics(CreateTopics { topics: topics.clone(), validate_only: false });
    run(&mut image, create());
    for expected in [2, 4] {
        let saved = Backup::of(&image, BTreeMap::new()).generation;
        run(&mut image, Command::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name("store".to_owned())] }));
        run(&mut image, create());
        assert_eq!((saved, image.topic("store").unwrap().first_generation), (expected, expected));
    }
}
