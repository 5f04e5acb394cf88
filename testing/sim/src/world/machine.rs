//! One machine: its disk, its clocks, and the broker's process while it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use millrace_metadata::membership::FEATURE_LEVEL;
use millrace_metadata::{Image, PeerAddress};
use millrace_mirror::host::FenceLock;
use millrace_node::host::Address;
use millrace_raft::ReplicaKey;
use millrace_storage::{Disk, SimDisk};
use millrace_types::{BrokerId, Instant, LeaderEpoch, TopicPartition};

use super::membership::{DiscoveryState, Unformatted};
use crate::broker::{self, Clock, Entry, Happening, Notice, Process};
use crate::ghost::Mirror;
use crate::invariant::linearizable::Asked;
use crate::invariant::watermark::Watermarks;
use crate::options::Options;
use crate::queue::Micros;

/// The maximum number of times that a broker may restart without contact with a peer.
///
/// In a handshake, a broker lists its last 32 process starts, and the peer must recognize one of them. So this limit
/// must stay below 32.
const MISSED_STARTS_MAX: u64 = 4;

/// The placeholder broker id of a machine that is unused, or whose broker has not been given an id yet.
pub(super) const NO_BROKER: BrokerId = BrokerId(-1);

/// The role of a machine in the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    /// The machine is off, and its disk is empty.
    Spare,
    /// Its broker belongs to the cluster, or is meant to join it.
    Member,
    /// Its broker runs on a copy of a member's disk, or asks for a member's id, so the cluster must refuse it. The
    /// checkers ignore that broker's own state.
    Intruder,
}

/// One machine and the broker on it.
pub(super) struct Machine {
    pub(super) broker: BrokerId,
    pub(super) duty: Duty,
    /// The address for other brokers. Clients use the same host.
    pub(super) peer: PeerAddress,
    /// How the broker finds its cluster: by a cluster file, by `--join`, or by founding one.
    pub(super) entry: Entry,
    /// Whether the next start runs this release, and not the old one of the run.
    pub(super) is_upgraded: bool,
    /// Whether the operator has ever switched this machine to another release.
    pub(super) was_upgraded: bool,
    /// The cluster that the disk belongs to. `None` until a process has started on the current disk.
    pub(super) cluster_id: Option<String>,
    /// The process of a broker that has not joined a cluster yet. It runs only the state machine that joins a cluster.
    pub(super) unformatted: Option<Unformatted>,
    pub(super) discovery_state: DiscoveryState,
    /// The durable metadata, as last seen.
    pub(super) image: Option<Arc<Image>>,
    pub(super) asked: Asked,
    pub(super) clock: Clock,
    pub(super) disk: SimDisk,
    /// While the disk has no room for copies: the number of the process, and its copies at the last check.
    pub(super) without_room: Option<(u64, crate::invariant::reserve::Copies)>,
    /// No disk operation completes before this time.
    pub(super) disk_hangs_until: Micros,
    /// Whether a disk fault was injected for the current process. The fault may not have triggered yet.
    pub(super) disk_fault: bool,
    /// Whether an earlier process had a disk fault since the machine booted. The kernel reports a failed write-back to
    /// the next process that flushes the file.
    pub(super) earlier_disk_fault: bool,
    /// Whether the power will fail during one of the next operations that modify the disk.
    pub(super) power_armed: bool,
    /// Whether a journal was damaged since the last start that succeeded.
    pub(super) is_damaged: bool,
    /// Whether the write-ahead log has ever lost records.
    pub(super) has_lost_wal: bool,
    /// The files `starts` that were damaged, with the bytes that remained.
    pub(super) damaged_starts: BTreeMap<PathBuf, Option<Bytes>>,
    /// The tasks of a process end with it, so the next one finds this lock free.
    pub(super) fence_lock: Rc<FenceLock>,
    /// The replicated partitions whose log was corrupted on this machine.
    pub(super) corrupted: BTreeSet<TopicPartition>,
    /// The batches that corruption has ever hit on this machine, by their checksums.
    pub(super) corrupted_batches: BTreeSet<u32>,
    /// The operator's copies of the segment files of these logs, from before their corruption.
    pub(super) segment_copies: BTreeMap<TopicPartition, BTreeMap<PathBuf, Bytes>>,
    /// The key of this machine's replicas. `None` until a process has started on the current disk.
    pub(super) key: Option<ReplicaKey>,
    /// Whether the machine is powered off, so that connection attempts get no answer.
    pub(super) off: bool,
    pub(super) process: Option<Box<Process>>,
    /// The events that wait for a paused process. `None` if the process is not paused.
    pub(super) paused: Option<Vec<Happening>>,
    /// When the last pause has begun.
    pub(super) paused_at: Micros,
    /// The number of the machine's current boot.
    pub(super) boot: u64,
    /// The boot in which each partition's log was last opened.
    pub(super) opened_in: BTreeMap<TopicPartition, u64>,
    /// The partitions with a failed flush since their log was last opened.
    pub(super) unflushable: BTreeSet<TopicPartition>,
    pub(super) channels: BTreeMap<(Address, Address), Micros>,
    pub(super) notices: Vec<Notice>,
    pub(super) watermarks: Watermarks,
    /// The epochs in which this broker has coordinated the consumer group, with their start times.
    pub(super) coordinated: Vec<(Instant, LeaderEpoch)>,
    /// The checkers' copies of this machine's replica logs, as last seen.
    pub(super) mirrors: BTreeMap<TopicPartition, Mirror>,
    /// The logs that were opened but not checked yet, and whether each may have lost unflushed records.
    pub(super) reopened: BTreeMap<TopicPartition, bool>,
    /// For each peer, how many times this broker has started since it last had a session with that peer.
    pub(super) missed_starts: BTreeMap<BrokerId, u64>,
}

