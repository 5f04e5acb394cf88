//! The leader's work on its partition's place in the store: uploads, retention and sweeps.
//!
//! ```text
//! Claim -> Find -> Read -> Cut -> Idle -> Pack -> Put -> Publish -> Confirm -> Idle
//!            |                      |                       ^          |
//!            v                      +-- nothing to upload --+          v
//!          Fenced                                                    Fenced
//! ```
//!
//! | file | holds |
//! | --- | --- |
//! | `uploader.rs` | these steps |
//! | `claims.rs` | the listings that show a later leader |
//! | `plan.rs` | which records a round uploads, and which have expired |
//! | `pack.rs` | the disk job that turns segments into objects |
//! | `merge.rs` | the merge of small objects |
//! | `check.rs` | the search for objects that the store has lost |
//! | `anchors.rs` | the manifests that stay for restore points |
//! | `sweeper.rs` | deletions |
//! | `line.rs` | one call after the other, each repeated until it succeeds |

mod anchors;
mod check;
mod claims;
mod event;
mod line;
mod merge;
mod pack;
mod plan;
mod sweeper;
#[cfg(test)]
mod tests;
mod uploader;

pub use event::{Ticket, UploadContext, UploadEffect};
pub use pack::{Pack, Packed};
pub use uploader::Uploader;
