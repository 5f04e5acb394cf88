//! **I50**: a watch gets the committed records in order. It misses only records that a later one of their key has
//! replaced. If it misses another tombstone, the leader that has served it tells it to list again.

use millrace_client::ConsumerRecord;
use millrace_client::core::kv::check_complete;
use millrace_protocol::conditional::Page;
use millrace_types::Offset;

use super::violation;
use crate::ledger::KeyLog;
use crate::observed::Violation;

/// A deletion that a watch has missed.
#[derive(Debug, Clone, Copy)]
pub struct Missed {
    /// The offset of the tombstone.
    pub offset: Offset,
    /// The index of the broker that has served the watch, and the number of elections until then.
    pub source: (Option<usize>, usize),
}

/// Checks the `record` that a watch gets at the position `from`. Returns the last deletion that it has skipped.
pub(crate) fn check(log: &KeyLog, from: Offset, record: &ConsumerRecord) -> Result<Option<Offset>, Violation> {
    let due = log.changes.get(&record.offset).filter(|_| record.offset >= from);
    if due.is_none_or(|due| record.key.as_deref() != Some(&due.key) || record.value != due.value) {
        violation("watched", format!("a watch at {from} gets {record:?} in place of {due:?}"))?;
    }
    let mut missed = None;
    for (offset, skipped) in log.changes.range(from..record.offset) {
        if log.changes.range(offset + 1..).all(|(_, later)| later.key != skipped.key) {
            if skipped.value.is_some() {
                violation("watched", format!("a watch misses {skipped:?} at {offset}"))?;
            }
            missed = Some(*offset);
        }
    }
    Ok(missed)
}

/// Checks that leader's answer to a read that began after a watch had missed the deletion at `missed`.
pub(crate) fn check_told(missed: Offset, page: &Page) -> Result<(), Violation> {
    if missed == 0 || check_complete(missed, page).is_err() {
        return Ok(());
    }
    violation("watched", format!("a watch has missed {missed}, but the log is complete from {}", page.complete_from))
}
