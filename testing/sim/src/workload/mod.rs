//! The simulated clients and their workloads. They use the real cores of the client library, driven by the event queue.

mod admin;
mod churned;
mod consumer;
mod drill;
mod exactly_once;
mod group;
mod keys;
mod member;
mod moves;
mod offsets;
mod probe;
mod producer;
mod raw;
mod sasl;
mod security;
mod seeker;
mod share;
mod single;
mod wire;

pub use admin::Admin;
pub(crate) use admin::create;
pub use churned::{CHURNED, ChurnedConsumer, ChurnedProducer};
pub use consumer::Consumer;
pub use drill::{Drill, StreamsClient};
pub use exactly_once::{Copier, Reader, Writer};
pub use group::{GROUP, group_partition};
pub use keys::{User, Watcher};
pub use member::Member;
pub use offsets::CommittedOffsets;
pub use probe::Probe;
pub use producer::Producer;
pub(crate) use security::requests::text;
pub use security::{Role, SECURED_TOPICS, SecurityAdmin, Visitor, is_set_up};
pub use seeker::Seeker;
pub use share::{ShareAdmin, SlowWorker, Worker};
pub(crate) use single::Single;
pub use wire::Wire;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use millrace_client::ClientConfig;
use millrace_support::SeededRng;
use millrace_types::{Instant, LeaderEpoch, Now, Offset};

use crate::accounts::{Account, WORKER};
use crate::history::History;
use crate::observed::{Part, Value};
use crate::options::Options;

/// Address of the first broker.
pub const BOOTSTRAP: &str = "b1:9092";

/// The state of the run that a client can use during its turn.
#[derive(Debug)]
pub struct Context<'a> {
    /// The current time.
    pub now: Now,
    /// The client operations so far.
    pub history: &'a mut History,
    /// The run's options.
    pub options: &'a Options,
    /// Whether the faults have ended, so that clients should finish their work.
    pub calm: bool,
    /// While a response is delivered: the epochs in which the broker that sent it has coordinated the consumer group,
    /// each with its start time, oldest first. Empty at other times.
    pub coordinated: &'a [(Instant, LeaderEpoch)],
    /// While a response is delivered: the index of the broker that sent it.
    pub responder: Option<usize>,
}

/// A simulated client with its workload.
pub trait Client {
    /// Returns the client's network interface.
    fn wire(&mut self) -> &mut dyn Wire;
    /// Handles the core's events and makes new requests. Returns whether it did anything.
    fn work(&mut self, cx: &mut Context<'_>) -> bool;
    /// When `work` should be called next, independently of the network deadline.
    fn wake(&self) -> Instant;
    /// Describes the client's unfinished work, given the high watermarks `ends`. Returns `None` if the client is done.
    fn missing(&mut self, ends: &BTreeMap<Part, Offset>) -> Option<String>;
    /// The account with which the cores of the client library log in.
    fn account(&self) -> Account {
        WORKER
    }
    /// Whether the client has replaced its core since the last call, so that its old connections must be closed.
    fn take_remade(&mut self) -> bool {
        false
    }
}

/// Draws the settings of a client.
pub(crate) fn client_config(rng: &mut SeededRng, name: &str, options: &Options) -> ClientConfig {
    let addresses: Vec<String> = (1..=options.cluster.brokers).map(|broker| format!("b{broker}:9092")).collect();
    let mut config = ClientConfig::new(&addresses.join(","));
    config.client_id = name.to_owned();
    config.request_timeout = Duration::from_millis(rng.pick(&[300, 1_000, 5_000]));
    config.api_timeout = Duration::from_secs(rng.pick(&[5, 20]));
    config.connect_timeout = Duration::from_millis(rng.pick(&[300, 2_000]));
    config.reconnect_backoff = Duration::from_millis(rng.pick(&[1, 20]));
    config.reconnect_backoff_max = Duration::from_millis(rng.pick(&[50, 500]));
    config.retry_backoff = Duration::from_millis(rng.pick(&[1, 50]));
    config.retry_backoff_max = Duration::from_millis(rng.pick(&[100, 500]));
    config.metadata_max_age = Duration::from_millis(rng.pick(&[500, 60_000]));
    if let Some(own) = options.degraded {
        // Impatient clients would hide a slow broker, and would never be served by a slow cluster.
        config.request_timeout = Duration::from_millis(5_000 + 12 * own.slowness_ms());
        config.api_timeout = 4 * config.request_timeout;
        config.metadata_max_age = Duration::from_secs(300);
        config.retry_backoff = Duration::from_millis(50);
        config.reconnect_backoff = Duration::from_millis(50);
    }
    config
}

/// Encodes a record value as its number followed by padding.
pub(crate) fn encode(value: Value, padding: u64) -> Bytes {
    let mut bytes = value.to_be_bytes().to_vec();
    let padding = usize::try_from(padding).unwrap_or(0);
    bytes.extend((0..padding).map(|at| u8::try_from((at as u64 ^ value) & 0xff).unwrap_or(0)));
    bytes.into()
}

/// Decodes a record value. Returns `None` if the bytes are corrupt.
pub(crate) fn decode(bytes: &[u8]) -> Option<Value> {
    let (number, padding) = bytes.split_first_chunk::<8>()?;
    let value = Value::from_be_bytes(*number);
    let right = |(at, byte): (usize, &u8)| u64::from(*byte) == (at as u64 ^ value) & 0xff;
    padding.iter().enumerate().all(right).then_some(value)
}
