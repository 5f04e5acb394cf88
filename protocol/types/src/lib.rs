//! Types that every Millrace crate shares: identifiers, offsets, epochs, time, principals, ACLs and Kafka's error codes.
//!
//! The crate also has a seeded random number generator, and a macro with which tests switch on deliberate bugs. It has
//! no clock, no entropy and no I/O. A type that only one crate needs belongs in that crate.

#![forbid(unsafe_code)]

pub mod acl;
mod doubling;
mod error_code;
#[doc(hidden)]
pub mod field;
mod generation;
mod id;
mod login;
mod mutation;
mod named;
#[doc(hidden)]
pub mod quantity;
pub mod quota;
mod random;
pub mod schema;
mod schema_ids;
mod secret;
#[doc(hidden)]
pub mod shell;
mod tiering;
mod time;
mod transaction;

pub use doubling::Doubling;
pub use error_code::ErrorCode;
pub use generation::{SKIPPED_EPOCHS, first_epoch, generation_above, generation_of, is_restore_epoch, restore_epoch};
pub use id::{BrokerId, DirectoryId, Incarnation, LeaderEpoch, Offset, ProducerId, TopicId, TopicPartition};
pub use id::{NO_PRODUCER_ID, NO_SEQUENCE, START_BITS, restoration_of};
pub use login::{Principal, SaslMechanism, ScramMechanism, SecurityProtocol};
pub use named::UnknownName;
pub use random::Random;
pub use schema_ids::SchemaIdRanges;
pub use secret::Secret;
pub use tiering::{FolderId, TierSettings, Tiered};
pub use time::{Instant, Now, Timestamp};
pub use transaction::{InheritedTransaction, LogPlace, MarkerSpan};
pub use transaction::{Marker, Producer, TransactionFlow, TransactionOutcome, VerificationToken};
