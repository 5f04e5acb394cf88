//! The actors. Each runs one core (a deterministic state machine without I/O) on one of the threads called arbiters.
//!
//! ```text
//! arbiter (thread)      router <- inbox <- other arbiters, storage threads, listeners
//!                         |
//!   socket <-> connection |-> partition, witness -> storage threads
//!                         |-> group coordinator
//!                         |-> metadata core (arbiter 0)
//!                         `-> sessions with other brokers (the last arbiter) <-> peer threads
//! ```
//!
//! `turn.rs` is the loop of every actor. A core asks for I/O by returning effects. `millrace_node::host` carries them
//! out, using the threads, disk and sockets that `host.rs` provides.

mod admission;
pub mod arbiter;
mod connection;
mod connections;
mod coordinator;
mod counted;
mod deleted_users;
mod forcing;
mod host;
pub(crate) mod journal_thread;
mod local_connection;
mod login_check;
mod mailbox;
mod metadata;
mod open_logs;
mod own_call;
mod pace;
mod partition;
mod router;
mod run_queue;
pub(crate) mod sessions;
mod sessions_handle;
mod slot;
mod storage_queue;
pub(crate) mod threads;
mod timers;
mod turn;
mod wake;
