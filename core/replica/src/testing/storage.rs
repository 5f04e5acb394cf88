//! The storage side of a test's host: the write-ahead log, the logs, and work that may be held back.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_pools::{Owner, Pools};
use millrace_raft::{Configuration, ReplicaInstance, ReplicaKey, Voter, VoterRole};
use millrace_storage::wal::{self, NewStart, Wal};
use millrace_storage::{
    CrashKind, Disk, DiskError, Failure, FaultPlan, FlushWork, JournalOptions, Log, LogConfig, RecoveryInput, SimDisk,
    StorageJob, WAL_DIR, WaitingFlushes, partition_dir,
};
use millrace_types::{Now, TopicPartition};

use super::cold::{ColdDisk, Memory};
use super::{BROKER, DIRECTORY};
use crate::settings::Replication;
use crate::witness::Witness;
use crate::{DiskJob, HardState, Replica, ReplicaEffect, ReplicaEvent, ReplicaParts, SendBudget};

/// Work for a storage thread.
#[derive(Debug)]
pub enum Work {
    /// Flush a log.
    Flush(TopicPartition, FlushWork),
    /// Write records into the write-ahead log.
    Write(TopicPartition, u64, Vec<wal::Record>),
    /// Read a partition's state from the write-ahead log.
    Read(TopicPartition),
    /// Work whose result is an event.
    Job(TopicPartition, DiskJob),
    /// Work that produces no completion event.
    Run(StorageJob),
    /// Storage work of a component other than a replica. The test host keeps the work itself, and finds it by this id.
    Elsewhere(u64),
}

/// The result of finished work.
#[expect(clippy::large_enum_variant, reason = "most work is a flush")]
pub enum Done {
    /// A completion event for the replica that requested the work.
    Replica(TopicPartition, ReplicaEvent),
    /// The test host must now run the other component's work that has this id.
    Elsewhere(u64),
    /// The work has no completion event.
    Nothing,
}

/// The disk and write-ahead log of one broker incarnation.
pub struct Storage {
    /// The disk.
    pub disk: SimDisk,
    /// The disk with a reserve, if the logs are to be opened on that.
    pub guarded: Option<Arc<dyn Disk>>,
    /// The write-ahead log.
    pub wal: Wal,
    /// Pending storage work, in request order.
    pub work: VecDeque<Work>,
    /// Whether the files of its logs are in memory.
    pub memory: Arc<Memory>,
    /// Tracks the bytes queued for each other broker, for backpressure on fetch responses.
    pub send_budget: Arc<SendBudget>,
    /// The free space of the disk, as far as a test has published it.
    pub space: Arc<crate::DiskSpace>,
    /// The pools of this process. They have no limit unless a test sets one.
    pub pools: Pools,
    /// Whether the remote store is verified.
    pub store: Arc<millrace_tier::StoreHealth>,
    /// The calls to the remote store that the test has not answered yet.
    pub calls: Vec<(crate::StoreTicket, millrace_tier::Request)>,
    /// Number of flushes done.
    pub flushes: usize,
    /// The cause for which a replica or witness is offline.
    pub failure: Option<Failure>,
    /// Number of times that a replica or witness has opened again.
    pub reopenings: usize,
    /// The replica key of its broker.
    key: ReplicaKey,
    /// The simulated boot id. It increases with each reboot of the machine.
    run: u64,
}

fn not_found(error: DiskError) -> Result<(), DiskError> {
    if error.is_not_found() { Ok(()) } else { Err(error) }
}

/// How long a peer may be silent before its session ends.
const SESSION_TIMEOUT: Duration = Duration::from_millis(400);

/// The members of a partition and its settings of replication.
#[derive(Debug, Clone)]
pub struct Membership {
    pub first: Configuration,
    pub replication: Replication,
}

impl Membership {
    /// A membership with `key` as the only voter.
    pub fn alone(key: ReplicaKey) -> Self {
        Self {
            first: Configuration::first(vec![Voter { key, role: VoterRole::Data }]),
            replication: Replication::default(),
        }
    }
}

