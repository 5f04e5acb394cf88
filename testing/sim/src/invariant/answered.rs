//! **I46**: the calls to a store are linearizable. Each answer fits a place in the log that was its committed end at
//! some time during the call. **I47**: each condition of a committed record holds at its place.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_protocol::conditional::{Page, Unmet};
use millrace_types::Offset;

use super::violation;
use crate::ledger::{Change, Key, KeyLog};
use crate::observed::Violation;

/// Checks a read of `key`, or of all keys. `begun` is the committed end at the call.
pub(crate) fn check_read(log: &KeyLog, begun: Offset, key: Option<Key>, page: &Page) -> Result<(), Violation> {
    if !(begun..=log.end).contains(&page.end) {
        return violation("answered", format!("a read during {begun}..={} ends at {}", log.end, page.end));
    }
    let all = || log.changes.values().map(|change| change.key).collect();
    let keys: BTreeSet<Key> = key.map_or_else(all, |key| [key].into());
    let due: Vec<_> = keys.iter().filter_map(|key| Some((&key[..], log.entry(*key, page.end)?))).collect();
    let read = page.entries.iter().map(|it| (&it.key[..], (it.revision, &it.value, it.lease.map(|it| it.token))));
    if read.eq(due.iter().copied()) { Ok(()) } else { violation("answered", format!("{page:?} must have {due:?}")) }
}

/// Checks that the call has committed `change`, at `revision` if the client has learned that.
pub(crate) fn check_done(
    log: &KeyLog,
    begun: Offset,
    change: &Change,
    revision: Option<Offset>,
) -> Result<(), Violation> {
    if log.changes.range(begun..).any(|(at, own)| own == change && revision.is_none_or(|revision| revision == *at)) {
        return Ok(());
    }
    violation("answered", format!("{change:?} is done at {revision:?}, but not committed in {begun}..{}", log.end))
}

/// Checks the reason for which `change` was refused.
pub(crate) fn check_refusal(log: &KeyLog, begun: Offset, change: &Change, unmet: Unmet) -> Result<(), Violation> {
    // A filler can cover a billion offsets. Between two records, only the condition on the offset tells them apart.
    let after_records = log.changes.range(begun..).map(|(offset, _)| offset + 1);
    let ends = after_records.chain([begun, unmet.found]).chain(change.offset);
    if ends
        .filter(|end| (begun..=log.end).contains(end))
        .any(|end| log.unmet(change, end) == Some((unmet.condition, unmet.found)))
    {
        return Ok(());
    }
    violation("answered", format!("{change:?} has {unmet:?} nowhere in {begun}..={}", log.end))
}

/// Checks that no value is `refused` and yet written, or written twice. Only renewals repeat a value.
pub(crate) fn check_values(log: &KeyLog, refused: &BTreeSet<Bytes>) -> Result<(), Violation> {
    let mut written = BTreeSet::new();
    for (offset, change) in log.changes.iter().filter(|(_, change)| change.lease.zip(change.fence).is_none()) {
        if change.value.as_ref().is_some_and(|value| refused.contains(value) || !written.insert(value)) {
            return violation("answered", format!("{change:?} at {offset} was refused, or written before"));
        }
    }
    Ok(())
}

/// Checks the conditions of the next record.
pub(crate) fn check_conditions(log: &KeyLog, offset: Offset, change: &Change) -> Result<(), Violation> {
    let unmet = log.unmet(change, offset);
    unmet.map_or(Ok(()), |unmet| violation("conditions", format!("{change:?} at {offset} has found {unmet:?}")))
}
