//! Tiered storage: the formats in the store, and the state machines that upload, read and delete.
//!
//! Nothing here calls a store. A state machine returns a [`Call`], and its host makes it. The rules B1 to B29 are in
//! `docs/design/remote_data.md`.

#![forbid(unsafe_code)]

pub mod alive;
mod edit;
mod health;
mod join;
pub mod keeper;
mod manifest;
mod memory;
pub mod mutation;
mod name;
mod object;
pub mod point;
mod read;
pub mod restore;
mod status;
mod store;
mod upload;
mod wire;

pub use health::{
    EMPTY_LOG, HELD_BESIDE_ORIGINAL, HELD_FOR_WATCH, LOST_LOG, NO_STORE, PointOrders, PointStatus, StoreHealth,
};
pub use manifest::{Anchor, Entry, EpochMark, Manifest, Page};
pub use memory::MemoryStore;
pub use name::{Name, PartitionPath};
pub use object::{Block, Footer};
pub use read::{Miss, PartId, ReadStats, Reader, RemoteLog, RepairAnswer, RepairContext, RepairReader, Search};
pub use status::{TierStatus, TieringProblem};
pub use store::{Backoff, Call, Failure, Lane, ListedObject, Outcome, Request, Response, StoreError};
pub use upload::{Pack, Packed, Ticket, UploadContext, UploadEffect, Uploader};
pub use wire::FormatError;
