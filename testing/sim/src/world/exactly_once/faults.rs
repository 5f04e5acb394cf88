//! The faults that aim at transactions and groups: requests that arrive late and twice, and coordinators that move in
//! the middle of a request. Other faults cut the power while compaction replaces segments, and cut a replica off.

use bytes::{Buf, Bytes};
use kafka_protocol::messages::ApiKey;
use millrace_cluster::calls::{CALL_TIMEOUT, coordinator_partition};
use millrace_metadata::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use millrace_node::host::Message;
use millrace_protocol::{BatchBuilder, BatchLimits, Codec, ValidBatches};
use millrace_replica::{Acks, PartitionOp, ReplicaEvent};
use millrace_types::{Producer, TopicPartition};

use crate::broker::{Event, Happening, NOBODY, Net, Process};
use crate::invariant::prepared;
use crate::queue::Micros;
use crate::world::network::home;
use crate::world::{Phase, World};

/// The time for which a broker keeps the connection of a late request, in microseconds.
const LINGER: u64 = 200_000;

impl World {
    /// Injects faults for the request `frame` that a client sends on `link`. Returns whether the frame is held back.
    ///
    /// The client of a held frame loses its connection at once, as if a proxy had reset it. The client then repeats the
    /// request on a new connection, and may be in a later transaction when the held frame reaches the broker.
    pub(in crate::world) fn disturb_request(&mut self, link: u64, frame: &Bytes) -> bool {
        let Some(own) = self.options.exactly_once.as_ref().filter(|_| self.phase == Phase::Safety) else {
            return false;
        };
        let mut header = frame.clone();
        let (Ok(Ok(key)), Ok(version)) = (header.try_get_i16().map(ApiKey::try_from), header.try_get_i16()) else {
            return false;
        };
        // The second value tells whether the request carries an epoch that ends with its transaction (KIP-890).
        let (late_percent, is_fenced) = match key {
            ApiKey::EndTxn | ApiKey::TxnOffsetCommit => (own.late_percent, version >= 5),
            ApiKey::AddPartitionsToTxn | ApiKey::AddOffsetsToTxn => (own.late_percent / 3, false),
            ApiKey::Produce | ApiKey::InitProducerId => (own.late_percent / 3, true),
            ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::ConsumerGroupHeartbeat | ApiKey::StreamsGroupHeartbeat => {
                (0, true)
            }
            _ => return false,
        };
        let rng = &mut self.exactly_once.rng;
        let handling = self.options.delay.1 + 4 * self.options.flush_delay.1;
        let unseats = key != ApiKey::Produce && rng.chance(own.unseat_percent);
        let is_late = rng.chance(late_percent);
        let moment = rng.below(handling);
        let longest = rng.pick(&[1, 50_000, 300_000, 1_500_000]);
        let delay = rng.below(longest);
        if unseats {
            self.after(moment, Happening::Unseat(home(link)));
        }
        if is_late {
            self.trace.line(self.micros(), format_args!("{key:?} {version} on {link} is held for {delay}"));
            let elections = (!is_fenced).then(|| self.coordinator_elections(frame));
            self.send_up_after(link, delay, Net::Late { link, frame: frame.clone(), elections });
            self.after(0, Happening::Net(Net::Lost(link)));
        }
        is_late
    }

    /// Delivers a frame that was held back.
    ///
    /// In version 1 of the protocol, a broker recognizes a late request only by a newer connection of the same producer
    /// (transactions T9). The broker has seen no such connection if the coordinator was elsewhere in the meantime. The
    /// protocol gives no guarantee in that case, so the frame is dropped and counted apart.
    pub(in crate::world) fn release(&mut self, link: u64, frame: Bytes, elections: Option<usize>) {
        if elections.is_some_and(|before| before != self.coordinator_elections(&frame)) {
            self.history.reached.unguarded += 1;
        } else {
            self.history.reached.late += 1;
            self.happen(Happening::Net(Net::Up(link, frame)));
        }
        self.after(LINGER, Happening::Net(Net::HungUp(link)));
    }

    /// In some cases, cuts the power of machine `at` within the next disk operations. One of its replicas is about to
    /// replace segments (compaction K11).
    pub(super) fn interrupt_swap(&mut self, at: usize) {
        let percent = self.options.exactly_once.as_ref().map_or(0, |own| own.interrupt_percent);
        let machine = &self.brokers[at];
        let rng = &mut self.exactly_once.rng;
        if self.phase == Phase::Safety && machine.may_restart() && rng.chance(percent) {
            let process = machine.number();
            let changes = rng.below(25);
            self.arm_power(at, changes);
            self.after(10 * self.options.flush_delay.1, Happening::Crash { process, power: true });
        }
    }

    /// Injects the recurring fault of a run with a focus. It is called every 20 ms.
    pub(super) fn strike(&mut self) {
        let focus = self.options.exactly_once.as_ref().and_then(|own| own.focus);
        if focus.is_none() || self.phase != Phase::Safety {
            return;
        }
        match self.options.cluster.corrupt_machine {
            Some(at)
                if self.exactly_once.rng.chance(10)
                    && self.brokers[at].is_ready()
                    && self.brokers[at].may_restart() =>
            {
                self.crash(at, false);
            }
            None if self.exactly_once.rng.chance(20) => {
                let at = self.any_machine();
                self.cut_off(at);
            }
            _ => {}
        }
    }

