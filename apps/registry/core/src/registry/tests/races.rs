//! A seeded walk of three registries that all believe to lead, with late and lost writes, elections, restarts and
//! compaction.

use std::collections::BTreeMap;

use super::*;
use crate::registry::{Level, Plan, Record};

const SEEDS: u64 = 12;
const STEPS: usize = 400;

/// A rule that the walk takes out.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Broken {
    /// The log appends a batch at any offset.
    Fencing,
    /// A permanent deletion leaves no record of its id.
    RetiredIds,
}

struct Walk {
    rng: u64,
    broken: Option<Broken>,
    log: Log,
    registries: [Registry; 3],
    /// The writes on their way to the log. Their writers may have given up, or restarted.
    travelling: Vec<Plan>,
    /// The schema of each id that was ever committed or answered.
    named: BTreeMap<i64, Value>,
}

impl Walk {
    fn roll(&mut self, sides: usize) -> usize {
        self.rng = self.rng.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.rng >> 33) as usize % sides
    }

    fn name(&mut self, id: &Value, schema: &Value) -> Result<(), String> {
        let known = self.named.entry(id.as_i64().unwrap()).or_insert_with(|| schema.clone());
        if known == schema { Ok(()) } else { Err(format!("id {id} names two schemas: {known} and {schema}")) }
    }

    fn request(&mut self, at: usize) -> Result<(), String> {
        let subject = ["a", "b"][self.roll(2)];
        let draft = record(&format!("f{}", self.roll(30)));
        let version = [None, None, Some(1), Some(2)][self.roll(4)];
        let change = match self.roll(5) {
            0 | 1 => Change::Register(subject.to_owned(), draft.clone()),
            kind => delete(subject, version, kind > 2),
        };
        match self.registries[at].view().plan(&change, &everything) {
            Ok(plan) if plan.records.is_empty() => self.name(&plan.answer["id"], &json!(draft.schema))?,
            Ok(plan) => self.travelling.push(plan),
            Err(_) => {}
        }
        Ok(())
    }

    fn arrive(&mut self) {
        let choice = self.roll(self.travelling.len().max(1));
        let Some(mut plan) = self.travelling.get(choice).cloned() else { return };
        // A write may also arrive twice.
        if self.roll(8) > 0 {
            self.travelling.remove(choice);
        }
        if self.broken == Some(Broken::RetiredIds) {
            plan.records.retain(|record| !record.key.starts_with(br#"{"keytype":"NOOP""#));
        }
        if plan.at == self.log.end() || self.broken == Some(Broken::Fencing) {
            self.log.append(plan.records);
        }
    }

    fn commit(&mut self) -> Result<(), String> {
        for value in self.log.commit().into_iter().filter_map(|Record { value, .. }| value) {
            let value: Value = serde_json::from_slice(&value).unwrap();
            if let Some(schema) = value.get("schema") {
                self.name(&value["id"], schema)?;
            }
        }
        Ok(())
    }

    fn compact(&mut self) {
        let before = self.log.end() - self.roll(3) as i64;
        let purges = self.roll(2) == 0;
        self.log.compact(before.max(0), purges);
        // Tombstones stay for a day, so only a load that was interrupted can miss one.
        self.registries.iter_mut().filter(|one| purges && one.is_loading()).for_each(Registry::reload);
    }

    fn step(&mut self) -> Result<(), String> {
        let at = self.roll(3);
        match self.roll(20) {
            0..=5 => {
                if self.roll(4) > 0 {
                    self.log.follow(&mut self.registries[at]);
                }
                self.request(at)?;
                if self.roll(2) > 0 {
                    self.arrive();
                    self.commit()?;
                }
            }
            6..=10 => self.arrive(),
            11..=13 => self.commit()?,
            14 => _ = self.log.step(&mut self.registries[at], 2),
            15 => self.log.elect(at),
            16 | 17 => self.compact(),
            _ => self.registries[at] = Registry::default(),
        }
        Ok(())
    }
}

/// Everything that a registry tells.
fn view(registry: &mut Registry, highest: i64) -> Vec<Outcome> {
    let versions = |deleted| ["a", "b"].map(|subject| Query::Versions(subject.to_owned(), deleted));
    let ids = (1..=highest as i32)
        .flat_map(|id| [Query::Schema(id.into()), Query::VersionsOf(id.into(), DeletedFilter::With)]);
    let queries = ids.chain(versions(DeletedFilter::With)).chain(versions(DeletedFilter::Without));
    queries.map(|query| registry.view().read(&query, Default::default(), &everything)).collect()
}

/// Returns the number of ids that the walk has used.
fn walk(seed: u64, broken: Option<Broken>) -> Result<usize, String> {
    let mut fixture = Fixture::default();
    fixture.change(&Change::Level(None, Some(Level::None))).unwrap();
    let log = fixture.log;
    let registries = Default::default();
    let mut walk = Walk { rng: seed, broken, log, registries, travelling: Vec::new(), named: BTreeMap::new() };
    (0..STEPS).try_for_each(|_| walk.step())?;
    walk.commit()?;
    let mut fresh = Registry::default();
    let highest = walk.named.keys().copied().max().unwrap_or(0);
    walk.log.follow(&mut fresh);
    for registry in &mut walk.registries {
        walk.log.follow(registry);
        if view(registry, highest) != view(&mut fresh, highest) {
            return Err("a registry differs from one that has just started".to_owned());
        }
    }
    Ok(walk.named.len())
}

#[test]
fn no_id_ever_names_two_schemas() {
    let ids = (0..SEEDS).map(|seed| walk(seed, None).unwrap_or_else(|fault| panic!("seed {seed}: {fault}")));
    let ids: usize = ids.sum();
    assert!(ids as u64 > 5 * SEEDS, "the walks have used only {ids} ids");
}

#[test]
fn the_walk_notices_a_missing_rule() {
    for broken in [Broken::Fencing, Broken::RetiredIds] {
        let is_noticed = |seed| walk(seed, Some(broken)).is_err_and(|fault| fault.contains("names two schemas"));
        assert!((0..SEEDS).any(is_noticed), "{broken:?} goes unnoticed");
    }
}

#[test]
fn a_registry_that_has_missed_a_tombstone_starts_over() {
    let mut fixture = Fixture::default();
    let mut absent = Registry::default();
    fixture.register("a", record("x")).unwrap();
    fixture.log.follow(&mut absent);
    fixture.change(&delete("a", None, false)).unwrap();
    fixture.change(&delete("a", None, true)).unwrap();
    fixture.restart();
    fixture.log.follow(&mut absent);
    assert_eq!(absent.view().read(&subjects(DeletedFilter::With), Default::default(), &everything), Ok(json!([])));
}

#[test]
fn ids_go_on_after_the_log_is_replaced() {
    let mut fixture = Fixture::default();
    fixture.register("a", record("x")).unwrap();
    fixture.register("b", record("y")).unwrap();
    fixture.log.follow(&mut fixture.registry);
    for _ in 0..2 {
        fixture.log = Log::default();
        fixture.registry.reload();
        assert_eq!(code(fixture.read(&Query::Schema(2.into()))), Code::SchemaNotFound);
    }
    // Any change records the lost ids, so a broker that has never seen them avoids them too.
    fixture.change(&Change::Level(None, Some(Level::None))).unwrap();
    fixture.restart();
    assert_eq!(fixture.register("c", record("z")), placed(3, 1));
}
