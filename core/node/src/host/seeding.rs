//! Gives replicas their first logs from the store, before these are opened: those of restored topics (rule B18), and
//! the only replica of a partition after the loss of its disk (B22).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::Image;
use millrace_mutation::mutation;
use millrace_raft::{Configuration, Voter};
use millrace_replica::HardState;
use millrace_storage::{StorageJob, wal};
use millrace_tier::restore::{Next, RestoreError, Seed};
use millrace_tier::{Backoff, Call, Lane, Outcome};
use millrace_types::{Instant, Now, TopicPartition, generation_above, restore_epoch};

use super::{Host, LogToOpen, Message, MetadataInput, StoredHardState, WalWrite};
use crate::policy::Policy;

/// The most seeds with a call or a job under way. Each holds one download.
const MAX_ACTIVE: usize = 8;

/// The time between two looks at a store that is not verified yet.
const STORE_POLL: Duration = Duration::from_millis(100);

/// The end of a step in the seeding of a log.
#[derive(Debug)]
pub struct SeedEvent(TopicPartition, Ended);

#[derive(Debug)]
enum Ended {
    Job(Box<Seed>, Box<Result<Next, RestoreError>>),
    Call(Box<Seed>, Outcome),
    Write(Vec<wal::Record>),
}

impl SeedEvent {
    pub(super) fn written(partition: TopicPartition, records: Vec<wal::Record>) -> Message {
        Ended::Write(records).of(partition)
    }
}

impl Ended {
    fn of(self, partition: TopicPartition) -> Message {
        Message::Metadata(MetadataInput::Seed(Box::new(SeedEvent(partition, self))))
    }
}

/// The logs that are being seeded; at most one for each replica of the broker.
#[derive(Debug, Default)]
pub(super) struct Seeding {
    logs: BTreeMap<TopicPartition, (LogToOpen, Backoff)>,
    /// The seeds that are not active, by the time from which they may go on.
    waiting: BTreeMap<(Instant, TopicPartition), Box<Seed>>,
}

/// The configuration with which `partition` begins.
pub(super) fn first_configuration(image: &Image, partition: TopicPartition, voters: Vec<Voter>) -> Configuration {
    Configuration::of_generation(generation(image, partition), voters)
}

fn generation(image: &Image, partition: TopicPartition) -> u32 {
    image.topic_by_id(partition.topic).map_or(0, |topic| topic.first_generation)
}

impl Seeding {
    /// Returns `log` if it can be opened as it is. A seeded log has an epoch. A partition `is_older` than this process
    /// if the broker may have had it on another disk.
    pub(super) fn admit(
        &mut self,
        log: LogToOpen,
        is_older: bool,
        image: &Image,
        host: &impl Host,
    ) -> Option<LogToOpen> {
        let is_alone = is_older && log.config.tier.is_some() && has_no_peers(&log, host);
        let policy = Policy::of_partition(image, log.partition);
        let begins_empty = policy.is_some_and(|policy| policy.begins_empty(is_alone));
        if begins_empty || log.remembered.hard_state.epoch > 0 || (generation(image, log.partition) == 0 && !is_alone) {
            return Some(log);
        }
        self.waiting.insert((Instant::ZERO, log.partition), seed(&log, is_alone, image, host));
        self.logs.insert(log.partition, (log, Backoff::default()));
        None
    }

    pub(super) fn deadline(&self) -> Instant {
        let has_capacity = self.logs.len() - self.waiting.len() < MAX_ACTIVE;
        match self.waiting.keys().next() {
            Some((at, _)) if has_capacity => *at,
            _ => Instant::NEVER,
        }
    }

    /// Starts the seeds that are due.
    pub(super) fn advance(&mut self, now: Now, image: &Image, host: &mut impl Host) {
        while self.deadline() <= now.instant
            && let Some(((_, partition), seed)) = self.waiting.pop_first()
        {
            let store = host.context().front.directory.store();
            if seed.needs_verified_store() && !store.is_verified() && has_folder(&seed, partition, image) {
                self.waiting.insert((now.instant.after(STORE_POLL), partition), seed);
            } else {
                run(partition, seed, None, image, host);
            }
        }
    }

