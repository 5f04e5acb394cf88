//! A simulated broker process: its core, its disk, and bookkeeping for the invariants.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_metadata::{Image, LocalState};
use millrace_raft::{
    Acknowledged, ConfigurationId, FetchBody, FetchRequest, FetchResponse, Message, Position, ReplicaKey,
};
use millrace_replica::Core;
use millrace_replica::testing::at_ms;
use millrace_types::{BrokerId, DirectoryId, TopicId, TopicPartition};
use uuid::Uuid;

use crate::directory::Directory;
use crate::frame::Frame;
use crate::sessions::codec::{Hello, LENGTH_LEN, PeerMessage, StartId, hello_frame};
use crate::sessions::settings::{LocalBroker, PeerSettings};
use crate::sessions::{LinkId, PeerEvent, Sessions, SessionsEvent, ShortcutChange, Shortcuts, StoredStart, channel_of};

pub(crate) const PARTITIONS: usize = 6;
/// The message classes: control, fetch responses, and catch-up responses. A *slot* is one class of one partition.
pub(crate) const CLASSES: usize = 3;
pub(crate) const CONTROL: usize = 0;
pub(crate) const CATCH_UP: usize = 2;
pub(crate) const SLOTS: usize = PARTITIONS * CLASSES;

/// Returns the broker id of `side`. Side 0 dials, and side 1 accepts.
pub(crate) fn broker(side: usize) -> BrokerId {
    BrokerId(i32::try_from(side).expect("small") + 1)
}

pub(crate) fn partition(slot: usize) -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(0x70)), i32::try_from(slot / CLASSES).expect("small"))
}

/// Creates a sessions core that hosts all partitions of the test. The core knows no leader for them. So when a session
/// ends, it notifies them all at once, instead of staggering their elections.
pub(crate) fn new_core(local: &LocalBroker, seen: &[StoredStart], settings: &PeerSettings, seed: u64) -> Sessions {
    let image = Image::new(LocalState { broker: Some(local.broker), ..LocalState::default() });
    let mut core = Sessions::new(local, [0, 1].map(broker), seen, settings, Arc::new(Directory::new(image)), seed);
    for slot in (0..SLOTS).step_by(CLASSES) {
        core.step(at_ms(0), SessionsEvent::Hosted(partition(slot)), &mut Vec::new());
    }
    core
}

/// The event for an accepted connection that begins with `hello`.
pub(crate) fn accepted(connection: LinkId, hello: &Hello) -> SessionsEvent {
    SessionsEvent::Accepted { connection, frame: hello_frame(hello).slice(LENGTH_LEN..) }
}

/// The event that reports an I/O result to the core of `side`.
pub(crate) fn io_event(side: usize, event: PeerEvent) -> SessionsEvent {
    SessionsEvent::Peer { broker: broker(1 - side), event }
}

/// The event by which `side` sends a message to the other side.
pub(crate) fn send_event(side: usize, message: PeerMessage, catch_up: bool) -> SessionsEvent {
    let PeerMessage { partition, to, message, records } = message;
    let to = ReplicaKey { broker: broker(1 - side), directory: to };
    SessionsEvent::Send { partition, to, message, records: records.to_bytes(), catch_up }
}

/// Returns the number of the channel for the messages of `slot`: one message class of one partition.
pub(crate) fn channel(slot: usize, channels: u8) -> u8 {
    match slot % CLASSES {
        CONTROL => 0,
        CATCH_UP => channels + 1,
        _ => channel_of(partition(slot), channels),
    }
}

/// The number of recent process starts that a disk keeps, besides the start that the peer has stored.
const KEPT: usize = 8;

/// The state that survives a restart.
#[derive(Debug, Clone)]
pub(crate) struct Disk {
    pub(crate) directory: DirectoryId,
    /// All process starts on this disk, oldest first.
    pub(crate) starts: Vec<StartId>,
    /// This disk's newest process start that the peer is known to have stored.
    pub(crate) reported: Option<StartId>,
    pub(crate) remembered: BTreeMap<DirectoryId, StartId>,
    /// For each data directory of the peer, the process start with which the last session began. Only the invariant
    /// checks use it.
    pub(crate) accepted: BTreeMap<DirectoryId, StartId>,
}

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) side: usize,
    pub(crate) disk: usize,
    pub(crate) core: Sessions,
    pub(crate) shortcuts: Shortcuts,
    pub(crate) alive: bool,
    /// All process starts on this process's disk, up to and including its own.
    pub(crate) history: Vec<StartId>,
    pub(crate) directory: DirectoryId,
    pub(crate) settings: PeerSettings,
    /// The number of the latest timer. Earlier timers are ignored.
    pub(crate) timer: u64,
    pub(crate) up: bool,
    /// The channel whose connection opened last. A `Refetch` notification names no channel, so the test attributes it
    /// to this one.
    pub(crate) opened: u8,
    pub(crate) lagged: Option<std::time::Duration>,
    /// The start time of the process, in microseconds.
    pub(crate) born: u64,
    /// The time at which the last WAL write becomes durable. Writes complete in order.
    pub(crate) wal_write: u64,
    /// Bytes written to the catch-up channel.
    pub(crate) caught_up: usize,
    pub(crate) sessions: u64,
    /// For each partition and message class, the number of messages passed to the core while the session was up.
    pub(crate) sent: [i64; SLOTS],
    /// The value of `sent` when the replicas were last notified of a possible loss.
    pub(crate) notified: [i64; SLOTS],
    /// For each sending process, the last sequence number received from it, per partition and message class.
    pub(crate) received: BTreeMap<usize, [i64; SLOTS]>,
    /// For each partition and message class, whether a possible loss was reported since the last message arrived. Only
    /// then may messages be missing.
    pub(crate) excused: [bool; SLOTS],
}

