//! The state that all threads of one broker share: arbiters, storage threads, peer sockets and the HTTP interface.

mod arbiters;
mod clients;
mod life;
mod peers;
mod server;
mod storage;
mod workers;

pub use arbiters::{ArbiterState, ArbiterStats};
pub use clients::ClientState;
pub use life::{LifeState, RemovalReason};
pub use peers::{PeerReport, PeerState};
pub(crate) use server::Parts;
pub use server::ServerState;
pub use storage::StorageState;
pub use workers::WorkerState;