impl Storage {
    /// Creates the storage of the default test broker.
    pub fn new(seed: u64) -> Self {
        Self::of(ReplicaKey { broker: BROKER, directory: DIRECTORY }, seed)
    }

    /// Creates the storage of the broker identified by `key`. `seed` determines the random choices of its simulated
    /// disk.
    pub fn of(key: ReplicaKey, seed: u64) -> Self {
        Self::open(SimDisk::new(seed, FaultPlan::default()), key, 1)
    }

    fn open(disk: SimDisk, key: ReplicaKey, run: u64) -> Self {
        let boot = NewStart { directory: key.directory, boot_id: format!("run {run}"), nonce: 7 };
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let wal = Wal::open(&shared, Path::new(WAL_DIR), JournalOptions::default(), boot).expect("wal");
        let send_budget = Arc::new(SendBudget::new(1 << 20));
        Self {
            disk,
            guarded: None,
            wal,
            work: VecDeque::new(),
            memory: Arc::default(),
            send_budget,
            space: Arc::default(),
            pools: Pools::default(),
            store: Arc::default(),
            calls: Vec::new(),
            flushes: 0,
            failure: None,
            reopenings: 0,
            key,
            run,
        }
    }

    /// Simulates a crash, and returns the storage as the restarted process finds it. `corrupt` may change the disk
    /// before the restart.
    pub fn crash(&self, kind: CrashKind, corrupt: impl FnOnce(&SimDisk)) -> Self {
        let disk = self.disk.crash(kind);
        corrupt(&disk);
        // The page cache survives a process crash, but not a reboot.
        Self::open(disk, self.key, if kind == CrashKind::Process { self.run } else { self.run + 1 })
    }

    /// Opens a partition's log and creates its only replica, as a host does at startup.
    pub fn replica(&self, partition: TopicPartition, config: LogConfig, now: Now) -> Replica {
        self.member(partition, config, Membership::alone(self.key), now)
    }

    /// Creates the witness of a partition with the given membership.
    pub fn witness(&self, partition: TopicPartition, membership: Membership) -> Witness {
        let state = self.wal.partition(partition).cloned().unwrap_or_default();
        Witness::new(partition, self.me(), &HardState::from(&state), membership.first, SESSION_TIMEOUT)
    }

    /// Opens a partition's log and makes a replica that is one of several members.
    pub fn member(&self, partition: TopicPartition, config: LogConfig, membership: Membership, now: Now) -> Replica {
        let state = self.wal.partition(partition).cloned().unwrap_or_default();
        let known = RecoveryInput::from_state(&state, self.wal.starts().same_boot());
        let inner = self.guarded.clone().unwrap_or_else(|| Arc::new(self.disk.clone()));
        let disk: Arc<dyn Disk> = Arc::new(ColdDisk { inner, memory: Arc::clone(&self.memory) });
        let dir = partition_dir(partition);
        let (log, recovery) = Log::open(&disk, &dir, partition, config, &known, now).expect("the log opens");
        Replica::new(ReplicaParts {
            partition,
            log,
            recovery,
            me: self.me(),
            hard_state: HardState::from(&state),
            first: membership.first,
            replication: membership.replication,
            fetch_max_bytes: 1 << 20,
            check_interval: Duration::from_secs(300),
            timing: millrace_raft::Settings { session_timeout: SESSION_TIMEOUT, ..millrace_raft::Settings::default() },
            send_budget: Arc::clone(&self.send_budget),
            space: Arc::clone(&self.space),
            store: Arc::clone(&self.store),
            memory: crate::ReplicaMemory::new(&self.pools, &Owner::Topic(partition.to_string().into())),
        })
    }

    /// The identity of this process's replicas.
    pub fn me(&self) -> ReplicaInstance {
        ReplicaInstance { key: self.key, incarnation: self.wal.starts().current.incarnation }
    }

