//! The published view of a replica: other threads of its broker read it without a message to the replica.

mod places;

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use millrace_raft::{Configuration, InvariantViolation};
use millrace_storage::LogView;
use millrace_tier::TierStatus;
use millrace_types::{BrokerId, LeaderEpoch, Offset, ProducerId, TopicPartition, TransactionFlow, VerificationToken};

use crate::traffic::TrafficCounter;

/// A counter that increases whenever the topics, brokers or partition leaders known to this broker change.
///
/// To cache a response, read the counter before building the response. The response stays valid until the counter
/// changes.
#[derive(Debug, Clone, Default)]
pub struct Generation(Arc<AtomicU64>);

impl Generation {
    /// Increments the counter. Call this after the change is visible to readers.
    pub fn advance(&self) {
        self.0.fetch_add(1, Ordering::AcqRel);
    }

    /// The current value of the counter.
    #[must_use]
    pub fn current(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }
}

/// The published state of one replica. Other threads read it without sending the replica a message.
#[derive(Debug)]
pub struct PartitionView {
    /// The partition.
    pub partition: TopicPartition,
    /// Segments, offsets and high watermark.
    pub log: LogView,
    /// The records that this replica has appended as the leader.
    pub received: TrafficCounter,
    /// The records that consumers have fetched from this replica.
    pub sent: TrafficCounter,
    /// The packed [`Leadership`]. This replica appears as the leader only once the start of its epoch is durable.
    leadership: AtomicU64,
    /// Whether this leader may report its latest offset to clients. That requires its high watermark to cover every
    /// offset that an earlier leader may have reported (KIP-207).
    reports_latest: AtomicBool,
    /// For a leader: how many replicas are in sync, itself included.
    in_sync: AtomicUsize,
    /// The brokers of the in-sync replicas. A former leader keeps its last in-sync set. Empty if this replica has never
    /// led.
    in_sync_brokers: ArcSwap<Arc<[BrokerId]>>,
    /// The last epoch that the replica led; 0 for none.
    led_epoch: AtomicI32,
    /// For a leader: the lowest offset acknowledged by its followers, or `i64::MAX` if no follower has reported yet.
    held_by_all: AtomicI64,
    /// Grows with each change of the leader or of the in-sync replicas.
    changes: AtomicU64,
    /// The broker-wide change counter. This view increments it when its leader or in-sync set changes.
    generation: OnceLock<Generation>,
    /// Offsets from here on are not served. After a failed flush this is the end of the durable records, else
    /// `i64::MAX`.
    readable_end: AtomicI64,
    /// Whether acknowledged records from `readable_end` on are lost to corruption. If so, clients must not be told that
    /// the log ends at `readable_end`.
    corrupt: AtomicBool,
    /// Whether a flush or write has been pending for so long that the disk counts as hung ([`Self::is_hung`]).
    hung: AtomicBool,
    /// Whether appends are refused for lack of space.
    full: AtomicBool,
    /// Whether the replica has no vote, and waits for disk space to copy the log.
    waits_for_space: AtomicBool,
    /// Whether compaction runs on this log.
    compacts: AtomicBool,
    /// See [`Self::removals`].
    removals: AtomicU64,
    key_bytes: AtomicU64,
    too_many_keys: AtomicBool,
    load_refused: AtomicBool,
    /// See [`Self::cut`]; -1 for none.
    cut: AtomicI64,
    has_cut: AtomicBool,
    /// See [`Self::nonces`].
    nonces: ArcSwapOption<Vec<(LeaderEpoch, u32)>>,
    tier_status: ArcSwapOption<TierStatus>,
    queue_refusal: ArcSwapOption<String>,
    /// Whether the leader is to ask its queues for their room for delayed jobs. It clears the flag when it does.
    pub needs_delay_room: AtomicBool,
    configuration: ArcSwapOption<Configuration>,
    violation: OnceLock<InvariantViolation>,
}

impl PartitionView {
    /// The view of a replica that has no leader yet.
    #[must_use]
    pub fn new(partition: TopicPartition, log: LogView) -> Self {
        Self {
            partition,
            log,
            received: TrafficCounter::default(),
            sent: TrafficCounter::default(),
            leadership: AtomicU64::new(Leadership::default().packed()),
            reports_latest: AtomicBool::new(false),
            in_sync: AtomicUsize::new(1),
            in_sync_brokers: ArcSwap::from_pointee(Arc::from([])),
            led_epoch: AtomicI32::new(0),
            held_by_all: AtomicI64::new(i64::MAX),
            changes: AtomicU64::new(0),
            generation: OnceLock::new(),
            readable_end: AtomicI64::new(i64::MAX),
            corrupt: AtomicBool::new(false),
            hung: AtomicBool::new(false),
            full: AtomicBool::new(false),
            waits_for_space: AtomicBool::new(false),
            compacts: AtomicBool::new(false),
            removals: AtomicU64::new(0),
            key_bytes: AtomicU64::new(0),
            too_many_keys: AtomicBool::new(false),
            load_refused: AtomicBool::new(false),
            cut: AtomicI64::new(-1),
            has_cut: AtomicBool::new(false),
            nonces: ArcSwapOption::empty(),
            tier_status: ArcSwapOption::empty(),
            queue_refusal: ArcSwapOption::empty(),
            needs_delay_room: AtomicBool::new(false),
            configuration: ArcSwapOption::empty(),
            violation: OnceLock::new(),
        }
    }

