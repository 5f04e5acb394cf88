//! Lists and changes groups, and lists and aborts the transactions that hold them back.

mod abort;
mod describe;
mod idle;
mod list;
mod remove;
mod reset;
mod summary;
mod target;
mod transactions;

pub use abort::abort_transaction;
pub use describe::{CommittedOffset, GroupDescription, describe_group, group_offsets};
pub(crate) use idle::idle_concern;
pub use list::{GroupFilter, GroupList, list_groups};
pub use remove::{DeletedOffsets, delete_group, delete_offsets};
pub use reset::permit_reset;
pub use reset::reset_near;
pub use reset::set_starts;
pub use reset::{Reset, ResetResult, reset_offsets};
pub use summary::is_of_other_type;
pub use target::{LogOffsets, mistaken_time, obstacle};
pub use transactions::{HeldPartition, Transaction, TransactionFilter, TransactionList, list_transactions};

pub use crate::position::Target;