    /// Deletes the data of a replica that has left the partition, but keeps its vote, as the real broker does.
    pub fn retire(&mut self, partition: TopicPartition, hard_state: &HardState) {
        while let Some(work) = self.work.pop_front() {
            self.finish(work);
        }
        self.wal.write(&hard_state.retirement(partition)).and_then(|()| self.wal.flush()).expect("room");
        // A learner that has fetched nothing has no files yet.
        self.disk.remove_dir_all(&partition_dir(partition)).or_else(not_found).expect("removed");
    }

    /// Queues the storage work that `effect` requests. Any other effect is returned to the caller.
    pub fn take(&mut self, partition: TopicPartition, effect: ReplicaEffect) -> Option<ReplicaEffect> {
        let work = match effect {
            ReplicaEffect::WriteWal { token, records } => Work::Write(partition, token, records),
            ReplicaEffect::Flush(work) => Work::Flush(partition, self.merged(partition, work)),
            ReplicaEffect::Job(job) => Work::Job(partition, job),
            ReplicaEffect::DetachedJob(job) => Work::Run(job),
            ReplicaEffect::ReadHardState => Work::Read(partition),
            ReplicaEffect::Offline(failure) => {
                self.failure = Some(*failure);
                return None;
            }
            ReplicaEffect::Reopened { .. } => {
                self.failure = None;
                self.reopenings += 1;
                return None;
            }
            effect => return Some(effect),
        };
        self.work.push_back(work);
        None
    }

    /// Merges `work` with the last queued work if that is a waiting flush of its log. A log's first counts as begun.
    fn merged(&mut self, partition: TopicPartition, work: FlushWork) -> FlushWork {
        let is_own = |work: &Work| matches!(work, Work::Flush(other, _) if *other == partition);
        let may_merge = work.follows && self.work.iter().filter(|work| is_own(work)).count() > 1;
        let Some(Work::Flush(_, last)) = self.work.pop_back_if(|last| may_merge && is_own(last)) else { return work };
        let mut waiting = WaitingFlushes::default();
        waiting.push(partition, last, ());
        waiting.push(partition, work, ());
        waiting.take().remove(0).1
    }

    /// Like `take`, for a partition with a single replica. Panics if `effect` is a truncation or a read for a follower,
    /// since neither can occur without peers.
    pub fn take_of_one(&mut self, partition: TopicPartition, effect: ReplicaEffect) -> Option<ReplicaEffect> {
        assert!(
            !matches!(&effect, ReplicaEffect::Job(job) if ["truncate", "warm"].contains(&job.name())),
            "a single replica: {effect:?}"
        );
        self.take(partition, effect)
    }

    /// Whether there is data of a partition.
    pub fn has_data(&self, partition: TopicPartition) -> bool {
        self.disk.list(&partition_dir(partition)).is_ok()
    }

    /// Does one piece of work.
    pub fn finish(&mut self, work: Work) -> Done {
        match work {
            Work::Flush(partition, work) => {
                let upto = work.upto;
                let epoch = work.epoch;
                let result = work.run();
                let suspect = result.is_err() && !work.rewritten;
                self.flushes += 1;
                // Write the flushed offset to the WAL, as the real broker does after a flush. This record would be
                // wrong if it came after the record of a later truncation or removal. That cannot happen here, since
                // work runs in request order.
                let tp = partition;
                let flushed = result.is_ok().then_some(wal::Record::Flushed { tp, upto });
                let note: Vec<_> = flushed.into_iter().chain(suspect.then_some(wal::Record::Suspect { tp })).collect();
                self.wal.write(&note).expect("room");
                Done::Replica(partition, ReplicaEvent::Flushed { upto, epoch, result })
            }
            Work::Write(partition, token, records) => {
                let result = self.wal.write(&records).and_then(|()| self.wal.flush());
                Done::Replica(partition, ReplicaEvent::WriteDone { token, result })
            }
            Work::Read(partition) => {
                Done::Replica(partition, ReplicaEvent::HardStateRead(Box::new(self.wal.stored(partition))))
            }
            Work::Job(partition, job) => Done::Replica(partition, ReplicaEvent::JobDone(job.run())),
            Work::Run(job) => {
                job.run();
                Done::Nothing
            }
            Work::Elsewhere(number) => Done::Elsewhere(number),
        }
    }
}
