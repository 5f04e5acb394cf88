//! The logs of the scripted source. They do what those of Apache Kafka do, and ours do not: they have gaps, lose their
//! ends in unclean elections, and hold old formats.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use millrace_fake::{Kafka, Request, Topic, TopicAcl};
use millrace_metadata::adoption::Stop;
use millrace_protocol::legacy::legacy_message;
use millrace_protocol::{BatchBuilder, Codec, marker_batch};
use millrace_support::SeededRng;
use millrace_types::{LeaderEpoch, Marker, Now, Offset, Producer, TransactionFlow, TransactionOutcome};
use uuid::Uuid;

use crate::ledger::{self, Entry, Kind, Ledger};
use crate::observed::Part;
use crate::options::{AdoptionOptions, Mishap, PAYMENTS, Source, TABLE};
use crate::queue::Micros;
use crate::world::World;
use crate::world::tasks::Owner;

/// The script's host name.
pub(in crate::world) const SCRIPT_HOST: &str = "kafka";
/// The transactional producer.
const PRODUCER: Producer = Producer { id: 7, epoch: 0 };

/// One broker that leads all partitions.
#[derive(Debug, Default)]
pub(super) struct Script {
    pub(super) logs: BTreeMap<Part, Log>,
    /// The broker that serves a copy of the logs.
    pub(super) kafka: Kafka,
    /// The requests of each connection that wait for their response, each with the time until which a fetch waits.
    pub(super) requests: BTreeMap<u64, VecDeque<(Request, Micros)>>,
    /// The lasting mishap of [`PAYMENTS`].
    pub(super) fate: Option<Stop>,
    pub(super) is_writing: bool,
    pub(super) delete_retention_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) ledger: Ledger,
    /// The batches that the log still has, by their last offset.
    batches: BTreeMap<Offset, Bytes>,
    epoch: LeaderEpoch,
    /// The first offset of each epoch but the first.
    epochs: BTreeMap<LeaderEpoch, Offset>,
    /// The time after which each tombstone or marker may go.
    horizons: BTreeMap<Offset, Micros>,
    sequence: i32,
}

impl Script {
    /// The stop that the mirror of `part` must come to.
    pub(super) fn stop(&self, part: &Part) -> Option<Stop> {
        self.fate.filter(|_| part.topic == PAYMENTS)
    }

    /// Takes the batches that the broker has got from a producer into the logs.
    pub(super) fn absorb(&mut self, now: Now) {
        for topic in &self.kafka.topics {
            for (number, served) in (0..).zip(&topic.logs) {
                let log = self.logs.entry(Part::new(&topic.name, number)).or_default();
                served.batches.range(log.ledger.end..).for_each(|(_, batch)| log.push(now, batch));
            }
        }
    }

    /// Copies the logs to the broker.
    fn publish(&mut self) {
        let topics = [(TABLE, "compact"), (PAYMENTS, "delete")].map(|(name, policy)| {
            let overrides = [("cleanup.policy", policy)].into();
            let mut topic = Topic { name: name.to_owned(), overrides, ..Topic::default() };
            let stop = self.stop(&Part::new(name, 0));
            if stop != Some(Stop::Gone) {
                topic.id = Uuid::from_u64_pair(name.len() as u64, (stop == Some(Stop::Recreated)).into());
                topic.logs.extend(self.logs.iter().filter(|(part, _)| part.topic == name).map(|(_, log)| log.served()));
            }
            topic
        });
        self.kafka.topics = topics.into();
    }

    fn step(&mut self, now: Now, rng: &mut SeededRng) {
        let chosen = usize::try_from(rng.below(self.logs.len() as u64)).unwrap_or(0);
        let Some((part, log)) = self.logs.iter_mut().nth(chosen) else { return };
        match rng.below(100) {
            0..3 => log.elect(),
            3..12 if part.topic == PAYMENTS && self.fate.is_none() => {
                log.ledger.start = log.ledger.start.max(log.ledger.end - rng.pick(&[0, 1, 5, 10]));
            }
            12 if self.fate.is_none() => drop(self.logs.entry(Part::new(PAYMENTS, 1)).or_default()),
            _ if self.kafka.acls.contains(&(part.topic.to_string(), TopicAcl::DenyWrite)) => {
                if log.ledger.open_of(PRODUCER.id).is_some() {
                    log.end_transaction(now, rng);
                }
            }
            _ => {
                (0..rng.between(1, 2)).for_each(|_| log.append(now, rng));
                if part.topic == TABLE {
                    log.compact(now.instant.as_micros(), 1_000 * self.delete_retention_ms);
                }
            }
        }
    }