impl Machine {
    pub(super) fn new(broker: BrokerId, disk: SimDisk) -> Self {
        Self {
            broker,
            duty: Duty::Member,
            peer: PeerAddress { host: broker::host(broker), port: 9093 },
            entry: Entry::File,
            is_upgraded: false,
            was_upgraded: false,
            cluster_id: None,
            unformatted: None,
            discovery_state: DiscoveryState::default(),
            image: None,
            asked: Asked::default(),
            clock: Clock::default(),
            disk,
            without_room: None,
            disk_hangs_until: 0,
            disk_fault: false,
            earlier_disk_fault: false,
            power_armed: false,
            is_damaged: false,
            has_lost_wal: false,
            damaged_starts: BTreeMap::new(),
            fence_lock: Rc::default(),
            corrupted: BTreeSet::new(),
            corrupted_batches: BTreeSet::new(),
            segment_copies: BTreeMap::new(),
            key: None,
            off: false,
            process: None,
            paused: None,
            paused_at: 0,
            boot: 1,
            opened_in: BTreeMap::new(),
            unflushable: BTreeSet::new(),
            channels: BTreeMap::new(),
            notices: Vec::new(),
            watermarks: Watermarks::default(),
            coordinated: Vec::new(),
            mirrors: BTreeMap::new(),
            reopened: BTreeMap::new(),
            missed_starts: BTreeMap::new(),
        }
    }

    /// The feature level of the release that the next start runs.
    pub(super) fn release_level(&self, options: &Options) -> u16 {
        if self.is_upgraded { FEATURE_LEVEL } else { options.old_level() }
    }

    /// Whether a fault may restart this broker.
    ///
    /// Returns `false` once the broker has restarted `MISSED_STARTS_MAX` times without a session with some peer. After
    /// too many such restarts, that peer would no longer recognize the broker.
    pub(super) fn may_restart(&self) -> bool {
        self.missed_starts.values().all(|starts| *starts < MISSED_STARTS_MAX)
    }

    /// Forgets a removed replica, so that a later replica of the partition starts without state.
    pub(super) fn forget(&mut self, partition: TopicPartition) {
        self.mirrors.remove(&partition);
        self.reopened.remove(&partition);
        self.opened_in.remove(&partition);
        self.unflushable.remove(&partition);
        self.corrupted.remove(&partition);
        self.segment_copies.remove(&partition);
        self.watermarks.forget(partition);
    }

    /// The number of the running process, or 0 if the broker is down.
    pub(super) fn number(&self) -> u64 {
        self.process
            .as_deref()
            .map(Process::number)
            .or_else(|| self.unformatted.as_ref().map(|unformatted| unformatted.number))
            .unwrap_or(0)
    }

    /// Whether the power has failed during a disk operation.
    pub(super) fn power_went_off(&self) -> bool {
        self.power_armed && self.disk.list(std::path::Path::new("")).is_err()
    }

    /// Caps the acknowledged offset of each log in `mirrors` at the replica's log end, in case the replica has just
    /// begun a truncation.
    ///
    /// The checkers normally do this after each step of a replica. They do not run if the power fails during the step,
    /// so this function is called instead.
    pub(super) fn record_truncations(&mut self) {
        let Some(process) = self.process.as_deref() else { return };
        for (partition, mirror) in
            self.mirrors.iter_mut().filter(|(partition, _)| !self.reopened.contains_key(partition))
        {
            if let Some(raft) = process.consensus(*partition) {
                mirror.acknowledges(0, raft.status().position.offset);
            }
        }
    }

    pub(super) const fn is_disk_at_fault(&self) -> bool {
        self.disk_fault || self.earlier_disk_fault
    }

    pub(super) fn disk_is_limited(&self) -> bool {
        self.disk.space().is_ok_and(|space| space.total < 1 << 40)
    }

    /// Whether the broker is running and can serve clients.
    pub(super) fn is_ready(&self) -> bool {
        self.process.as_deref().is_some_and(Process::is_ready)
    }
}