    /// The epoch that this replica leads; `None` while it does not.
    #[must_use]
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        let leadership = self.leadership();
        leadership.is_own.then_some(leadership.epoch)
    }

    /// The leader and its epoch, as far as this replica knows them.
    #[must_use]
    pub fn leader(&self) -> Option<(BrokerId, LeaderEpoch)> {
        let leadership = self.leadership();
        Some((leadership.leader?, leadership.epoch))
    }

    /// The greatest epoch that this replica knows of; 0 for none.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.leadership().epoch
    }

    /// Returns the token that lets a batch begin a transaction in this partition. Take it before asking the
    /// coordinator whether the transaction is ongoing: a marker that is appended after this call voids the token.
    #[must_use]
    pub fn verification_token(&self, flow: TransactionFlow) -> VerificationToken {
        VerificationToken { leader_epoch: self.epoch(), log_end: self.log.log_end(), flow }
    }

    /// A number that grows with each change of the leader or of the in-sync replicas. A host remembers the last value,
    /// and updates its table of leaders when the value differs.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Whether this leader may report its latest offset. A new leader's high watermark may be below an offset that the
    /// previous leader reported, so clients must retry until the high watermark has caught up.
    #[must_use]
    pub fn reports_latest(&self) -> bool {
        self.reports_latest.load(Ordering::Acquire)
    }

    /// How many replicas are in sync with this leader, itself included.
    #[must_use]
    pub fn in_sync(&self) -> usize {
        self.in_sync.load(Ordering::Relaxed)
    }

    /// Returns the brokers of the in-sync replicas, including the leader. A former leader returns its last in-sync set,
    /// and a replica that has never led returns an empty list.
    #[must_use]
    pub fn in_sync_brokers(&self) -> Arc<[BrokerId]> {
        Arc::clone(&self.in_sync_brokers.load())
    }

    /// The number of records that the slowest follower of this leader lacks, as far as the followers have reported.
    #[must_use]
    pub fn max_lag(&self) -> u64 {
        let lag = self.log.log_end().saturating_sub(self.held_by_all.load(Ordering::Relaxed));
        u64::try_from(lag).unwrap_or(0)
    }

    fn leadership(&self) -> Leadership {
        Leadership::unpacked(self.leadership.load(Ordering::Acquire))
    }

    /// Returns the offset at which reads must stop, even if the high watermark is higher. After a failed flush this is
    /// the end of the durable records. A healthy log returns `i64::MAX`.
    #[must_use]
    pub fn readable_end(&self) -> Offset {
        self.readable_end.load(Ordering::Acquire)
    }

    /// Whether the offset `end` lies beyond the readable part of the log, or exactly where corrupt records begin.
    ///
    /// If so, `end` must not be reported to clients as the end of the log. A consumer would take the missing records
    /// for a truncation, and rewind.
    #[must_use]
    pub fn hides(&self, end: Offset) -> bool {
        let readable = self.readable_end();
        end > readable || end == readable && self.corrupt.load(Ordering::Acquire)
    }

    /// The violated invariant that has stopped the replica.
    #[must_use]
    pub fn violation(&self) -> Option<InvariantViolation> {
        self.violation.get().copied()
    }

    /// Publishes the first violation of an invariant.
    pub fn set_violation(&self, violation: InvariantViolation) {
        self.violation.get_or_init(|| violation);
    }

    /// Whether a flush or write of the replica has been under way for so long that its disk counts as hanging.
    #[must_use]
    pub fn is_hung(&self) -> bool {
        self.hung.load(Ordering::Relaxed)
    }

    /// Whether the disk has been full for a while: the replica refuses appends.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Whether the replica has no vote, and waits for disk space to copy the log.
    #[must_use]
    pub fn waits_for_space(&self) -> bool {
        self.waits_for_space.load(Ordering::Relaxed)
    }

    pub(crate) fn set_waits_for_space(&self, waits: bool) {
        self.waits_for_space.store(waits, Ordering::Relaxed);
    }

    /// Whether compaction runs on this log. The topic's `cleanup.policy` alone does not tell, because nothing is
    /// compacted until an upgrade of the cluster is finalized.
    #[must_use]
    pub fn compacts(&self) -> bool {
        self.compacts.load(Ordering::Acquire)
    }

    /// A count that changes before and after tombstones or transaction markers are removed from the log. A reader that
    /// sees a change may have read a value, and then missed the tombstone that deletes it.
    #[must_use]
    pub fn removals(&self) -> u64 {
        self.removals.load(Ordering::Acquire)
    }

    /// The size of the key index, as `conditional.append.max.bytes` counts it.
    #[must_use]
    pub fn key_bytes(&self) -> u64 {
        self.key_bytes.load(Ordering::Relaxed)
    }

    /// Whether this replica leads, and has dropped its key index because the keys exceed the topic's limit.
    #[must_use]
    pub fn has_too_many_keys(&self) -> bool {
        self.too_many_keys.load(Ordering::Relaxed) && self.leader_epoch().is_some()
    }

    /// Publishes the results of [`Self::key_bytes`] and [`Self::has_too_many_keys`].
    pub(crate) fn set_keys(&self, bytes: u64, has_too_many: bool) {
        set_flag(&self.too_many_keys, has_too_many);
        if self.key_bytes.load(Ordering::Relaxed) != bytes {
            self.key_bytes.store(bytes, Ordering::Relaxed);
        }
    }

    /// Whether this replica leads, and its coordinator or its key index cannot be loaded from the log.
    #[must_use]
    pub fn refuses_load(&self) -> bool {
        self.load_refused.load(Ordering::Relaxed) && self.leader_epoch().is_some()
    }

    /// Publishes whether a load is stuck at records that cannot be read. The one who loads calls this.
    pub fn set_load_refused(&self, is_refused: bool) {
        set_flag(&self.load_refused, is_refused);
    }

    /// Publishes the results of [`Self::compacts`] and [`Self::removals`].
    pub(crate) fn set_compaction(&self, compacts: bool, removals: u64) {
        if (self.compacts(), self.removals()) != (compacts, removals) {
            self.compacts.store(compacts, Ordering::Release);
            self.removals.store(removals, Ordering::Release);
        }
    }

    /// The cut of a promoted mirror (rule E11). A leader publishes it once it takes writes.
    #[must_use]
    pub fn cut(&self) -> Option<Offset> {
        Some(self.cut.load(Ordering::Acquire)).filter(|cut| *cut >= 0)
    }

    /// Whether the configuration has a cut. A new leader knows that before it takes writes.
    #[must_use]
    pub fn has_cut(&self) -> bool {
        self.has_cut.load(Ordering::Acquire)
    }

    pub(crate) fn set_has_cut(&self, has_cut: bool) {
        set_flag(&self.has_cut, has_cut);
    }

    /// Publishes the cut.
    pub fn set_cut(&self, cut: Option<Offset>) {
        self.cut.store(cut.unwrap_or(-1), Ordering::Release);
    }

    /// The producers and first offsets of the transactions that a recent promotion has aborted.
    #[must_use]
    pub fn aborted_at_cut(&self) -> Vec<(ProducerId, Offset)> {
        let aborted = self.cut().into_iter().flat_map(|cut| self.log.aborted_across(cut));
        aborted.map(|one| (one.producer_id, one.first_offset)).collect()
    }

    /// The state of the uploads, if this replica leads a partition with tiered storage.
    #[must_use]
    pub fn tier_status(&self) -> Option<Arc<TierStatus>> {
        if self.leader_epoch().is_some() { self.tier_status.load_full() } else { None }
    }

    /// Publishes the state of the uploads.
    pub fn set_tier_status(&self, status: Option<TierStatus>) {
        if status.is_some() || self.tier_status.load().is_some() {
            self.tier_status.store(status.map(Arc::new));
        }
    }

    /// The reason and the remedy, if this replica leads and refuses producers because a queue is full.
    #[must_use]
    pub fn queue_refusal(&self) -> Option<Arc<String>> {
        if self.leader_epoch().is_some() { self.queue_refusal.load_full() } else { None }
    }

    pub(crate) fn set_queue_refusal(&self, text: Option<String>) {
        self.queue_refusal.store(text.map(Arc::new));
    }

    /// The members of the partition as this replica knows them; `None` until it takes part.
    #[must_use]
    pub fn configuration(&self) -> Option<Arc<Configuration>> {
        self.configuration.load_full()
    }

    /// Publishes the members.
    pub fn set_configuration(&self, configuration: Configuration) {
        self.configuration.store(Some(Arc::new(configuration)));
    }

    /// The last epoch that this replica led; 0 for none.
    #[must_use]
    pub fn led_epoch(&self) -> LeaderEpoch {
        self.led_epoch.load(Ordering::Acquire)
    }

    /// Links this view to `generation`, the broker-wide counter of metadata changes. Every later change of leader or
    /// in-sync set increments that counter. Repeated calls, which only tests make, are ignored.
    pub fn count_changes_in(&self, generation: &Generation) {
        let _published_before = self.generation.set(generation.clone());
    }

    /// Publishes whether the disk hangs, and whether it is full. Only the replica's own state machine calls this and
    /// the other setters.
    pub fn set_disk(&self, hung: bool, full: bool) {
        set_flag(&self.hung, hung);
        set_flag(&self.full, full);
    }

    /// Publishes that the records from `end` on are lost to corruption.
    pub fn set_corrupt(&self, end: Offset) {
        self.limit_reads(end);
        self.corrupt.store(true, Ordering::Release);
    }

    /// Takes back [`Self::set_corrupt`].
    pub(crate) fn set_intact(&self) {
        self.limit_reads(Offset::MAX);
        self.corrupt.store(false, Ordering::Release);
    }

    /// Limits reads to the offsets below `end`.
    pub fn limit_reads(&self, end: Offset) {
        self.readable_end.store(end, Ordering::Release);
    }

    /// Publishes the leader.
    pub fn set_leadership(&self, leadership: Leadership) {
        debug_assert!(leadership.epoch > 0 || leadership.leader.is_none(), "epochs start at 1");
        if leadership.is_own && self.led_epoch() != leadership.epoch {
            self.led_epoch.store(leadership.epoch, Ordering::Release);
        }
        let packed = leadership.packed();
        if self.leadership.load(Ordering::Acquire) != packed {
            self.leadership.swap(packed, Ordering::AcqRel);
            self.changed();
        }
    }

    fn changed(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
        if let Some(generation) = self.generation.get() {
            generation.advance();
        }
    }

    /// Publishes whether this leader may report its latest offset to clients; see [`Self::reports_latest`].
    pub fn set_reports_latest(&self, reports: bool) {
        set_flag(&self.reports_latest, reports);
    }

    /// Publishes the lowest offset that this leader's followers have acknowledged, or `None` if no follower has
    /// reported.
    pub fn set_held_by_all(&self, upto: Option<Offset>) {
        let upto = upto.unwrap_or(Offset::MAX);
        if self.held_by_all.load(Ordering::Relaxed) != upto {
            self.held_by_all.store(upto, Ordering::Relaxed);
        }
    }

    /// Publishes the in-sync set. `brokers` is empty when this replica stops leading; the previous list is then kept.
    pub fn set_in_sync(&self, brokers: Arc<[BrokerId]>) {
        self.in_sync.store(brokers.len().max(1), Ordering::Relaxed);
        if !brokers.is_empty() && **self.in_sync_brokers.load() != brokers {
            self.in_sync_brokers.store(Arc::new(brokers));
            self.changed();
        }
    }
}

