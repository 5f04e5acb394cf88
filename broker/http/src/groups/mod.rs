//! The routes of groups, and of the transactions that hold them back.

mod describe;
mod list;
mod remove;
mod reset;
mod summary;
mod target;
mod transactions;

pub use target::Target;
pub use transactions::{HeldPartition, Transaction, TransactionList};

use crate::route::Route;

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![list::route(), describe::route(), remove::route(), reset::route(), transactions::route()]
}