impl Process {
    pub(crate) fn new(side: usize, disk: usize, store: &mut Disk, settings: PeerSettings, nonce: u64) -> Self {
        let incarnation = store.starts.last().map_or(1, |start| start.incarnation + 1);
        store.starts.push(StartId { incarnation, nonce });
        let history = store.starts.clone();
        let local = LocalBroker {
            cluster_id: "millrace".to_owned(),
            broker: broker(side),
            directory: store.directory,
            starts: history[history.len().saturating_sub(KEPT)..].to_vec(),
            reported: store.reported.map(|start| (broker(1 - side), start)).into_iter().collect(),
            generation: 1,
        };
        let other = broker(1 - side);
        let seen = store.remembered.iter().map(|(directory, start)| StoredStart {
            broker: other,
            directory: *directory,
            start: *start,
            wal_heartbeats: 0,
        });
        let core = new_core(&local, &seen.collect::<Vec<_>>(), &settings, nonce);
        let shortcuts = Shortcuts::default();
        shortcuts.apply(ShortcutChange::Informed((0..SLOTS).map(partition).collect()));
        Self {
            side,
            disk,
            core,
            shortcuts,
            alive: true,
            history,
            directory: store.directory,
            settings,
            timer: 0,
            up: false,
            opened: 0,
            lagged: None,
            born: 0,
            wal_write: 0,
            caught_up: 0,
            sessions: 0,
            sent: [0; SLOTS],
            notified: [0; SLOTS],
            received: BTreeMap::new(),
            excused: [false; SLOTS],
        }
    }

    pub(crate) fn start(&self) -> StartId {
        *self.history.last().expect("it has started")
    }

    /// Records that the replicas were told of a possible message loss, for each slot (one message class of one
    /// partition) that `is_affected` selects.
    pub(crate) fn notify(&mut self, is_affected: impl Fn(usize) -> bool) {
        for slot in (0..SLOTS).filter(|slot| is_affected(*slot)) {
            self.notified[slot] = self.sent[slot];
            self.excused[slot] = true;
        }
    }
}

/// Builds the message with sequence number `serial` that process `from` sends in `slot`.
pub(crate) fn message(slot: usize, from: usize, serial: i64, records: Frame) -> PeerMessage {
    let sender = i64::try_from(from).expect("small");
    let message = if slot % CLASSES == CONTROL {
        Message::Fetch(FetchRequest {
            epoch: 1,
            position: Position::default(),
            acknowledged: Acknowledged::default(),
            recovering: false,
            ineligible: false,
            configuration: ConfigurationId::default(),
            high_watermark: serial,
            log_start: sender,
            copying: None,
            compared: 0,
            prefix: None,
            nonce: 0,
            keeps_tombstones: None,
            tiered: None,
            stream: 0,
        })
    } else {
        Message::FetchResponse(FetchResponse {
            epoch: i32::try_from(slot % CLASSES).expect("small"),
            leader: None,
            position: Position { epoch: 0, offset: serial },
            incarnation: 1,
            high_watermark: serial,
            log_start: sender,
            commit: None,
            unanimous: false,
            configuration: None,
            compacted: millrace_raft::Compacted::default(),
            keeps_tombstones: false,
            tiered: None,
            stream: 0,
            body: FetchBody::Records { upto: 0, epoch_markers: Vec::new(), spans: Vec::new() },
        })
    };
    PeerMessage { partition: partition(slot), to: DirectoryId::from_u128(1), message, records }
}

/// Decodes a test message into its slot (partition and message class), sending process and sequence number.
pub(crate) fn read(message: &PeerMessage) -> (usize, usize, i64) {
    let (class, serial, sender) = match &message.message {
        Message::Fetch(fetch) => (CONTROL, fetch.high_watermark, fetch.log_start),
        Message::FetchResponse(response) => {
            (usize::try_from(response.epoch).expect("small"), response.high_watermark, response.log_start)
        }
        _ => panic!("never sent"),
    };
    let number = usize::try_from(message.partition.partition).expect("small");
    (number * CLASSES + class, usize::try_from(sender).expect("small"), serial)
}