    /// Begins the next step. Returns the log after its last one.
    pub(super) fn step(
        &mut self,
        now: Now,
        event: SeedEvent,
        image: &Image,
        host: &mut impl Host,
    ) -> Option<LogToOpen> {
        let SeedEvent(partition, ended) = event;
        match ended {
            Ended::Call(seed, outcome) => run(partition, seed, Some(outcome), image, host),
            Ended::Job(seed, next) => match *next {
                Ok(Next::Call(request)) => {
                    let complete = host.completer();
                    let done = move |outcome| complete(Ended::Call(seed, outcome).of(partition));
                    host.call_store(Call::new(Lane::Read, request, done));
                }
                Ok(Next::Done(records)) if records.is_empty() => return Some(self.logs.remove(&partition)?.0),
                Ok(Next::Done(mut records)) => {
                    let log = &self.logs.get(&partition)?.0;
                    let recovering = log.remembered.hard_state.recovering;
                    records.insert(0, wal::Record::Recovering { tp: partition, recovering });
                    let own = later_generation(log, &records, image).map(|own| own.retirement(partition));
                    records.splice(..0, own.into_iter().flatten());
                    host.write_wal(WalWrite::seed(partition, records));
                }
                Err(error) => {
                    let topic = image.topic_by_id(partition.topic).map(|topic| &*topic.name);
                    tracing::error!(topic, %partition, %error, "cannot restore a replica from the store; retrying");
                    let pause = self.logs.get_mut(&partition)?.1.pause();
                    self.waiting.insert((now.instant.after(pause), partition), seed);
                }
            },
            Ended::Write(records) => {
                let mut log = self.logs.remove(&partition)?.0;
                let mut state = wal::HardState::default();
                for record in records.iter() {
                    state.apply(record);
                }
                log.remembered = StoredHardState::of(&state, true);
                return Some(log);
            }
        }
        None
    }
}

#[mutation(BeginEmptyAlone => false)]
fn has_no_peers(log: &LogToOpen, host: &impl Host) -> bool {
    log.voters.iter().map(|voter| voter.key).eq([host.context().me.key])
}

/// The configuration of a log that `records` begin above the generation of its topic, if they do.
fn later_generation(log: &LogToOpen, records: &[wal::Record], image: &Image) -> Option<HardState> {
    let voted = |record: &wal::Record| if let wal::Record::Vote { epoch, .. } = record { Some(*epoch) } else { None };
    let own = generation_above(records.iter().find_map(voted)?);
    let configuration = Some(Configuration::of_generation(own, log.voters.clone()));
    (own > generation(image, log.partition)).then(|| HardState { configuration, ..HardState::default() })
}

fn has_folder(seed: &Seed, partition: TopicPartition, image: &Image) -> bool {
    let folder = image.topic_by_id(partition.topic).and_then(|topic| topic.tiering.folder.as_ref());
    folder.map(|folder| folder.id) == seed.folder()
}

fn seed(log: &LogToOpen, is_alone: bool, image: &Image, host: &impl Host) -> Box<Seed> {
    let context = host.context();
    let epoch = restore_epoch(generation(image, log.partition));
    let mut seed = Box::new(Seed::new(Arc::clone(&context.disk), log.partition, log.config.clone(), epoch, is_alone));
    // A replica that joins later copies its log from the leader before it votes.
    if log.voters.iter().all(|voter| voter.key != context.me.key) {
        seed.abandon();
    }
    seed
}

fn run(partition: TopicPartition, mut seed: Box<Seed>, outcome: Option<Outcome>, image: &Image, host: &mut impl Host) {
    if !has_folder(&seed, partition, image) {
        seed.abandon();
    }
    let complete = host.completer();
    host.run(StorageJob::background("restore a log", move || {
        let next = Box::new(seed.advance(outcome));
        complete(Ended::Job(seed, next).of(partition));
    }));
}
