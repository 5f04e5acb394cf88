//! Keepers on several brokers, with stores in memory. Each call takes one tick.

use super::*;
use crate::memory::MemoryStore;
use crate::store::{Failure, StoreError};

struct Broker {
    keeper: StoreKeeper,
    health: StoreHealth,
    store: usize,
    effects: Vec<Effect>,
}

#[derive(Default)]
struct World {
    millis: u32,
    brokers: Vec<Broker>,
    stores: [MemoryStore; 2],
    /// The calls whose text contains this fail.
    fault: Option<(&'static str, Failure)>,
    store_id: Option<u64>,
    purges: BTreeMap<String, Option<Timestamp>>,
    calls: usize,
}

impl World {
    /// Starts all brokers anew, each with one of the stores. The first is the executor.
    fn start(&mut self, stores: &[usize]) -> &mut Self {
        let broker = |(random, store): (u64, &usize)| Broker {
            keeper: StoreKeeper::new("c/".to_owned(), random, Duration::from_secs(100)),
            health: StoreHealth::default(),
            store: *store,
            effects: Vec::new(),
        };
        self.brokers = (u64::from(self.millis)..).zip(stores).map(broker).collect();
        self
    }

    /// Returns which brokers have verified their store at the end.
    fn run(&mut self, seconds: u32) -> Vec<bool> {
        for _ in 0..seconds * 20 {
            self.millis += 50;
            (0..self.brokers.len()).for_each(|at| self.tick(at));
        }
        self.brokers.iter().map(|broker| broker.health.is_verified()).collect()
    }

    fn tick(&mut self, at: usize) {
        let now = Now { instant: Instant::from_micros(u64::from(self.millis) * 1_000), wall: self.millis.into() };
        let Broker { keeper, health, store, effects } = &mut self.brokers[at];
        health.allow_purges(None);
        let fixture =
            KeeperContext { now, store_id: self.store_id, purges: &self.purges.clone(), is_executor: at == 0, health };
        for effect in std::mem::take(effects) {
            match effect {
                Effect::Call(duty, _, request) => {
                    self.calls += 1;
                    let outcome = match self.fault.filter(|(text, _)| request.to_string().contains(text)) {
                        Some((_, failure)) => Err(StoreError { failure, cause: "the cause".to_owned() }),
                        None => self.stores[*store].call(&request),
                    };
                    keeper.done(fixture, duty, outcome, effects);
                }
                Effect::Marked(id) => self.store_id = self.store_id.or(Some(id)),
                Effect::Emptied(path) => _ = self.purges.insert(path, Some(now.wall)),
                Effect::Purged(path) => _ = self.purges.remove(&path),
            }
        }
        assert!(keeper.advance(fixture, effects) > now.instant);
        assert!(effects.len() <= purge::DELETIONS + 1);
    }

    fn fill(&mut self, folder: &str, count: usize) {
        self.stores[0].objects.extend((0..count).map(|number| (format!("{folder}{number}"), "x".into())));
    }

    fn count(&self, folder: &str) -> usize {
        self.stores[0].objects.keys().filter(|path| path.starts_with(folder)).count()
    }
}

#[test]
fn brokers_that_race_verify_only_one_store() {
    let mut world = World::default();
    assert_eq!(world.start(&[0, 1, 0]).run(1), [true, false, true]);
    assert_eq!((world.count("c/ids/"), world.stores[1].objects.len()), (2, 1), "all three took part");
    assert!(world.brokers[1].health.doubt().unwrap().contains("c/ids/0000000000000000, so remote.store.url"));
    assert_eq!(world.start(&[1, 0]).run(1), [false, true]);
    world.store_id = None;
    assert_eq!(world.run(1), [true, false], "a new id ends the verification of the old one");
}

#[test]
fn a_store_that_refuses_gets_no_id_and_few_calls() {
    let mut world = World { fault: Some(("", Failure::Refused)), ..World::default() };
    assert_eq!((world.start(&[1]).run(100), world.store_id), (vec![false], None));
    assert!(world.calls < 20 && world.brokers[0].health.doubt().unwrap().contains("the cause"));
    world.fault = None;
    assert_eq!(world.start(&[0]).run(1), [true]);
}

#[test]
fn only_an_outage_leaves_a_store_verified() {
    for failure in [Failure::Unavailable, Failure::Refused, Failure::NotFound] {
        let mut world = World::default();
        world.start(&[0]).run(1);
        world.fault = Some(("", failure));
        assert_eq!(world.run(31), [failure == Failure::Unavailable]);
        assert_eq!(world.start(&[0]).run(60), [false]);
        world.fault = None;
        assert_eq!(world.run(11), [true]);
    }
}

#[test]
fn a_purge_ends_when_its_folder_has_stayed_empty() {
    let mut world = World { purges: [("c/t-1/".to_owned(), None)].into(), ..World::default() };
    world.stores[0].page_len = 20;
    world.fill("c/t-1/", 50);
    world.fill("c/t-10/", 3);
    world.start(&[0]).run(5);
    assert_eq!(world.count("c/t-1/"), 0);
    world.fill("c/t-1/", 1);
    world.run(190);
    assert_eq!((world.count("c/t-1/"), world.purges.len()), (0, 1), "a late put begins the wait anew");
    world.start(&[0]).run(15);
    assert_eq!((world.count("c/t-10/"), world.purges.len()), (3, 0), "a restart does not");
}

#[test]
fn a_purge_needs_the_right_store_and_holds_up_no_other() {
    let mut world = World::default();
    world.start(&[0]).run(1);
    for folder in ["c/a/", "c/b/"] {
        world.fill(folder, 2);
        world.purges.insert(folder.to_owned(), None);
    }
    world.start(&[1, 0]).run(200);
    assert_eq!((world.count("c/b/"), world.purges["c/b/"]), (2, None));
    world.fault = Some(("delete c/a/", Failure::Refused));
    world.start(&[0]).run(200);
    assert_eq!(world.purges, [("c/a/".to_owned(), None)].into());
    assert_eq!(world.brokers[0].health.purge_failure().unwrap(), "the folder c/a/ cannot be emptied: the cause");
}
