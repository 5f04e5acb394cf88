//! The clients as state machines, without a socket, clock, thread or random source. All I/O, time and randomness come
//! from the host, the code that drives the state machine.
//!
//! # The loop of a host
//! 1. Report events: call [`Machine::opened`], [`Machine::frame`] and [`Machine::closed`], and also
//!    [`Machine::written`] if [`Machine::counts_writes`] is true. Pass the application's requests to the methods of
//!    `ProducerCore`, `ConsumerCore`, `ShareCore`, `StoreCore` or `AdminCore`. They take the time as an argument.
//! 2. Call [`Machine::advance`]. It does the work that is due, including time-outs.
//! 3. Perform all network operations from [`Machine::poll_output`] in order, then deliver all events of
//!    [`Machine::poll_event`].
//! 4. Sleep until [`Machine::deadline`], or until something happens.
//!
//! [`FrameReader`](crate::FrameReader) splits received bytes into frames. The behaviour depends only on the seed and on
//! the order and times of the calls.
//!
//! # Why state machines
//!
//! Sockets are the easy part of a Kafka client. The difficult part is its reaction to rare events: a lost response to a
//! batch with a sequence number, a rebalance in progress, a leader that has moved. Only a simulation produces them by
//! the thousand, and a client that is written for a runtime cannot run in one. Retry rules are tested without sockets,
//! and the simulator tests them together with those of the broker. The alternatives were:
//!
//! - **Tasks and channels for each connection**, the usual design. The state is spread over the tasks, and no test can
//!   control their order.
//! - **librdkafka.** It is not written in Rust and is not deterministic.
//! - **A second client for the simulator only.** The simulation would then not test the client that applications use.

pub mod admin;
pub mod assignor;
pub(crate) mod backoff;
pub(crate) mod call;
pub mod cluster;
mod connection;
pub mod consumer;
pub mod kv;
pub(crate) mod latest;
pub mod login;
pub(crate) mod lookup;
pub mod producer;
#[doc(hidden)]
pub mod raw;
pub(crate) mod run;
pub mod share;
#[cfg(test)]
pub(crate) mod testing;

use bytes::Bytes;
use millrace_types::{Instant, Now};

pub use cluster::{Cluster, ConnectionId, NetOutput};
pub use millrace_types::Random;

use crate::error::ClientError;

/// The interface between a host and any of the clients.
pub trait Machine {
    /// An event for the application.
    type Event;

    /// The connections and the metadata.
    fn cluster(&mut self) -> &mut Cluster;

    /// Does the work that is due at `now`.
    fn advance(&mut self, now: Now);

    /// The latest time for the next call of [`Machine::advance`].
    fn deadline(&self, now: Now) -> Instant;

    /// The next event for the application.
    fn poll_event(&mut self) -> Option<Self::Event>;

    /// Reports that `connection` has been established.
    fn opened(&mut self, now: Now, connection: ConnectionId) {
        self.cluster().opened(now.instant, connection);
    }

    /// Passes in a frame received on `connection`, without its length prefix.
    fn frame(&mut self, now: Now, connection: ConnectionId, frame: Bytes) {
        self.cluster().frame(now.instant, connection, frame);
    }

    /// Whether the host must report each completed socket write. This is needed with acks=0, where a request gets no
    /// response and completes once it is written.
    fn counts_writes(&self) -> bool {
        false
    }

    /// Reports that all of `frame`, which came from [`NetOutput::Write`], has been written to the socket.
    fn written(&mut self, _now: Now, connection: ConnectionId, frame: &[u8]) {
        self.cluster().written(connection, frame);
    }

    /// Reports that `connection` has ended or could not be established.
    fn closed(&mut self, now: Now, connection: ConnectionId, reason: &ClientError) {
        self.cluster().closed(now.instant, connection, reason);
    }

    /// Returns the next network operation for the host to perform.
    fn poll_output(&mut self) -> Option<NetOutput> {
        self.cluster().poll_output()
    }
}