    fn strike(&mut self, mishap: Mishap, now: Now, rng: &mut SeededRng) {
        let log = self.logs.entry(Part::new(PAYMENTS, 0)).or_default();
        match mishap {
            Mishap::None => {}
            Mishap::Deletion => self.fate = Some(Stop::Gone),
            Mishap::Recreation => self.fate = Some(Stop::Recreated),
            Mishap::Truncation => {
                let bases = log.ledger.entries.range(log.ledger.start..).map(|(base, _)| *base);
                let Some(end) = bases.rev().take(rng.pick(&[1, 2, 5])).min() else { return };
                log.ledger.lose(end);
                log.batches.retain(|last, _| *last < end);
                log.epochs.retain(|_, start| *start < end);
                log.elect();
                (0..rng.pick(&[0, 3, 8])).for_each(|_| log.append(now, rng));
            }
            Mishap::OldFormat => {
                let offset = log.ledger.end;
                let format = rng.pick(&[0, 1]);
                let value = rng.number().to_be_bytes();
                let at = if format == 0 { -1 } else { now.wall };
                BatchBuilder::new(at, Codec::None)
                    .push(None, Some(&value))
                    .build()
                    .into_iter()
                    .for_each(|batch| log.push(now, &batch));
                log.batches.insert(offset, legacy_message(offset, (format, 0), at, [None, Some(&value)]).into());
            }
            Mishap::Hanging => {
                let batch = BatchBuilder::new(now.wall, Codec::None).producer(PRODUCER.id + 1, 0, 0).transactional();
                let log = self.logs.entry(Part::new(TABLE, 0)).or_default();
                batch.push(Some(b"late"), Some(b"write")).build().into_iter().for_each(|batch| log.push(now, &batch));
            }
        }
    }
}

fn broker(is_old: bool, own: AdoptionOptions, rng: &mut SeededRng) -> Kafka {
    let mut versions = vec![
        (ApiKey::ApiVersions, 3),
        (ApiKey::Metadata, if is_old { 9 } else { 12 }),
        (ApiKey::Fetch, if is_old { 11 } else { 16 }),
        (ApiKey::ListOffsets, 5),
        (ApiKey::DescribeConfigs, 2),
        (ApiKey::FindCoordinator, 3),
        (ApiKey::ListGroups, 4),
        (ApiKey::OffsetCommit, 8),
        (ApiKey::OffsetFetch, 7),
        (ApiKey::InitProducerId, 4),
        (ApiKey::Produce, 8),
    ];
    let acls = [ApiKey::DescribeAcls, ApiKey::CreateAcls, ApiKey::DeleteAcls];
    versions.extend(acls.into_iter().filter(|_| own.fences).map(|api| (api, 2)));
    let mut kafka = Kafka { id: SCRIPT_HOST.to_owned(), broker: (0, SCRIPT_HOST, 9092), versions, ..Kafka::default() };
    kafka.configure(&[
        ("cleanup.policy", "delete"),
        ("delete.retention.ms", &own.delete_retention_ms.to_string()),
        ("segment.bytes", "16384"),
        ("segment.ms", "500"),
    ]);
    kafka.allows_everyone = own.fences && rng.chance(50);
    kafka.takes_any_first_sequence = true;
    if kafka.allows_everyone {
        kafka.config.push(("allow.everyone.if.no.acl.found", rng.pick(&["true", "hidden"]).to_owned()));
    }
    kafka
}

impl Log {
    fn served(&self) -> millrace_fake::Log {
        let start = self.ledger.start;
        let end = self.ledger.end;
        let batches = self.batches.clone();
        let epochs = self.epochs.clone();
        let open_at = Some(self.ledger.stable().max(start));
        millrace_fake::Log {
            start,
            local_start: start,
            end,
            open_at,
            batches,
            aborted: Vec::new(),
            epoch: self.epoch,
            epochs,
        }
    }

    fn elect(&mut self) {
        self.epoch += 1;
        self.epochs.insert(self.epoch, self.ledger.end);
    }

    fn append(&mut self, now: Now, rng: &mut SeededRng) {
        if self.ledger.open_of(PRODUCER.id).is_some() && rng.chance(25) {
            return self.end_transaction(now, rng);
        }
        let mut batch = BatchBuilder::new(now.wall, Codec::None);
        let records = rng.pick(&[1, 1, 1, 2]);
        if rng.chance(20) {
            batch = batch.producer(PRODUCER.id, PRODUCER.epoch, self.sequence).transactional();
            self.sequence += records;
        }
        for _ in 0..records {
            let key = rng.below(5).to_be_bytes();
            let value = rng.number().to_be_bytes();
            batch = batch.push(Some(&key), rng.chance(60).then_some(&value));
        }
        batch.build().into_iter().for_each(|batch| self.push(now, &batch));
    }