/// The leader and epoch as one replica knows them. They are packed into one atomic number, so that readers always see a
/// matching pair. The upper half is the epoch, and the lower half is the leader's id, or -1 for none. The sign bit,
/// which epochs do not use, is set when this replica is the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The epoch the replica is in.
    pub epoch: LeaderEpoch,
    /// The leader of that epoch, if known.
    pub leader: Option<BrokerId>,
    /// Whether the replica itself leads.
    pub is_own: bool,
}

impl Leadership {
    const OWN: u64 = 1 << 63;

    fn packed(self) -> u64 {
        let id = self.leader.map_or(-1, |leader| leader.0);
        let own = if self.is_own { Self::OWN } else { 0 };
        u64::from(self.epoch.cast_unsigned()) << 32 | u64::from(id.cast_unsigned()) | own
    }

    fn unpacked(packed: u64) -> Self {
        let half = |bits: u64| u32::try_from(bits & u64::from(u32::MAX)).unwrap_or(0).cast_signed();
        let id = half(packed);
        Self {
            epoch: half((packed & !Self::OWN) >> 32),
            leader: (id >= 0).then_some(BrokerId(id)),
            is_own: packed & Self::OWN != 0,
        }
    }
}

/// Stores only a change, as all setters do that run after every event. A store takes the cache line away from the
/// threads that read the view.
fn set_flag(flag: &AtomicBool, value: bool) {
    if flag.load(Ordering::Relaxed) != value {
        flag.store(value, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_is_one_number() {
        for epoch in [0, 1, 7, i32::MAX] {
            for leader in [None, Some(BrokerId(0)), Some(BrokerId(i32::MAX))] {
                for is_own in [false, true] {
                    let leadership = Leadership { epoch, leader, is_own };
                    assert_eq!(Leadership::unpacked(leadership.packed()), leadership);
                }
            }
        }
    }
}