    /// In some cases, cuts machine `at` off from the others until their sessions have ended. Returns whether it has.
    pub(super) fn cut_off(&mut self, at: usize) -> bool {
        let Some(options) = &self.options.exactly_once else { return false };
        let percent = options.isolate_percent;
        let cuts_coordinators = options.cuts_coordinators;
        let (shortest, longest) = if cuts_coordinators { (1_300, 1_600) } else { (100, 600) };
        let now = self.micros();
        let own = &mut self.exactly_once;
        if self.phase != Phase::Safety || now < own.isolated_until || !own.rng.chance(percent) {
            return false;
        }
        let session = Micros::try_from(self.options.cluster.sessions.session_timeout.as_micros()).unwrap_or(0);
        let length = session + 1_000 * own.rng.between(shortest, longest);
        own.isolated_until = now + length;
        let at = if cuts_coordinators { self.transaction_coordinator().unwrap_or(at) } else { at };
        self.block(|from, to| from == at || to == at, |_| length);
        true
    }

    /// The first machine that leads a partition of `__transaction_state`.
    fn transaction_coordinator(&self) -> Option<usize> {
        let topic = self.newest.as_deref()?.topic(TRANSACTION_STATE)?.id;
        let coordinates = |process: &Process| coordinated(process).iter().any(|partition| partition.topic == topic);
        self.brokers.iter().position(|machine| machine.process.as_deref().is_some_and(coordinates))
    }

    /// Appends the state of an unused transactional id to `partition`, as if the id had seen 32,000 transactions. The
    /// next coordinator loads it, and a writer takes it (transactions T7). No run is long enough to reach that epoch.
    fn age_an_id(&mut self, at: usize, partition: TopicPartition) {
        let topic = self.newest.as_deref().and_then(|image| image.topic(TRANSACTION_STATE));
        let Some(topic) = topic.filter(|topic| topic.id == partition.topic && self.exactly_once.aged < 4) else {
            return;
        };
        self.exactly_once.aged += 1;
        let id = format!("aged-{}", self.exactly_once.aged);
        let now = self.brokers[at].clock.now(self.micros());
        if coordinator_partition(&id, topic.partition_count()) != Some(partition.partition) {
            return;
        }
        let producer = Producer {
            id: i64::MAX - i64::from(self.exactly_once.aged),
            epoch: i16::MAX - self.exactly_once.rng.pick(&[1, 2, 4]),
        };
        let (key, value) = prepared::idle_record(&id, producer, now.wall);
        let batch = BatchBuilder::new(now.wall, Codec::None).push(Some(&key), Some(&value)).build().ok();
        let Some(batches) = batch.and_then(|batch| ValidBatches::check(batch, &BatchLimits::default(), now.wall).ok())
        else {
            return;
        };
        let op = PartitionOp::Produce {
            batches,
            token: None,
            at: None,
            acks: Acks::All,
            deadline: now.instant.after(CALL_TIMEOUT),
        };
        self.broker(at, Event::Message(Message::Replica(partition, ReplicaEvent::Call { from: NOBODY, op })));
        self.history.aged_ids.push(id);
    }

    /// The percentage of transaction markers that a replica gets a second time, after a delay.
    pub(in crate::world) fn echo_percent(&self) -> u64 {
        self.options.exactly_once.as_ref().filter(|_| self.phase == Phase::Safety).map_or(0, |own| own.echo_percent)
    }

    /// The number of leaders that the internal topic has had whose coordinators serve the request `frame`.
    fn coordinator_elections(&self, frame: &Bytes) -> usize {
        let is_for_group = frame.starts_with(&(ApiKey::TxnOffsetCommit as i16).to_be_bytes());
        let name = if is_for_group { CONSUMER_OFFSETS } else { TRANSACTION_STATE };
        let topic = self.newest.as_deref().and_then(|image| image.topic(name)).map(|topic| topic.id);
        let ghosts = self.ghosts.iter().filter(|(partition, _)| Some(partition.topic) == topic);
        ghosts.map(|(_, ghost)| ghost.leaders.len()).sum()
    }

    /// Moves a coordinator away from machine `at`, by a leadership transfer or by killing the broker.
    pub(in crate::world) fn unseat(&mut self, at: usize) {
        let machine = &self.brokers[at];
        let is_running = self.phase == Phase::Safety && machine.paused.is_none();
        let led = machine.process.as_deref().filter(|_| is_running).map(coordinated).unwrap_or_default();
        if led.is_empty() {
            return;
        }
        self.history.reached.unseated += 1;
        if self.options.faults.kill_ms > 0 && machine.may_restart() && self.exactly_once.rng.chance(30) {
            self.crash(at, false);
        } else {
            let partition = self.exactly_once.rng.pick(&led);
            self.age_an_id(at, partition);
            self.transfer_partition(at, partition);
        }
    }
}

/// The partitions of internal topics that `process` leads.
fn coordinated(process: &Process) -> Vec<TopicPartition> {
    let image = process.image();
    let led = process.views().filter(|view| view.leader_epoch().is_some()).map(|view| view.partition);
    led.filter(|partition| image.topic_by_id(partition.topic).is_some_and(|topic| topic.internal)).collect()
}