    fn end_transaction(&mut self, now: Now, rng: &mut SeededRng) {
        let outcome = rng.pick(&[TransactionOutcome::Commit, TransactionOutcome::Abort]);
        let marker =
            Marker { producer: PRODUCER, outcome, flow: TransactionFlow::V1, coordinator_epoch: 3, decided_at: None };
        marker_batch(&marker, now.wall).into_iter().for_each(|batch| self.push(now, &batch));
    }

    fn push(&mut self, now: Now, batch: &[u8]) {
        let bytes = [&self.ledger.end.to_be_bytes(), &batch[8..12], &self.epoch.to_be_bytes(), &batch[16..]].concat();
        let mut parsed = Vec::new();
        if let (Ok(end), Some(batch)) = (ledger::parse(&bytes, self.ledger.end, &mut parsed), parsed.pop()) {
            self.ledger.append(batch, now.instant.as_micros());
            self.batches.insert(end - 1, bytes.into());
        }
    }

    /// Removes whole batches, but not the last one. Tombstones and markers stay for `retention` after the last record
    /// that needs them.
    fn compact(&mut self, now: Micros, retention: Micros) {
        let ledger = &self.ledger;
        let mut kept = Vec::<&Entry>::new();
        for entry in ledger.entries.values().take_while(|entry| entry.batch.offsets.end < ledger.stable()) {
            let batch = &entry.batch;
            let last = entry.batch.offsets.end - 1;
            let mut is_old = |offset| *self.horizons.entry(offset).or_insert(now + retention) < now;
            let hides = |key| kept.iter().flat_map(|one| &one.batch.records).any(|record| record.key.as_ref() == key);
            let goes = match (batch.kind, entry.outcome) {
                (Kind::Marker(_), _) => kept.iter().all(|one| one.marker != Some(last)) && is_old(last),
                (_, Some(TransactionOutcome::Abort)) => true,
                _ => batch.records.iter().all(|record| match record.value {
                    Some(_) => ledger.is_removable(record),
                    None => !hides(record.key.as_ref()) && is_old(record.offset),
                }),
            };
            if goes {
                self.batches.remove(&last);
            } else {
                kept.push(entry);
            }
        }
    }
}

impl World {
    pub(super) fn start_script(&mut self, own: AdoptionOptions) {
        let (Source::Script(mishap) | Source::OldScript(mishap)) = own.source else { return };
        self.adoption.source.script = Script {
            logs: [TABLE, PAYMENTS].map(|topic| (Part::new(topic, 0), Log::default())).into(),
            kafka: broker(own.source == Source::OldScript(mishap), own, &mut self.rng),
            is_writing: true,
            delete_retention_ms: own.delete_retention_ms,
            ..Script::default()
        };
        self.adoption.source.script.publish();
        let handle = self.tasks.handle.clone();
        let end = self.micros() + 1_000 * (own.writes_ms + 300);
        let striker = handle.clone();
        handle.spawn(Owner::Run("the mishap"), async move {
            striker.until(|world| world.adoption.mirrors.len() > 1).await;
            striker.pause(end.saturating_sub(striker.micros())).await;
            striker.act(move |world| world.change_script(|script, now, rng| script.strike(mishap, now, rng)));
            striker.until(|world| !world.adoption.source.script.is_writing).await;
            striker.act(|world| {
                world.change_script(|script, now, rng| {
                    let open = script.logs.values_mut().filter(|log| log.ledger.open_of(PRODUCER.id).is_some());
                    open.for_each(|log| log.end_transaction(now, rng));
                });
            });
        });
        handle.clone().spawn(Owner::Run("the script"), async move {
            while handle.micros() < end {
                handle.act(|world| world.change_script(Script::step));
                handle.pause(120_000).await;
            }
            handle.act(|world| world.adoption.source.script.is_writing = false);
        });
    }

    fn change_script(&mut self, change: impl FnOnce(&mut Script, Now, &mut SeededRng)) {
        let moment = self.micros();
        let script = &mut self.adoption.source.script;
        change(script, self.now, &mut self.rng);
        script.publish();
        let logs: Vec<_> = script.logs.values().map(|log| (log.ledger.start..log.ledger.end, log.epoch)).collect();
        self.trace.line(moment, format_args!("script {logs:?} {:?}", script.fate));
        self.serve_script();
    }
}
